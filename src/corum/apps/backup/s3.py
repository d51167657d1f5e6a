"""A store in an S3 bucket. Endpoint, region and credentials come from the AWS_* variables."""

from __future__ import annotations

import html
import io
import os
import re
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import chain, islice
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final

from obstore.exceptions import AlreadyExistsError, BaseError
from obstore.store import S3Store

from corum.apps.backup.errors import BackupError, Damaged, StoreUnavailable
from corum.apps.backup.settings import S3_ENDPOINT_VARIABLES
from corum.common.values import MIB, NS_PER_S

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer
    from obstore.store import ClientConfig, S3Config

_PART_BYTES: Final = 5 * MIB  # S3's minimum; its 10,000 parts then hold 48 GiB
_SMALL_CHUNKS_MAX: Final = 4
_RETRIES_MAX: Final = 3
_CONFLICT: Final = "409 Conflict"  # the library reports this status as "already exists"
_RESET: Final = re.compile(r"HttpError {\s*kind: (Interrupted|Unknown)")  # not Connect or Timeout
_RESET_PAUSE_S: Final = 0.3
_CREATION_PAUSES_S: Final = (0.0, 0.1, 0.3, 0.6)


class S3:
    """A `Store` in a bucket. The server must support conditional writes (If-None-Match)."""

    overwrite_interval_s = 900.0  # a versioned bucket keeps each write

    def __init__(self, url: str, timeout_s: float | None = None) -> None:
        self._url, self._timeout_s = url, timeout_s
        bucket, _, prefix = url.removeprefix("s3://").partition("/")
        if not bucket:
            raise BackupError(f"{url} names no bucket: write s3://bucket/prefix")
        self._prefix = prefix.strip("/") + "/" if prefix.strip("/") else ""
        self._retries = _RETRIES_MAX if timeout_s is None else 0
        self._name, self._has_checksums = bucket, False
        self._bucket = self._connected()

    def _connected(self) -> S3Store:
        config: S3Config = {"checksum_algorithm": "SHA256"} if self._has_checksums else {}
        options = _client_options()
        if self._timeout_s is not None:
            options["timeout"] = timedelta(seconds=self._timeout_s)
        with self._translated():
            return S3Store(
                self._name,
                config=config,
                client_options=options,
                retry_config={"max_retries": self._retries, "retry_timeout": timedelta(seconds=60)},
            )

    def _despite_resets(self, request: Callable[[], None]) -> None:
        """The library repeats creations and deletions after a close, but not after a reset."""
        for _ in range(self._retries):
            try:
                return request()
            except BaseError as error:
                if not _RESET.search(str(error)):
                    raise
            time.sleep(_RESET_PAUSE_S)
        return request()

    def _upload(self, put: Callable[[S3Store], object], *, is_repeatable: bool = True) -> None:
        """Upload, and switch checksums on or off if the server calls the request invalid.

        A bucket with Object Lock demands a checksum, and some other servers refuse one.
        """
        had_checksums = self._has_checksums
        try:
            put(self._bucket)
        except BaseError as error:
            if "InvalidRequest" not in str(error):
                raise
            self._has_checksums = not had_checksums
            self._bucket = self._connected()
            if not is_repeatable:
                raise
            put(self._bucket)

    def open(self, name: str) -> IO[bytes]:
        return io.BufferedReader(_Download(self._parts(name)))

    def _parts(self, name: str) -> Iterator[bytes]:
        """Download by ranges, so that no request outlasts its timeout."""
        start, size = 0, 1
        with self._translated():
            while start < size:
                try:
                    span = (start, start + _PART_BYTES)
                    answer = self._bucket.get(self._prefix + name, options={"range": span})
                except FileNotFoundError:
                    raise Damaged(name) from None
                except BaseError as error:
                    if "InvalidRange" in str(error):  # an empty file
                        return
                    raise
                start, size = span[1], answer.meta["size"]
                yield bytes(answer.bytes())

    def modified_ns(self, name: str) -> int | None:
        with self._translated(), suppress(FileNotFoundError):
            found = self._bucket.head(self._prefix + name)
            return int(found["last_modified"].timestamp()) * NS_PER_S
        return None

    def exists(self, name: str) -> bool:
        return self.modified_ns(name) is not None

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        data = b"".join(chunks)
        for pause_s in _CREATION_PAUSES_S:
            time.sleep(pause_s)
            if (is_new := self._try_to_create(name, data)) is not None:
                return is_new
        raise StoreUnavailable(f"{self._url}: cannot create {name}: {_CONFLICT}")

    def _try_to_create(self, name: str, data: bytes) -> bool | None:
        """Return None after a conflict with another request, which may yet fail."""
        path = self._prefix + name

        def upload() -> None:
            self._upload(lambda to: to.put(path, data, mode="create", use_multipart=False))

        with self._translated():
            try:
                self._despite_resets(upload)
            except AlreadyExistsError as error:
                return None if _CONFLICT in str(error) and not self.exists(name) else False
            except BaseError as error:
                if "NotImplemented" in str(error):
                    raise BackupError(
                        "the S3 server refuses If-None-Match: upgrade it, or use a directory"
                    ) from None
                raise
        return True

    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        rest = iter(chunks)
        first = list(islice(rest, _SMALL_CHUNKS_MAX + 1))
        body = b"".join(first) if len(first) <= _SMALL_CHUNKS_MAX else chain(first, rest)
        with self._translated():
            self._upload(
                lambda to: to.put(
                    self._prefix + name, body, chunk_size=_PART_BYTES, max_concurrency=2
                ),
                is_repeatable=isinstance(body, bytes),
            )

    def names(self, folder: str, after: str = "") -> Iterator[str]:
        offset = self._prefix + after if after else None
        with self._translated():
            for page in self._bucket.list(self._prefix + folder, offset=offset):  # pyright: ignore[reportUnknownMemberType]
                yield from (found["path"].removeprefix(self._prefix) for found in page)

    def delete(self, names: Sequence[str]) -> None:
        paths = [self._prefix + name for name in names]
        with self._translated():
            self._despite_resets(lambda: self._bucket.delete(paths))

    def _in_words(self, text: str) -> str:
        """Replace the server's XML error document by its code and message."""
        if "<Code>NoSuchBucket</Code>" in text:
            return f"the bucket {self._name} does not exist (NoSuchBucket): create it"
        parts = re.findall(r"<(?:Code|Message|Region|Endpoint)>([^<]+)", text)
        words = html.unescape(": ".join(parts))
        return re.sub(r"(<\?xml.*)?<Error\b.*</Error>", lambda xml: words or xml[0], text)

    @contextmanager
    def _translated(self) -> Generator[None]:
        try:
            yield
        except (BaseError, OSError) as error:
            text, _, details = str(error).partition("Debug source:")
            cause = self._in_words(" ".join(text.split()))
            if found := re.search(r"InvalidCertificate\(\s*(\w+)", details):
                cause += (
                    f": the server's certificate is not accepted ({found[1]}). "
                    "Name the file of a private authority in AWS_CA_BUNDLE"
                )
            raise StoreUnavailable(f"{self._url}: {cause}") from error
        except BaseException as error:
            # The library panics if a setting cannot be put into a request.
            if "Panic" not in type(error).__name__:
                raise
            raise BackupError(
                f"{self._url}: no request can be made ({error}). Look for spaces, quotes and line "
                "ends in the bucket's name and in the AWS_* variables"
            ) from None


def _client_options() -> ClientConfig:
    options: ClientConfig = {}
    for name in S3_ENDPOINT_VARIABLES:
        endpoint = os.environ.get(name)
        if endpoint is not None and not re.fullmatch(r"https?://[^\s/]\S*", endpoint):
            raise BackupError(f"{name}={endpoint!r} is not a URL such as https://s3.example.com")
        if endpoint and endpoint.startswith("http://"):
            options["allow_http"] = True
    if bundle := os.environ.get("AWS_CA_BUNDLE"):
        try:
            options["root_certificate"] = Path(bundle).read_bytes()
        except OSError as error:
            raise BackupError(f"AWS_CA_BUNDLE={bundle}: {error.strerror}") from None
    return options


class _Download(io.RawIOBase):
    """A readable file backed by the parts of an S3 object. The first part is fetched eagerly."""

    def __init__(self, parts: Iterator[bytes]) -> None:
        self._parts = parts
        self._rest = memoryview(next(parts, b""))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        rest, target = self._rest or memoryview(next(self._parts, b"")), memoryview(buffer)
        size = min(len(rest), len(target))
        target[:size], self._rest = rest[:size], rest[size:]
        return size
