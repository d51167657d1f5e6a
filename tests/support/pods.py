"""Renders the Helm chart and runs its pods as processes, in place of a kubelet.

Each pod has its own network and PID namespace. A bridge in a further namespace connects them and
nothing else. A shared hosts file stands in for DNS, and folders stand in for volumes and Secrets.
"""

from __future__ import annotations

import itertools
import os
import re
import signal
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from support.servers import REPOSITORY
from support.tools import missing, need
from support.waiting import WAIT_S, until

CHART = REPOSITORY / "deploy" / "corum"
DOMAIN = "store.svc.cluster.local"
SECURE = ("tls.clientSecret=client", "tls.peerSecret=peer", "auth.rootPasswordSecret=root")
ARBITRARY_UID = 1_000_680_000
Manifest = dict[str, Any]


def helm(*words: object, kubeconfig: object = os.devnull) -> subprocess.CompletedProcess[str]:
    argv = [need("helm"), f"--kubeconfig={kubeconfig}", "--namespace=store", *map(str, words)]
    with tempfile.TemporaryDirectory() as home:
        return subprocess.run(argv, capture_output=True, text=True, env={"HOME": home})


def render(*values: str, chart: Path = CHART) -> dict[str, Manifest]:
    """Return the manifests of the release `corum` by "Kind/name", and its Job as "Job"."""
    done = helm("template", "corum", chart, *(f"--set={value}" for value in values))
    assert done.returncode == 0, done.stderr
    return {
        "Job" if one["kind"] == "Job" else f"{one['kind']}/{one['metadata']['name']}": one
        for one in yaml.safe_load_all(done.stdout)
        if one
    }


@dataclass
class Pod:
    address: str
    container: Manifest
    enter: list[str]
    """Words that run a command in the pod's network."""
    environment: dict[str, str]
    process: subprocess.Popen[bytes]
    log: Path

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        argv = [*self.enter, *words]
        return subprocess.run(
            argv, env=self.environment, capture_output=True, text=True, timeout=2 * WAIT_S
        )

    def terminate(self) -> None:
        """Send SIGTERM to the pod's PID 1, which must end."""
        pid = self.process.pid
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            os.kill(int(child), signal.SIGTERM)
        self.process.wait(WAIT_S)


