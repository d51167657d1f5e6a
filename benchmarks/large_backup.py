"""Measure the commands on the backup of a busy week, in a bucket that is 30 ms away.

    python benchmarks/large_backup.py [--files 400000] [--runs 3]

The log files are generated, with ten changes each, and all snapshots hold an empty database. The
newest point is the worst case: six hours of log files after its snapshot. The bucket is the tests'
S3 server, in this process. It needs 2 GB in TMPDIR, and about five minutes.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import measure
from corum.apps.backup import records
from corum.apps.backup.log import HEAD, Header, Log, log_name
from corum.common.values import NS_PER_S
from corum.mvcc.revision import stored_key
from corum.pb.kv import KeyValue
from corum.stores.store import Directory
from support import buckets, servers
from support.backups import agent_thread

KEY = b"k" * 32
ROUND_TRIP_S = 0.03
FILES_PER_SNAPSHOT = 6 * 3600
FILES_PER_COPY = 300
CHANGES_PER_FILE = 10
KEYS = 10_000
SOURCE, TARGET = f"{buckets.STORE}/source", f"{buckets.STORE}/target"


class Unsynced(Directory):
    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        path = self._root / name
        path.parent.mkdir(exist_ok=True)
        path.unlink(missing_ok=True)  # the target may have a link to it
        path.write_bytes(b"".join(chunks))


def add_file(log: Log, last: Header, *, with_snapshot: bool) -> Header:
    sequence, snapshot, time_ns = last.sequence + 1, last.snapshot, last.time_ns + NS_PER_S
    if with_snapshot:
        name = f"snapshots/{sequence:012}-00000000.corum-snapshot"
        log.write(name, log.read(snapshot.name))
        snapshot = replace(
            snapshot,
            name=name,
            revision=last.revision,
            time_ns=time_ns,
            replay_from=sequence,
            sequence=sequence,
        )
    header = replace(
        last,
        sequence=sequence,
        snapshot=snapshot,
        revision=last.revision + CHANGES_PER_FILE,
        time_ns=time_ns,
        complete_ns=time_ns,
    )
    with closing(records.Batch()) as batch:
        for revision in range(last.revision + 1, header.revision + 1):
            pair = KeyValue(
                key=b"/app/%d" % (revision % KEYS),
                value=bytes(100),
                create_revision=revision,
                mod_revision=revision,
                version=1,
            )
            batch.add(records.CHANGE, stored_key(revision, 0), pair.SerializeToString())
        log.write(log_name(sequence), [header.encode(), *batch.blocks()])
    return header


def extend(log: Log, files: int) -> None:
    last = log.head()
    for left in range(files, 0, -1):
        last = add_file(log, last, with_snapshot=left % FILES_PER_SNAPSHOT == 0)
    log.write(HEAD, [last.encode()])


def generate(folder: Path, endpoint: str, files: int) -> Log:
    folder.mkdir()
    with agent_thread(Log(Directory(folder), KEY), endpoint):
        pass
    log, time_ns = Log(Unsynced(folder), KEY), time.time_ns() - files * NS_PER_S
    first = replace(log.header(1), time_ns=time_ns, complete_ns=time_ns)
    for name in (log_name(1), HEAD):
        log.write(name, [first.encode()])
    extend(log, files - 1)
    return log


def run(bucket: buckets.Bucket, words: list[str], expected: str) -> tuple[float, float, int]:
    """Return a command's seconds, CPU seconds and requests."""
    requests: list[str] = []

    def delay(verb: str, _name: str) -> int:
        requests.append(verb)
        time.sleep(ROUND_TRIP_S)
        return 0

    bucket.before = delay
    command = [Path(sys.executable).with_name("corum"), *words, "--key-file=key"]
    began_s, cpu_s = time.monotonic(), measure.children_cpu_s()
    done = subprocess.run(
        command,
        cwd=bucket.folder,
        env=bucket.environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert expected in " ".join(done.stdout.split()), done
    return time.monotonic() - began_s, measure.children_cpu_s() - cpu_s, len(requests)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=400_000)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    buckets.Bucket.request_queue_size = 128
    with (
        tempfile.TemporaryDirectory() as folder,
        servers.running(servers.ours(), Path(folder, "member")) as member,
        buckets.serving(Path(folder, "bucket")) as bucket,
    ):
        (bucket.folder / "key").write_bytes(KEY)
        log = generate(bucket.folder / "source", member.endpoint, options.files)
        shutil.copytree(bucket.folder / "source", bucket.folder / "target", copy_function=os.link)
        copying = f"backup copy {TARGET} --store {SOURCE}"
        rows = (
            ("`doctor`", f"doctor --endpoints {member.endpoint} --store {SOURCE}", "reaches", 0),
            ("`backup list`", f"backup list {SOURCE}", "is complete", 0),
            ("`backup restore`", f"backup restore {SOURCE} -o db --force", "Wrote db", 0),
            ("`backup copy`, nothing new", copying, "is complete", 0),
            ("`backup copy`, five minutes new", copying, "is complete", FILES_PER_COPY),
        )
        print("| command | seconds | CPU seconds | requests |\n|---|---|---|---|")
        for label, line, expected, new_files in rows:
            results: list[tuple[float, float, int]] = []
            for _ in range(options.runs):
                extend(log, new_files)
                results.append(run(bucket, line.split(), expected))
            seconds, cpu_s, requests = map(statistics.median, zip(*results, strict=True))
            print(f"| {label} | {seconds:.1f} | {cpu_s:.1f} | {requests:,.0f} |", flush=True)


if __name__ == "__main__":
    main()
