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

from corum.common.values import MIB, NS_PER_S
from corum.stores.errors import Damaged, StoreError, StoreUnavailable
from corum.stores.variables import S3_ENDPOINT_VARIABLES

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer
    from obstore.store import ClientConfig, S3Config

_PART_BYTES: Final = 5 * MIB  # S3's minimum; its 10,000 parts then hold 48 GiB
_SMALL_CHUNKS_MAX: Final = 4
_RETRIES_MAX: Final = 3
_CONFLICT: Final = "409 Conflict"  # the library reports this status as "already exists"
_RESET: Final = re.compile(r"HttpError {\s*kind: (Interrupted|Unknown)")  # not Connect or Timeout
_PAUSES_S: Final = (0.1, 0.3, 0.6)


class S3:
    """A `Store` in a bucket. The server must support conditional writes (If-None-Match)."""

    overwrite_interval_s = 900.0  # a versioned bucket keeps each write

    def __init__(self, url: str, timeout_s: float | None = None) -> None:
        self._url, self._timeout_s = url, timeout_s
        bucket, _, prefix = url.removeprefix("s3://").partition("/")
        if not bucket:
            raise StoreError(f"{url} names no bucket: write s3://bucket/prefix")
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

    @contextmanager
    def _attempt(self, pauses_s: Iterator[float]) -> Generator[None]:
        """Replace a conflict or a reset by the next pause, so that the caller's loop tries again.

        The library repeats after other passing errors itself.
        """
        with self._translated():
            try:
                yield
            except BaseError as error:
                text = str(error)
                may_pass = _CONFLICT in text or (self._retries > 0 and _RESET.search(text))
                if not may_pass or (pause_s := next(pauses_s, None)) is None:
                    raise
                time.sleep(pause_s)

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
        data, pauses_s = b"".join(chunks), iter(_PAUSES_S)
        while True:
            with self._attempt(pauses_s):
                return self._create_once(name, data)

    def _create_once(self, name: str, data: bytes) -> bool:
        path = self._prefix + name
        try:
            self._upload(lambda to: to.put(path, data, mode="create", use_multipart=False))
        except AlreadyExistsError as error:
            if _CONFLICT in str(error) and not self.exists(name):  # the other request may yet fail
                raise BaseError(f"cannot create {name}: {_CONFLICT}") from error
            return False
        except BaseError as error:
            if "NotImplemented" in str(error):
                raise StoreError(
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
        offset, pauses_s = self._prefix + after if after else None, iter(_PAUSES_S)
        while True:
            with self._attempt(pauses_s):
                pages = self._bucket.list(self._prefix + folder, offset=offset)  # pyright: ignore[reportUnknownMemberType]
                for found in chain.from_iterable(pages):
                    offset = found["path"]
                    yield offset.removeprefix(self._prefix)
                return

    def delete(self, names: Sequence[str]) -> None:
        paths, pauses_s = [self._prefix + name for name in names], iter(_PAUSES_S)
        while True:
            with self._attempt(pauses_s):
                return self._bucket.delete(paths)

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
            raise StoreError(
                f"{self._url}: no request can be made ({error}). Look for spaces, quotes and line "
                "ends in the bucket's name and in the AWS_* variables"
            ) from None


def _client_options() -> ClientConfig:
    options: ClientConfig = {}
    for name in S3_ENDPOINT_VARIABLES:
        endpoint = os.environ.get(name)
        if endpoint is not None and not re.fullmatch(r"https?://[^\s/]\S*", endpoint):
            raise StoreError(f"{name}={endpoint!r} is not a URL such as https://s3.example.com")
        if endpoint and endpoint.startswith("http://"):
            options["allow_http"] = True
    if bundle := os.environ.get("AWS_CA_BUNDLE"):
        try:
            options["root_certificate"] = Path(bundle).read_bytes()
        except OSError as error:
            raise StoreError(f"AWS_CA_BUNDLE={bundle}: {error.strerror}") from None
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
