"""Runs make in a copy of the repository, as a user in a terminal would."""

import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from support.waiting import WAIT_S, until

PORTS = range(8_200, 9_000, 2)
"""Below those of `free_port`."""


@dataclass
class Make:
    """One running make, with its own process group."""

    process: subprocess.Popen[bytes]
    log: Path

    @property
    def output(self) -> str:
        return self.log.read_text()

    def wait_for(self, text: str, timeout_s: float = WAIT_S) -> None:
        until(
            lambda: text in self.output or self.process.poll() is not None,
            complaint=lambda: self.output,
            timeout_s=timeout_s,
        )
        assert text in self.output, self.output

    def ctrl_c(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGINT)
        self.process.wait(WAIT_S)


@dataclass
class Checkout:
    """The source is in `folder`/corum, and `folder`/bin is the whole PATH."""

    folder: Path
    environment: dict[str, str] = field(default_factory=dict)
    user: int | None = None

    def __post_init__(self) -> None:
        self.root = self.folder / "corum"
        self.bin = self.folder / "bin"
        self.bin.mkdir()
        self.environment |= {"PATH": str(self.bin), "HOME": str(self.folder)}
        self.port = _two_free_ports()

    def add_program(self, name: str, text: str) -> None:
        (self.bin / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.bin / name).chmod(0o755)

    def add_rust(self, version: str) -> None:
        for name in ("cargo", "rustc"):
            self.add_program(name, f"echo {name} {version}")

    @contextlib.contextmanager
    def make(self, target: str) -> Iterator[Make]:
        log = self.folder / "make.log"
        user = {} if self.user is None else {"user": self.user, "group": self.user}
        with log.open("w") as output:
            process = subprocess.Popen(
                [shutil.which("make"), target, f"PORT={self.port}"],
                cwd=self.root,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
                extra_groups=None if self.user is None else [],
                **user,
            )
        running = Make(process, log)
        try:
            yield running
        finally:
            running.ctrl_c()

    def failure(self, target: str = "run") -> str:
        """Return the output of a make that must fail."""
        with self.make(target) as running:
            assert running.process.wait(WAIT_S) != 0
            assert "Traceback" not in running.output
            return running.output


def _two_free_ports() -> int:
    for _ in range(100):
        port = random.choice(PORTS)
        with contextlib.suppress(OSError):
            for number in (port, port + 1):
                socket.create_server(("127.0.0.1", number)).close()
            return port
    raise AssertionError("no two free ports in a row")
