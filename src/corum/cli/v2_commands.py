"""`corum discovery` and `corum copy-v2`: commands for the v2 API that etcdctl does not have.

A discovery token is a directory of v2 keys on any member (or Go etcd up to 3.5). Members of a new
cluster register there and so find each other (v2-store.md §11).
"""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import click

from corum.cli.connection import cluster_options, connection_of

if TYPE_CHECKING:
    from corum import Client
    from corum.client.options import Options

REGISTRY: Final = "/v2/keys/_etcd/registry"
TXN_KEYS: Final = 64  # puts per transaction; servers allow 128 operations by default
TIMEOUT_S: Final = 60


@click.group()
def discovery() -> None:
    """Use this cluster as the discovery service of new clusters."""


@discovery.command()
@click.option(
    "--size",
    type=click.IntRange(1, 1_000),
    default=3,
    show_default=True,
    help="number of members of the new cluster",
)
@cluster_options
def new(size: int, **options: object) -> None:
    """Create a token and print its URL, for `etcd --discovery URL` on every new member."""
    path = f"{REGISTRY}/{uuid.uuid4().hex}"
    form = {"value": str(size), "prevExist": "false"}
    member, _ = _request("PUT", f"{path}/_config/size", connection_of(options), form)
    click.echo(member + path)


@click.command()
@click.option(
    "--from", "below", default="/", show_default=True, metavar="KEY", help="v2 directory to copy"
)
@click.option("--prefix", default="", help="prefix of the v3 keys")
@click.option("--overwrite", is_flag=True, help="overwrite existing v3 keys")
@cluster_options
def copy_v2(below: str, prefix: str, overwrite: bool, **options: object) -> None:
    """Copy v2 keys to v3 keys, with a lease for each TTL. The v2 keys remain.

    If a key changes during the copy, either its old or its new value is copied. Hidden directories
    (`_name`) are left out: copy each with --from.
    """
    from corum.v2store.copying import of_json

    connection = connection_of(options)
    path = quote("/" + below.strip("/"))
    _, found = _request("GET", f"/v2/keys{path}?recursive=true&quorum=true", connection)
    copied, leases, kept = _copy(connection, of_json(found["node"]), prefix, overwrite)
    click.echo(f"copied {copied} keys, {leases} leases", nl=False)
    click.echo(f"; {kept} keys already existed" if kept else "")


def _copy(
    connection: Options, keys: list[Any], prefix: str, overwrite: bool
) -> tuple[int, int, int]:
    """Copy the keys, and count (keys written, leases granted, keys that already existed).

    Raises ClickException.
    """
    import time

    from corum import Client
    from corum.client.errors import ClientError
    from corum.common.values import NS_PER_S
    from corum.v2store.copying import end_s

    granted: dict[int, int] = {}
    copied = kept = 0
    try:
        with Client.from_options(connection) as client:
            for at in range(0, len(keys), TXN_KEYS):
                named = {
                    (prefix + key.path).encode("utf-8", "replace"): key
                    for key in keys[at : at + TXN_KEYS]
                }
                existing = set[bytes]() if overwrite else _existing(client, list(named))
                kept += len(existing)
                batch: list[tuple[bytes, str, int]] = []
                for v3, key in named.items():
                    end = end_s(key) if key.expire_ns else 0
                    left_s = end - time.time_ns() // NS_PER_S
                    if v3 in existing or (end and left_s <= 0):
                        continue  # it exists already, or has expired meanwhile
                    if end and end not in granted:
                        granted[end] = client.lease(left_s).lease_id
                    batch.append((v3, key.value, granted.get(end, 0)))
                written = _put(client, batch, overwrite)
                copied += written
                kept += len(batch) - written
    except ClientError as error:
        raise click.ClickException(str(error)) from None
    return copied, len(granted), kept


def _existing(client: Client, keys: list[bytes]) -> set[bytes]:
    """Return the keys that already exist. They need no lease."""
    from corum.client.requests import get

    found = client.txn([], [get(key, keys_only=True) for key in keys]).results
    return {key for key, one in zip(keys, found, strict=True) if one}


def _put(client: Any, batch: list[tuple[bytes, str, int]], overwrite: bool) -> int:
    """Write the keys and return how many were written.

    Skips existing keys unless `overwrite` is set.
    """
    from corum.client.requests import put, txn, version

    puts = [put(key, text, lease=lease) for key, text, lease in batch]
    if overwrite:
        client.txn([], puts)
        return len(puts)
    each = [txn([version(key) == 0], [one]) for (key, _, _), one in zip(batch, puts, strict=True)]
    return sum(inner.succeeded for inner in client.txn([], each).results)


def _request(
    verb: str, path: str, connection: Options, form: dict[str, str] | None = None
) -> tuple[str, dict[str, Any]]:
    """Send a v2 request; return the member's URL and the answer. Raises ClickException."""
    from corum.client.errors import ClientError
    from corum.client.http import Http

    http = Http(connection)
    try:
        answer = http.request(verb, path, form, timeout_s=TIMEOUT_S)
        if answer.status >= 300:
            text = answer.body.decode("utf-8", "replace").strip()
            raise click.ClickException(f"{http.endpoint}{path}: {answer.status} {text}")
        return http.endpoint, answer.json()
    except (ClientError, ValueError) as error:
        raise click.ClickException(str(error)) from None
