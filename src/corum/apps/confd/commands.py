"""Runs check_cmd and reload_cmd in a shell, with a timeout."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from corum.apps.confd.gotemplate import Template
from corum.apps.confd.gotemplate.values import Map

OUTPUT_MAX: Final = 10_000
"""Bytes of a failed command's output that are reported."""


class CommandError(Exception):
    """A command failed; `str()` ends with its output."""


def check_text(command: str, src: Path, dest: Path) -> str:
    """Render a check_cmd as a template, in which `{{.src}}` is the staged file."""
    return Template("check_cmd", command, {}).render(Map(src=str(src), dest=str(dest)))


def reload_text(command: str, src: Path, dest: Path) -> str:
    """Fill in `{{.src}}` and `{{.dest}}` of a reload_cmd, and leave the rest to the shell."""
    names = {"src": str(src), "dest": str(dest)}
    return re.sub(r"\{\{\s*\.(src|dest)\s*\}\}", lambda found: names[found[1]], command)


def run(command: str, timeout_ns: int) -> None:
    """Run a command. Raises CommandError unless it exits with 0 in time.

    The output goes to a file, because a daemon started by the command could keep a pipe open
    forever.
    """
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            ["/bin/sh", "-c", command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            status = process.wait(timeout_ns / 1e9)
            problem = f"ended with status {status}" if status else ""
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            problem = f"took longer than {timeout_ns / 1e9:g} s and was killed"
        if problem:
            output.seek(0)
            printed = output.read(OUTPUT_MAX).decode(errors="replace").strip()
            raise CommandError(f"`{command}` {problem}" + (f": {printed}" if printed else ""))
