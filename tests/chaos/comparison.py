"""The comparison run: one shape of load on Go etcd and on corum, and what the clients lose on each.

The shapes are in tests/go/compare. Members run with default settings, except for a shape's `flags`.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random

from chaos.cluster import Cluster
from chaos.faults import HANG_MS, shut_down
from chaos.judge import Finding, Judge
from chaos.members import Member
from chaos.setups import GO, TESTED, Setup
from support.production import LOGINS
from support.servers import Server, plain_environment
from support.tools import need

Losses = Counter[str]
"""Counts by "what", or by "what: cause"."""

SHAPE_TIMEOUT_S = 300
SLOW_LINK_BYTES_S = 500_000
DESCRIPTORS = "descriptors"
NOISE = 1.5
"""corum does worse if its best count exceeds Go's worst count by more than this factor."""
SPARE_DESCRIPTORS = 50
"""A member may have so many more, because the two programs keep different files open."""


@dataclass(frozen=True)
class Needs:
    tls: bool = False
    users: bool = False
    flags: tuple[str, ...] = ()


SHAPES = {
    "leases": Needs(),
    "short_streams": Needs(),
    "pings": Needs(tls=True),
    "catching_up": Needs(),
    "slow_readers": Needs(),
    "large_values": Needs(),
    "bursts": Needs(),
    "database_stalls": Needs(),
    "paused_leader": Needs(),
    "large_deletion": Needs(),
    "moving_leader": Needs(flags=("--auto-compaction-retention=4s",)),
    "large_lease": Needs(users=True),
    "restarts": Needs(),
    "watchers": Needs(),
    "logins": Needs(users=True, flags=("--bcrypt-cost=4",)),
    "locks": Needs(),
    "maintenance": Needs(),
}


class DefaultMember(Member):
    def argv(self) -> list[str]:
        return [
            *Server.argv(self),
            f"--listen-peer-urls={self.peer_scheme}://127.0.0.1:{self.inner_port}",
            f"--initial-cluster={self.initial_cluster}",
        ]


class Side(Cluster):
    """A cluster of one build. The judge only relays its peer traffic."""

    member_type = DefaultMember

    def attach_clients(self, member: Member) -> None:
        pass

    def inject(self, fault: str, member: Member) -> None:
        self.note(f"{fault} {member.name}")
        match fault:
            case "kill":
                member.kill()
            case "stop":
                shut_down(self, member)
            case "start":
                member.launch()
                if member in self.faulty:  # links belong to a process, so the new one needs them
                    senders = [(other, member) for other in self.healthy]
                    self.set_links(senders, bytesPerS=SLOW_LINK_BYTES_S)
            case "throttle":
                self.faulty = [member]
            case "pause" | "resume":
                os.kill(member.pid, signal.SIGSTOP if fault == "pause" else signal.SIGCONT)
            case "stall_databases":
                for each in self.members:
                    each.delay_syncs(HANG_MS, of="db")
            case "heal":
                self.faulty = []
                self.set_links()
                for each in self.members:
                    each.delay_syncs(0)
                self.await_members()
            case _:
                raise ValueError(f"unknown fault {fault}")

    def descriptors(self) -> int:
        """Return the most that a member has open now."""
        counts = [0]
        for member in self.members:
            with suppress(OSError):  # it is not running
                counts.append(len(os.listdir(f"/proc/{member.pid}/fd")))
        return max(counts)


def draw_security(seed: int, shape: str) -> Setup:
    rng, needs = Random(f"comparison {seed} {shape}"), SHAPES[shape]
    has_tls = rng.random() < 0.5 or needs.tls
    has_users = rng.random() < 0.3 or needs.users
    login = rng.choice(LOGINS) if has_tls else "password"
    return Setup(has_tls=has_tls, login=login if has_users else None)


