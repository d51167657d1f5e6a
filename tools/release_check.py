"""Run the checks that a release needs beyond `.ci/run`, and print one table (`make release-check`).

A step that has passed on this source is not repeated, so a second call continues an interrupted or
failed one. Results and logs are in .build/release-check.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from steps import BUILD, ROOT

PYTEST: Final = f"{shlex.quote(sys.executable)} -m pytest -q --long --require-tools"
LONG: Final = f"{PYTEST} -m '(long or longer) and not interpreted'"
OWN_STEPS: Final = ("released", "deploy", "processes", "compat", "install")
"""The folders of tests that have a step of their own."""


class Step(NamedTuple):
    checks: str
    command: str
    """For the shell, in the checkout."""


STEPS: Final = {
    "names": Step("released names and flags", f"{PYTEST} tests/released/test_public_interface.py"),
    "data": Step("released data", f"{PYTEST} tests/released/test_{{stored,backup_store}}.py"),
    "upgrades": Step(
        "rolling upgrades from each release",
        f"make releases && {PYTEST} tests/released/test_rolling.py",
    ),
    "simulator": Step("more seeds", "make sim"),
    "planted-bugs": Step("the simulator finds known bugs", "make planted-bugs"),
    "processes": Step("power cuts, full disks, membership", f"{LONG} tests/processes"),
    "compat": Step(
        "etcd's own suite, Kubernetes, Patroni", f"{PYTEST} -m 'not interpreted' tests/compat"
    ),
    "chart": Step("Helm and the chart's pods", f"{LONG} tests/deploy"),
    "long": Step(
        "all other long tests",
        f"make releases && {LONG} {' '.join(f'--ignore=tests/{name}' for name in OWN_STEPS)}",
    ),
    "interpreted": Step(
        "tests that patch compiled modules", f"CORUM_INTERPRETED=1 {PYTEST} -m interpreted"
    ),
    "chaos": Step("an hour of faults", "make chaos MINUTES=60"),
    "comparison": Step("no worse than Go's etcd", "make chaos COMPARE=all SEEDS=1"),
    "packages": Step("the files in dist/ build", "make dist"),
    "installs": Step(
        "dist/ with pip, uv, pipx, apt, buildah and qemu",
        f"CORUM_TEST_DIST=$PWD/dist {LONG} tests/install",
    ),
}


class Result(NamedTuple):
    """Of a step's last run that came to an end."""

    passed: bool = False
    runs: int = 0
    seconds: float = 0.0


class Results:
    """The results for one state of the source, saved after each step."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._folder, self._file = folder, folder / "results.json"
        saved = json.loads(self._file.read_text()) if self._file.exists() else {}
        self._results = {name: Result(*fields) for name, fields in saved.items()}

    def of(self, name: str) -> Result:
        return self._results.get(name, Result())

    def log(self, name: str, run: int) -> Path:
        return self._folder / f"{name}-{run}.log"

    def run(self, name: str, step: Step) -> None:
        runs, start = self.of(name).runs + 1, time.monotonic()
        print(f"{name}: running; its output is in {self.log(name, runs)}", flush=True)
        passed = _succeeds(step.command, self.log(name, runs))
        self._results[name] = Result(passed, runs, time.monotonic() - start)
        print(f"{name}: {'passed' if passed else 'FAILED'}", flush=True)
        part = self._file.with_suffix(".part")
        part.write_text(json.dumps(self._results))
        part.replace(self._file)

    def table(self, steps: Mapping[str, Step]) -> str:
        """Return a Markdown table. It shows which steps passed only after a failure."""
        rows = [("step", "checks", "result", "minutes")]
        for name, step in steps.items():
            passed, runs, seconds = self.of(name)
            verdict = "passed" if passed else "FAILED" if runs else "not run"
            verdict += f" in run {runs}" if runs > 1 else ""
            rows.append((name, step.checks, verdict, f"{seconds / 60:.1f}" if runs else ""))
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        rows.insert(1, tuple("-" * width for width in widths))
        return "\n".join(f"| {' | '.join(map(str.ljust, row, widths))} |" for row in rows)


def _succeeds(command: str, log: Path) -> bool:
    """Run a command. After an interruption, let it stop its members before returning."""
    with (
        log.open("wb") as output,
        subprocess.Popen(
            ["bash", "-c", command],
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            process_group=0,
        ) as process,
    ):
        try:
            return process.wait() == 0
        except KeyboardInterrupt:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGINT)
            process.wait()
            raise


def source_id(root: Path) -> str:
    """Return a hash of the files that git tracks or would add."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    digest = hashlib.sha256()
    for name in sorted(subprocess.check_output(listing, cwd=root).split(b"\0")):
        if (path := root / os.fsdecode(name)).is_file():
            digest.update(name + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:12]


def check(steps: Mapping[str, Step], wanted: Sequence[str], folder: Path) -> int:
    """Run the wanted steps that have not passed, print the table, and return the exit status."""
    results = Results(folder)
    try:
        for name in wanted:
            if not results.of(name).passed:
                results.run(name, steps[name])
    except KeyboardInterrupt:
        print("\nInterrupted. Run the command again to continue with this step.")
    print(f"\n{results.table(steps)}\n\nThe logs are in {folder}.")
    return 0 if all(results.of(name).passed for name in wanted) else 1


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steps", nargs="*", help=f"of {', '.join(STEPS)}; default: all")
    wanted = parser.parse_args().steps or list(STEPS)
    if unknown := [name for name in wanted if name not in STEPS]:
        parser.error(f"there is no step {unknown[0]}: choose from {', '.join(STEPS)}")
    if not (ROOT / ".git").exists():
        parser.error("run this in a git clone, whose history has the earlier releases")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    return check(STEPS, wanted, BUILD / "release-check" / source_id(ROOT))


if __name__ == "__main__":
    sys.exit(main())
