"""`corum history`, `undo`, `rollback`, `export` and `import`."""

from __future__ import annotations

import os
import sys
from contextlib import contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final

import click

from corum.cli.backup import REVISION, check_output, key_file_option, opened_log, timeline_option
from corum.cli.connection import F, client_arguments, cluster_options
from corum.cli.progress import progress_bar
from corum.common.gotext import quote

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from corum import Client
    from corum.apps.edits.history import History
    from corum.apps.edits.plans import Edit, Plan
    from corum.apps.progress import Progress
    from corum.client.results import KeyValue

_TIMEOUT_S: Final = 30
_VALUE_BYTES_SHOWN: Final = 60
_EDITS_SHOWN: Final = 50
_KEYS_SHOWN: Final = 10  # for each revision

_yes_option = click.option("--yes", "-y", is_flag=True, help="do not ask")
_dry_run_option = click.option("--dry-run", is_flag=True, help="list all changes, and make none")


def _source_options(command: F) -> F:
    for option in (
        cluster_options,
        key_file_option,
        timeline_option,
        click.option("--store", metavar="STORE", help="read the past from this backup store"),
    ):
        command = option(command)
    return command


@click.command()
@click.argument("prefix", default="", type=os.fsencode)
@click.option(
    "--limit", type=click.IntRange(1), default=20, show_default=True, help="revisions to list"
)
@click.option("--all-keys", is_flag=True, help=f"list more than {_KEYS_SHOWN} keys of a revision")
@_source_options
def history(prefix: bytes, limit: int, all_keys: bool, **options: Any) -> None:
    """List the recent revisions that changed keys below PREFIX, newest first."""
    from corum.apps.edits.history import ClusterHistory

    if options["store"] is None:
        with _connected(options) as client, progress_bar():
            found, compacted = ClusterHistory(client, prefix).recent(limit)
        revisions = [(pairs, "") for pairs in found]
    else:
        from corum.apps.edits.saved_history import recent_in_store

        with opened_log(options["store"], options["key_file"]) as log, progress_bar() as progress:
            revisions = recent_in_store(log, prefix, limit, options["timeline"], progress)
        compacted = 0
    for pairs, time in revisions:
        verbs = [("deleted", "created", "changed")[min(pair.version, 2)] for pair in pairs]
        counts = ", ".join(f"{verbs.count(verb)} {verb}" for verb in dict.fromkeys(verbs))
        click.secho(
            f"revision {pairs[0].mod_revision}: {counts}{time and f' at {time}'}", bold=True
        )
        shown = pairs if all_keys else pairs[:_KEYS_SHOWN]
        for verb, pair in zip(verbs, shown, strict=False):
            click.echo(f"  {verb} {_key(pair.key)}{f' = {_value(pair)}' if pair.version else ''}")
        if len(shown) < len(pairs):
            click.echo(f"  ... and {len(pairs) - len(shown)} more (--all-keys lists them)")
    if not revisions:
        click.echo("No changes found.")
    if compacted:
        click.echo(f"Revisions before {compacted} are compacted.")


@click.command()
@click.argument("revision", type=REVISION)
@click.option("--prefix", default="", type=os.fsencode, metavar="PREFIX", help="only these keys")
@_yes_option
@_dry_run_option
@_source_options
def undo(revision: int, prefix: bytes, **options: Any) -> None:
    """Revert what REVISION did. Keys that were changed since are left alone."""
    from corum.apps.edits.plans import plan_undo

    denied = "" if prefix else ". If you may not read all keys, add --prefix"
    with _connected(options, denied) as client:
        with progress_bar() as progress, _past(client, prefix, options, progress) as past:
            plan = plan_undo(client, past, revision, progress)
        _carry_out(client, plan, yes=options["yes"], dry_run=options["dry_run"])


