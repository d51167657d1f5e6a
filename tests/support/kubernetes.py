"""A real kube-apiserver on corum, with its controllers and a stand-in for the kubelet."""

import contextlib
import http.client
import itertools
import json
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from support import servers
from support.certificates import Authority, trusting
from support.chart import Manifest
from support.tools import need
from support.waiting import WAIT_S, beside, until

TOKEN = "token-of-this-test"
NAMESPACE = "/api/v1/namespaces/store"
PODS = f"{NAMESPACE}/pods"
MAPS = f"{NAMESPACE}/configmaps"
MEMBERS = "/apis/apps/v1/namespaces/store/statefulsets/corum"
POLL_S = 0.2


class ApiServer:
    def __init__(self, folder: Path, store: str) -> None:
        """`store` has the members' URLs, with commas between them."""
        self.store = store
        self.port = servers.free_port()
        authority = Authority(folder, "ca")
        cert, key = authority.issue("api", "api")
        self.ca_file = authority.file
        self._context = trusting(authority.file)
        (folder / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
        place = {
            "server": f"https://127.0.0.1:{self.port}",
            "certificate-authority": authority.file,
        }
        config = {
            "clusters": [{"name": "test", "cluster": place}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig = folder / "kubeconfig"
        self.kubeconfig.write_text(json.dumps(config))
        self.argv = [
            need("kube-apiserver"), f"--etcd-servers={store}",
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            f"--secure-port={self.port}", "--endpoint-reconciler-type=none",
            f"--tls-cert-file={cert}", f"--tls-private-key-file={key}", f"--cert-dir={folder}",
            f"--service-account-key-file={cert}", f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://127.0.0.1", "--service-cluster-ip-range=192.0.2.0/24",
            f"--token-auth-file={folder}/tokens", "--authorization-mode=RBAC",
        ]  # fmt: skip

    def call(self, path: str, body: Manifest | None = None, verb: str = "") -> tuple[int, str]:
        link = http.client.HTTPSConnection(
            "127.0.0.1", self.port, timeout=WAIT_S, context=self._context
        )
        kind = "application/merge-patch+json" if verb == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        verb = verb or ("POST" if body else "GET")
        with contextlib.closing(link), contextlib.suppress(OSError):
            link.request(verb, path, body and json.dumps(body), headers)
            answer = link.getresponse()
            return answer.status, answer.read().decode()
        return 0, "no connection"

    def create(self, path: str, body: Manifest) -> None:
        status, text = self.call(f"{path}?fieldValidation=Strict", body)
        assert status == 201, text

    def read(self, path: str) -> Manifest:
        status, text = self.call(path)
        assert status == 200, text
        return json.loads(text)

    def create_namespace(self, labels: dict[str, str] | None = None) -> None:
        self.create("/api/v1/namespaces", {"metadata": {"name": "store", "labels": labels}})
        self.create(f"{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})

    def members(self) -> dict[str, Manifest]:
        pods = self.read(f"{PODS}?labelSelector=app.kubernetes.io/component=member")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}


@contextlib.contextmanager
def started(argv: list[object], log: Path, **environment: str) -> Iterator[subprocess.Popen[bytes]]:
    with (
        log.open("wb") as output,
        subprocess.Popen([*map(str, argv)], env=environment, stdout=output, stderr=output) as one,
    ):
        try:
            yield one
        finally:
            one.kill()


@contextlib.contextmanager
def ready(api: ApiServer) -> Iterator[ApiServer]:
    log = api.kubeconfig.with_name("api.log")
    with started(api.argv, log) as process:
        until(
            lambda: process.poll() is not None or api.call("/readyz")[0] == 200,
            timeout_s=4 * WAIT_S,
            every_s=POLL_S,
        )
        assert process.poll() is None, log.read_text()[-3_000:]
        yield api


@contextlib.contextmanager
def api_server(folder: Path, program: servers.Program) -> Iterator[ApiServer]:
    with (
        servers.running(program, folder / "store") as store,
        ready(ApiServer(folder, store.client_url)) as api,
    ):
        yield api


@contextlib.contextmanager
def writing(api: ApiServer) -> Iterator[dict[str, str]]:
    """Create objects all the time, and yield the versions of those that were acknowledged."""
    written: dict[str, str] = {}
    stop = threading.Event()

    def write() -> None:
        for number in itertools.takewhile(lambda _: not stop.wait(0.2), range(10_000)):
            status, text = api.call(f"{MAPS}?timeout=5s", {"metadata": {"name": f"n{number}"}})
            if status == 201:
                written[f"n{number}"] = json.loads(text)["metadata"]["resourceVersion"]

    writer = beside(write)
    try:
        yield written
    finally:
        stop.set()
        writer.result(2 * WAIT_S)


def await_writes(written: dict[str, str]) -> None:
    count = len(written)
    until(lambda: len(written) > count + 2, timeout_s=4 * WAIT_S)


def await_listed(api: ApiServer, written: dict[str, str]) -> None:
    """Wait for the objects that are acknowledged by now. A list may lack later ones."""
    wanted = written.copy().items()

    def has_all(query: str) -> bool:
        found = [item["metadata"] for item in api.read(MAPS + query)["items"]]
        lacking = wanted - {(data["name"], data["resourceVersion"]) for data in found}
        assert not lacking, sorted(lacking)
        return True

    for query in ("", "?resourceVersion=0"):  # the second list comes from the watch cache
        until(lambda query=query: has_all(query), tolerating=(AssertionError,), every_s=0.5)


def tag(pod: Manifest) -> str:
    return pod["spec"]["containers"][0]["image"].rpartition(":")[2]


class Kubelet:
    """Reports members as ready, and then Jobs as done."""

    def __init__(self, api: ApiServer) -> None:
        self._api = api
        self.failing: set[str] = set()
        """The names and image tags of members that are not ready."""

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(POLL_S):
            for pod in self._api.read(PODS)["items"]:
                status = self._status(pod)
                if not status.items() <= pod["status"].items():
                    patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}
                    self._api.call(f"{PODS}/{pod['metadata']['name']}/status", patch, "PATCH")

    def _is_ready(self, pod: Manifest) -> bool:
        return self.failing.isdisjoint((pod["metadata"]["name"], tag(pod)))

    def _status(self, pod: Manifest) -> Manifest:
        if "job-name" not in pod["metadata"]["labels"]:
            ready = {"type": "Ready", "status": str(self._is_ready(pod)), "lastProbeTime": None}
            ready["lastTransitionTime"] = "2020-01-01T00:00:00Z"  # skips minReadySeconds
            return {"phase": "Running", "conditions": [ready]}
        members = [self._is_ready(one) for one in self._api.members().values()]
        return {"phase": "Succeeded" if 2 * sum(members) > len(members) else "Running"}


@contextlib.contextmanager
def controlled(api: ApiServer, folder: Path) -> Iterator[Kubelet]:
    """Run Kubernetes' own controllers for the chart's objects, and a `Kubelet`."""
    controllers = [
        need("kube-controller-manager"), f"--kubeconfig={api.kubeconfig}", "--secure-port=0",
        "--controllers=statefulset,job,disruption,resourcequota", "--leader-elect=false",
    ]  # fmt: skip
    kubelet = Kubelet(api)
    stop = threading.Event()
    with started(controllers, folder / "controllers.log"):
        running = beside(kubelet.run, stop)
        try:
            yield kubelet
        finally:
            stop.set()
            running.result(WAIT_S)
