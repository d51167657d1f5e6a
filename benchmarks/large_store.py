"""Measure long jobs on a large store beside Go's etcd, and the clients that run meanwhile.

    python benchmarks/large_store.py                          1, 10 and 30 GB
    python benchmarks/large_store.py --sizes 1 --members 3
    python benchmarks/large_store.py --sizes 0.2 --deleted-keys 50000 --steps compaction,hash

Each step's figures are saved at once, and the same command resumes an interrupted run. `--afresh`
forgets them, and `--publish` writes the table into docs/benchmarks.md. A store needs 2.2 times its
size on the disk, or 3.3 times with pairs of jobs. The cache is warm if the memory holds the store.
"""

import argparse
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import corum
import long_jobs
import measure
import sections
import size_goals
from corum.cluster.process import ClusterError
from loads import NEWEST, OURS
from long_jobs import LONG_S, Stage
from run import machine, programs
from support import servers

FLAGS = ("--quota-backend-bytes=137438953472",)
FILLING = ("--unsafe-no-fsync", "--snapshot-count=200", "--snapshot-catchup-entries=100")
"""Flags for the time of the filling only. A short log keeps its large entries out of the memory."""
FOLDER = servers.REPOSITORY / ".build" / "bench-data"
PAGE = servers.REPOSITORY / "docs" / "benchmarks.md"
REVISION_BYTES = 4_900
"""The space in the file for a value of loadgen's `fill-pods`, which has 3,750 bytes on average."""

STEPS = (
    *("hash", "snapshot save", "catch-up", "scrub", "defragmentation"),
    *("hash + snapshot save", "catch-up + defragmentation"),
    *("compaction", "compaction + snapshot save", "deletion", "deletion + scrub"),
)
"""Each job alone and in a pair. Those that change the store come last."""


def generate(endpoint: str, words: str) -> None:
    """Run the load generator."""
    command = [str(measure.LOADGEN), "-endpoint", endpoint, *words.split()]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=LONG_S)


class Run:
    """All steps for one program and size. Half of the store's revisions are superseded."""

    def __init__(
        self,
        options: argparse.Namespace,
        program: servers.Program,
        gigabytes: float,
        save: Callable[[], None],
    ) -> None:
        self._options, self._program, self._save = options, program, save
        self._title = f"{gigabytes:g} GB, {program.name}"
        self._keys = int(gigabytes * 1e9 / REVISION_BYTES / 2)
        self._folder = options.folder / f"{program.name}-{gigabytes:g}x{options.members}"
        self._has_history = self._folder / "has-history"
        self._has_keys = self._folder / "has-keys"

    @contextmanager
    def _started(self, *flags: str) -> Iterator[Stage]:
        """Start the members. Each step gets new processes, so that it has a heap of its own."""
        cluster = corum.LocalCluster(
            self._options.members,
            directory=self._folder,
            binary=self._program.argv,
            flags=(*FLAGS, *flags),
            relayed=False,
        )
        with closing(cluster):
            cluster.start(wait=False)
            cluster.wait_ready(timeout_s=LONG_S)
            stage = Stage(cluster, self._keys)
            stage.tidy()
            yield stage
            stage.tidy()
            for member in cluster.members.values():
                member.terminate()
                member.wait(LONG_S)

    def _fill(self, jobs: list[str]) -> None:
        """Write what the jobs need through the API, without syncs."""
        loads: list[str] = []
        if not self._has_keys.exists():
            servers.remove_folder(self._folder)
            loads.append(f"-load fill-pods -keys {self._keys} -total {2 * self._keys}")
        elif "deletion" not in jobs and not self._has_history.exists():
            loads.append(f"-load fill-pods -keys {self._keys} -total {self._keys}")
        has_history = bool(loads) or self._has_history.exists()
        if "deletion" in jobs:
            keys = self._options.deleted_keys
            loads.append(f"-load fill -prefix {long_jobs.DELETED} -keys {keys} -value-bytes 100")
        if not loads:
            return
        print(f"{self._title}: filling", file=sys.stderr)
        with self._started(*FILLING) as stage:
            for load in loads:
                generate(stage.leader.endpoint, f"{load} -clients 8 -connections 2")
        subprocess.run(["sync", "--file-system", self._folder], check=True)
        self._has_keys.touch()
        if has_history:
            self._has_history.touch()

    def measure(self, steps: list[str], results: dict[str, Any]) -> None:
        """Add the figures of the steps that `results` lacks, then delete the store."""
        for step in (one for one in steps if "seconds" not in results.get(one, {})):
            jobs, began = step.split(" + "), time.monotonic()
            scrubs = "scrub" in jobs and self._program.name == OURS
            try:
                self._fill(jobs)
                if "compaction" in jobs:
                    self._has_history.unlink()
                with self._started(*["--scrub-interval=1s"] * scrubs) as stage:
                    results[step] = long_jobs.measured(stage, jobs)
            except (measure.LoadFailed, ClusterError, subprocess.SubprocessError) as error:
                results[step] = {"failed": " ".join(str(error).split())[:200]}
            self._save()
            outcome = results[step].get("failed") or f"{time.monotonic() - began:.0f} s"
            print(f"{self._title}: {step}: {outcome}", file=sys.stderr)
        servers.remove_folder(self._folder)