def _drive(side: Side, shape: str, clients: subprocess.Popen[str]) -> Losses:
    """Do the faults that the clients ask for, until they report their losses."""
    endpoints = [member.client_url for member in side.members]
    task = {"shape": shape, "seed": side.seed, "endpoints": endpoints}
    print(
        json.dumps(task | {"login": side.credentials.login("root")}), file=clients.stdin, flush=True
    )
    descriptors, end_s = 0, time.monotonic() + SHAPE_TIMEOUT_S
    while time.monotonic() < end_s:
        descriptors = max(descriptors, side.descriptors())
        if not select.select([clients.stdout], [], [], 0.05)[0]:
            continue
        side.poll()
        if not (line := clients.stdout.readline()):
            raise Finding(f"progress: {(side.folder / 'clients.log').read_text()[:200]}")
        message = json.loads(line)
        side.note(line.strip())
        if "losses" in message:
            assert message["calls"], "the shape made no calls"
            return Losses({**message["losses"], DESCRIPTORS: descriptors})
        side.inject(message["fault"], side.members[message["member"]])
        print(file=clients.stdin, flush=True)
    raise Finding(f"progress: the shape did not end within {SHAPE_TIMEOUT_S} s")


def measure(seed: int, shape: str, build: str, builds: Mapping[str, Path], folder: Path) -> Losses:
    """Run a shape on a new cluster of three. Logs stay in `folder`."""
    security = draw_security(seed, shape)
    setup = Setup(build, (build,) * 3, security.has_tls, security.login)
    folder.mkdir(parents=True)
    with (
        closing(Judge(need("chaos"), folder)) as judge,
        closing(Side(seed, setup, builds, judge, folder)) as side,
        (folder / "clients.log").open("w") as log,
    ):
        for member in side.members:
            member.flags = [*member.flags, *SHAPES[shape].flags]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
        with subprocess.Popen(
            [need("compare")], text=True, env=plain_environment(), **pipes
        ) as clients:
            try:
                side.start()
                losses = _drive(side, shape, clients)
            except Finding as finding:
                losses = Losses({f"broken runs: {finding}": 1})
            finally:
                clients.kill()
    for member in side.members:
        shutil.rmtree(member.data_dir, ignore_errors=True)
    return losses


def _totals(losses: Losses) -> Losses:
    """Add up the causes: a client gains nothing from failing in another way."""
    totals = Losses()
    for name, count in losses.items():
        totals[name.partition(":")[0]] += count
    return totals


def worse(theirs: Sequence[Losses], ours: Sequence[Losses]) -> list[str]:
    """Describe each kind of loss of which corum had more in every attempt than Go in any."""
    found = []
    for what in sorted(_totals(ours[0])):
        least = min(_totals(losses)[what] for losses in ours)
        most = max(_totals(losses)[what] for losses in theirs)
        if least > NOISE * most + SPARE_DESCRIPTORS * (what == DESCRIPTORS):
            found.append(f"{what}: at least {least}, with Go's etcd at most {most}")
    return found


def compare(
    seed: int, shape: str, builds: Mapping[str, Path], folder: Path, attempts: int
) -> list[str]:
    """Return what corum does worse. The shape is repeated as long as that is the case."""
    security = draw_security(seed, shape)
    print(f"seed {seed}, {shape}: TLS {security.has_tls}, login {security.login}", flush=True)
    results: dict[str, list[Losses]] = {GO: [], TESTED: []}
    for attempt in range(attempts):
        for build, measured in results.items():
            start_s = time.monotonic()
            measured.append(measure(seed, shape, build, builds, folder / f"{build}-{attempt}"))
            shown = "; ".join(f"{count} {name}" for name, count in sorted(measured[-1].items()))
            print(f"  {build:5} {time.monotonic() - start_s:3.0f} s: {shown}", flush=True)
        if not worse(results[GO], results[TESTED]):
            break
    if all(_totals(losses)["broken runs"] for losses in results[GO]):
        return ["nothing was compared, because the shape did not run on Go's etcd"]
    return worse(results[GO], results[TESTED])