@click.command()
@click.argument("prefix", type=os.fsencode)
@click.option("--revision", required=True, type=REVISION, metavar="N", help="revision to return to")
@_yes_option
@_dry_run_option
@_source_options
def rollback(prefix: bytes, revision: int, **options: Any) -> None:
    """Return the keys below PREFIX to an earlier state. Keys created since are deleted."""
    from corum.apps.edits.plans import plan_rollback

    with _connected(options) as client:
        with progress_bar() as progress, _past(client, prefix, options, progress) as past:
            plan = plan_rollback(client, past, prefix, revision)
        _carry_out(client, plan, yes=options["yes"], dry_run=options["dry_run"])


@click.command()
@click.argument("prefix", default="", type=os.fsencode)
@click.option("--revision", type=REVISION, metavar="N", help="default: the newest")
@click.option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, path_type=Path),
    help="file to write, whole or not at all; default: standard output",
)
@cluster_options
def export(prefix: bytes, revision: int | None, output: Path | None, **options: Any) -> None:
    """Print the keys below PREFIX as JSON lines, all from one revision."""
    from corum.apps.edits.json_lines import format_line
    from corum.apps.progress import no_progress

    def lines(client: Client, progress: Progress) -> Iterator[bytes]:
        total = client.range(prefix, prefix=True, revision=revision or 0, count_only=True).count
        for done, pair in enumerate(client.scan(prefix, prefix=True, revision=revision or 0)):
            progress("Exporting", done, total)
            yield f"{format_line(pair)}\n".encode()

    with _connected(options) as client:
        if output is None or str(output) == "-":
            sys.stdout.buffer.writelines(lines(client, no_progress))
            sys.stdout.buffer.flush()
            return
        from corum.apps.backup.restore import write_file

        check_output(output, force=True)
        with progress_bar() as progress:
            write_file(output, lines(client, progress))


@click.command("import")
@click.argument("file", type=click.File("rb"), default="-")
@click.option("--keep-existing", is_flag=True, help="do not overwrite keys")
@click.option("--drop-leases", is_flag=True, help="write keys that had a lease as permanent keys")
@click.option("--v2", is_flag=True, help="FILE holds the v2 keys of `corum backup restore`")
@_dry_run_option
@cluster_options
def import_keys(file: IO[bytes], v2: bool, dry_run: bool, **options: Any) -> None:
    """Write the keys in FILE, or on standard input, after checking all of them.

    FILE is the output of `corum export` or of `etcdctl get -w json`.
    """
    from corum.apps.edits import json_lines
    from corum.apps.edits.plans import plan_import

    if file.isatty():
        raise click.UsageError("name a file, or pipe one in")
    try:
        nodes = json_lines.parse_v2(file.read()) if v2 else []
        pairs = [] if v2 else json_lines.parse(file.read())
    except ValueError as error:
        raise click.ClickException(f"{error}. Nothing was written.") from None
    if not nodes and not pairs:
        raise click.ClickException("the input holds no keys")
    if options["drop_leases"]:
        pairs = [pair._replace(lease=0) for pair in pairs]
    with _connected(options) as client:
        if v2:
            _import_v2(client, nodes, dry_run=dry_run)
            return
        with progress_bar() as progress:
            plan = plan_import(client, pairs, progress, keep_existing=options["keep_existing"])
        _carry_out(client, plan, yes=True, dry_run=dry_run)


def _import_v2(client: Client, nodes: list[dict[str, Any]], *, dry_run: bool) -> None:
    from corum.apps.backup.v2_keys import V2Keys

    if dry_run:
        click.echo("\n".join(f"create {node['key']}" for node in nodes))
        return
    keys, created = V2Keys(client.session.options), 0
    with progress_bar() as progress:
        for done, node in enumerate(nodes):
            progress("Writing", done, len(nodes))
            try:
                created += keys.create(node)
            except OSError as error:
                text = f"{node['key']}: {error}. The first endpoint must serve the v2 API"
                raise click.ClickException(text) from None
    click.echo(f"{created} v2 keys and directories created, {len(nodes) - created} existed.")


@contextmanager
def _connected(options: dict[str, Any], advice_if_denied: str = "") -> Generator[Client]:
    from corum import Client
    from corum.client.errors import ClientError, PermissionDenied

    try:
        with Client(**client_arguments(options), timeout_s=_TIMEOUT_S) as client:
            yield client
    except PermissionDenied as error:
        raise click.ClickException(f"{error}{advice_if_denied}") from None
    except BrokenPipeError:
        raise  # click ends quietly
    except (ClientError, OSError, ValueError) as error:
        raise click.ClickException(str(error)) from None


