"""Runs the loads of go/realload on three members with mutual TLS on both ports.

HTTP has a port of its own, as etcd recommends, because Go's gRPC is much slower on a shared one.
"""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from loads import Load, Scene
from measure import LOADGEN, Figures, LoadFailed, cpu_s, peak_mib
from support.production import Production
from support.servers import Program, free_port, remove_folder

REALLOAD = LOADGEN.with_name("realload")
LEFT_AT_DEFAULT = ("--audit-log", "--bcrypt-cost", "--space-recovery")
"""Flags of the tests' cluster that would distort a comparison."""


@contextmanager
def fresh(program: Program, scene: Scene, folder: Path) -> Iterator[Production]:
    """Start the scene's members on empty directories."""
    remove_folder(folder)
    cluster = Production(folder)
    try:
        for number in range(scene.members):
            member = cluster.add(program, f"m{number}", "--log-level=error", *scene.flags)
            member.flags = [flag for flag in member.flags if not flag.startswith(LEFT_AT_DEFAULT)]
            if not scene.is_one_port:
                member.http_port = free_port()
                member.flags += [f"--listen-client-http-urls=https://127.0.0.1:{member.http_port}"]
        files = (cluster.clients_ca.file, *cluster.certificate("root", "password"))
        for file, name in zip(files, ("ca", "cert", "key"), strict=True):
            shutil.copy(file, folder / f"{name}.pem")
        cluster.start(list(cluster.members))
        yield cluster
    finally:
        for member in cluster.members.values():
            member.kill()
        remove_folder(folder)


def command(cluster: Production, *words: str) -> list[str]:
    """Return the load's command. It prints a line when it starts to measure, then its result."""
    urls = ",".join(member.client_url for member in cluster.members.values())
    return [str(REALLOAD), f"-endpoints={urls}", f"-certs={cluster.folder}", *words]


def measure(cluster: Production, load: Load, quick: bool) -> Figures:
    pids = [member.pid for member in cluster.members.values()]
    words = command(cluster, *load.words.split(), *(["-for=2s"] if quick else []))
    with subprocess.Popen(words, stdout=subprocess.PIPE) as client:
        client.stdout.readline()
        before_s = sum(map(cpu_s, pids))
        line = client.stdout.readline()
        spent_s = sum(map(cpu_s, pids)) - before_s
    if client.returncode:
        raise LoadFailed(f"realload exited with status {client.returncode}")
    result = json.loads(line)
    return {
        "rate": result["rate"],
        "p99_us": result["p99"] * 1e3,
        "cpu_us": spent_s * 1e6 / result["ops"],
        "client_us": result["cpu_s"] * 1e6 / result["ops"],
        "peak_mib": max(map(peak_mib, pids)),
    }