class Node:
    """Runs pods. The files of a Secret or a named claim are in `folder / NAME`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.pods: dict[str, Pod] = {}
        self._numbers = itertools.count(2)
        self._hub = f"corum-{os.getpid()}"
        self._curl = need("curl")
        if subprocess.run([need("ip"), "netns", "add", self._hub]).returncode:
            missing("the permission to create network namespaces")
        self._ip(f"-n {self._hub} link add name hub up type bridge")
        self._ip(f"-n {self._hub} address add 192.0.2.1/24 dev hub")
        (folder / "nsswitch.conf").write_text("hosts: files\n")
        self._write_hosts()

    def close(self) -> None:
        for name in list(self.pods):
            self.delete(name)
        self._ip(f"netns delete {self._hub}")

    def start(self, manifests: dict[str, Manifest], owner: str, name: str) -> Pod:
        """Start a pod of the workload `owner`, at an address that no pod has had."""
        spec = manifests[owner]["spec"]["template"]["spec"]
        (container,) = spec["containers"]
        paths = self._volumes(spec, name)
        environment = {"PATH": f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/bin"}

        def expand(text: str) -> str:
            text = re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], text)
            return re.sub("|".join(paths), lambda match: str(paths[match[0]]), text)

        for source in container.get("envFrom", ()):
            environment |= manifests[f"ConfigMap/{source['configMapRef']['name']}"]["data"]
        for variable in container["env"]:
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    text = name
                case {"valueFrom": {"secretKeyRef": {"name": secret, "key": key}}}:
                    text = (self.folder / secret / key).read_text()
                case _:
                    text = expand(variable["value"])
            environment[variable["name"]] = text
        address, enter = self._connect(name)
        argv = [*enter, "unshare", "--pid", "--kill-child", "--mount-proc"]
        argv += map(expand, container["command"] + container["args"])
        log = self.folder / f"{name}-{address}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(argv, env=environment, stdout=output, stderr=output)
        self.pods[name] = Pod(address, container, enter, environment, process, log)
        self._write_hosts()
        return self.pods[name]

    def delete(self, name: str) -> None:
        """Kill a pod and take its address away. Its volumes stay."""
        pod = self.pods.pop(name)
        pod.process.kill()
        pod.process.wait()
        self._ip(f"netns delete {self._hub}-{name}")
        self._write_hosts()

    def probe(self, pod: Pod, kind: str) -> bool:
        assert pod.process.poll() is None, pod.log.read_text()[-3_000:]
        probe = pod.container[f"{kind}Probe"]
        ports = {port["name"]: port["containerPort"] for port in pod.container["ports"]}
        url = f"http://{pod.address}:{ports[probe['httpGet']['port']]}{probe['httpGet']['path']}"
        curl = [
            self._curl,
            "-f",
            f"-m{probe['timeoutSeconds']}",
            "--retry",
            "1",
            "--retry-all-errors",
        ]
        argv = [need("ip"), "netns", "exec", self._hub, *curl, url]
        return subprocess.run(argv, capture_output=True, env={}).returncode == 0

    def wait(self, pod: Pod, kind: str) -> None:
        until(
            lambda: self.probe(pod, kind),
            complaint=lambda: pod.log.read_text()[-3_000:],
            timeout_s=3 * WAIT_S,
        )

    def _volumes(self, spec: Manifest, name: str) -> dict[str, Path]:
        shared = {v["name"]: v["secret"]["secretName"] for v in spec["volumes"] if "secret" in v}
        for volume in spec["volumes"]:
            if claim := volume.get("persistentVolumeClaim"):
                shared[volume["name"]] = claim["claimName"]
        paths = {
            mount["mountPath"]: self.folder / shared.get(mount["name"], f"{mount['name']}-{name}")
            for mount in spec["containers"][0]["volumeMounts"]
        }
        for path in paths.values():
            path.mkdir(exist_ok=True)
        return paths

    def _connect(self, name: str) -> tuple[str, list[str]]:
        number, space = next(self._numbers), f"{self._hub}-{name}"
        self._ip(f"netns add {space}")
        self._ip(f"-n {self._hub} link add pod{number} type veth peer name eth0 netns {space}")
        self._ip(f"-n {self._hub} link set pod{number} master hub up")
        self._ip(f"-n {space} address add 192.0.2.{number}/24 dev eth0")
        for link in ("lo", "eth0"):
            self._ip(f"-n {space} link set {link} up")
        # `ip netns exec` also makes a mount namespace, so only the pod sees these mounts.
        bind = 'for f in hosts nsswitch.conf; do mount --bind "$0/$f" /etc/$f; done; exec "$@"'
        enter = ["ip", "netns", "exec", space, "sh", "-ec", bind, str(self.folder)]
        # As on OpenShift, the user has no entry in /etc/passwd, and no home.
        enter += ["unshare", f"--map-user={ARBITRARY_UID}", "--map-group=0", "--keep-caps"]
        return f"192.0.2.{number}", enter

    def _write_hosts(self) -> None:
        lines = [
            f"{pod.address} {name}.{name.rpartition('-')[0] or 'corum'}-peers.{DOMAIN}"
            for name, pod in self.pods.items()
        ]
        if "corum-0" in self.pods:
            lines.append(f"{self.pods['corum-0'].address} corum.{DOMAIN}")
        (self.folder / "hosts").write_text("\n".join(["127.0.0.1 localhost", *lines, ""]))

    def _ip(self, words: str) -> None:
        subprocess.run([need("ip"), *words.split()], check=True)