@contextmanager
def _past(
    client: Client, prefix: bytes, options: dict[str, Any], progress: Progress
) -> Generator[History]:
    from corum.apps.edits.history import ClusterHistory
    from corum.client.errors import Compacted, OutOfRange

    cluster = ClusterHistory(client, prefix)
    if options["store"] is not None:
        from corum.apps.edits.saved_history import SavedHistory

        with opened_log(options["store"], options["key_file"]) as log:
            yield (saved := SavedHistory(log, prefix, cluster, options["timeline"], progress))
        if saved.has_gap:
            click.echo(
                "Warning: some later revisions are neither in the backup nor in the cluster. "
                "A key that they created and deleted again will come back.",
                err=True,
            )
        return
    if options["timeline"] is not None:
        raise click.UsageError("--timeline needs --store")
    try:
        yield cluster
    except Compacted:
        text = "the cluster has compacted that part of its history: read a backup with --store"
        raise click.ClickException(text) from None
    except OutOfRange:
        text = f"that revision is in the future: the cluster is at revision {cluster.newest}"
        raise click.ClickException(text) from None


def _carry_out(client: Client, plan: Plan, *, yes: bool, dry_run: bool) -> None:
    shown = plan.edits if dry_run else plan.edits[:_EDITS_SHOWN]
    for edit in shown:
        click.echo(_described(edit))
    if len(shown) < len(plan.edits):
        click.echo(f"... and {len(plan.edits) - len(shown)} more (--dry-run lists them)")
    for key, reason in plan.skipped:
        click.echo(f"skip   {_key(key)}: {reason}")
    summary = f"{len(plan.edits)} to change, {len(plan.skipped)} skipped."
    if dry_run or not plan.edits:
        click.echo(f"{summary} Nothing was written.")
        return
    try:
        if not yes:
            click.confirm(f"{summary} Continue?", abort=True)
    except click.Abort:
        raise click.ClickException("nothing was written. --yes skips the question") from None
    written = _write(client, plan.edits)
    click.echo(f"{written} changed, {len(plan.skipped) + len(plan.edits) - written} skipped.")


def _write(client: Client, edits: list[Edit]) -> int:
    from corum.apps.edits.apply import apply, rehearse, size_of
    from corum.client.errors import ClientError

    written, largest = 0, max(edits, key=size_of)
    try:
        rehearse(client, largest)
    except ClientError as error:
        raise click.ClickException(f"{_key(largest.key)}: {error}. Nothing was written.") from None
    skipped: list[str] = []
    try:
        with progress_bar() as progress:
            for done, (edit, obstacle) in enumerate(apply(client, edits)):
                progress("Writing", done, len(edits))
                if obstacle:
                    skipped.append(f"skip   {_key(edit.key)}: {obstacle}")
                else:
                    written += 1
    except ClientError as error:
        text = f"{error}. {written} of {len(edits)} keys are done; run the command again to finish"
        raise click.ClickException(text) from None
    finally:
        for line in skipped:  # after the progress bar is gone
            click.echo(line)
    return written


def _described(edit: Edit) -> str:
    values = " -> ".join(_value(pair) for pair in (edit.current, edit.wanted) if pair)
    verb = "create" if edit.current is None else "change" if edit.wanted else "delete"
    return f"{verb} {_key(edit.key)}: {values}"


def _key(key: bytes) -> str:
    """Quote a key only if it has characters that a terminal would not show as they are."""
    quoted = quote(key)
    return quoted if "\\" in quoted or " " in quoted else quoted[1:-1]


def _value(pair: KeyValue) -> str:
    text = quote(pair.value[:_VALUE_BYTES_SHOWN])
    if len(pair.value) > _VALUE_BYTES_SHOWN:
        text += f"... ({len(pair.value)} bytes)"
    return f"{text} (lease {pair.lease:x})" if pair.lease else text