def parse() -> argparse.Namespace:
    def listed(kind: Callable[[str], Any]) -> Callable[[str], list[Any]]:
        return lambda text: [kind(word.strip()) for word in text.split(",")]

    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--sizes", type=listed(float), default=[1.0, 10.0, 30.0], help="GB, separated by commas")
    add("--members", type=int, default=1)
    add("--steps", type=listed(str), default=list(STEPS), help=f"default: {','.join(STEPS)}")
    add("--programs", type=listed(str), default=[OURS, NEWEST])
    add("--compare-up-to", type=float, default=10, help="larger stores: corum alone, and no pairs")
    add("--deleted-keys", type=int, default=1_000_000)
    add("--folder", type=Path, default=FOLDER.with_name("bench-sizes"), help="stores and figures")
    add("--afresh", action="store_true", help="forget the figures of earlier runs")
    add("--publish", action="store_true", help="write the table into docs/benchmarks.md")
    options = parser.parse_args()
    if unknown := {job for step in options.steps for job in step.split(" + ")} - {*long_jobs.JOBS}:
        parser.error(f"no job {min(unknown)!r}; choose among {', '.join(long_jobs.JOBS)}")
    if {*options.programs} - {OURS, NEWEST} or min(options.sizes) < 0.01:
        parser.error(f"the programs are {OURS} and {NEWEST}, and a size is at least 0.01")
    return options


def main() -> None:
    options = parse()
    options.folder.mkdir(parents=True, exist_ok=True)
    path = options.folder / f"figures-{options.members}.json"
    saved = json.loads(path.read_text()) if path.exists() and not options.afresh else {}

    def save() -> None:
        path.with_suffix(".part").write_text(json.dumps(saved, indent=1))
        path.with_suffix(".part").replace(path)

    for size in options.sizes:
        is_compared = size <= options.compare_up_to
        steps = [step for step in options.steps if is_compared or " + " not in step]
        needed = size * 1e9 * (options.members + (2.3 if is_compared else 1.2))
        if shutil.disk_usage(options.folder).free < needed:
            print(f"{size:g} GB may need {needed / 1e9:.0f} GB of free disk", file=sys.stderr)
        for program in programs([one for one in options.programs if is_compared or one == OURS]):
            results = saved.setdefault(f"{size:g}", {}).setdefault(program.name, {})
            Run(options, program, size, save).measure(steps, results)
    about = "Members: {members}. Measured on {date}: {cpu}, {memory} memory."
    lines = [about.format(members=options.members, **machine()), ""]
    lines += size_goals.table({float(size): results for size, results in saved.items()})
    print("\n".join(lines))
    if options.publish:
        introduction = (
            f'## Large stores\n\n    make bench-sizes BENCH="--members {options.members}"'
        )
        sections.write(PAGE, f"sizes-{options.members}", lines, introduction)


if __name__ == "__main__":
    main()
