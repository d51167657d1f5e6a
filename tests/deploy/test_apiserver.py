"""The chart on a real kube-apiserver that stores its objects in corum."""

import contextlib
import http.client
import json
import re
import shutil
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import corum
from support import servers
from support.certificates import Authority
from support.pods import CHART, SECURE, Manifest, helm, render
from support.tools import need
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(900)]
TOKEN = "token-of-this-test"
PODS = "/api/v1/namespaces/store/pods"
EVERYTHING = (
    *SECURE,
    *("serviceMonitor.enabled=true", "backup.enabled=true", "backup.store=s3://bucket/prefix"),
    *("backup.envSecret=aws", "backup.keySecret=key", "image.pullSecrets={registry}"),
    *("serviceAccountName=default", "podAnnotations.role=backup"),
    *("extraVolumes[0].name=ca", "extraVolumes[0].configMap.name=ca"),
    *("extraVolumeMounts[0].name=ca", "extraVolumeMounts[0].mountPath=/etc/ca"),
)


class ApiServer:
    def __init__(self, folder: Path, store: servers.Server) -> None:
        self.store, self.port = store, servers.free_port()
        authority = Authority(folder, "ca")
        cert, key = authority.issue("api", "api")
        self.ca_file = authority.file
        self._context = ssl.create_default_context(cafile=authority.file)
        self._context.verify_flags &= ~ssl.VERIFY_X509_STRICT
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
            need("kube-apiserver"), f"--etcd-servers={store.client_url}",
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


@pytest.fixture
def api(tmp_path: Path, our_program: servers.Program) -> Iterator[ApiServer]:
    log = tmp_path / "api.log"
    with servers.running(our_program, tmp_path / "store") as store, log.open("wb") as output:
        server = ApiServer(tmp_path, store)
        with subprocess.Popen(server.argv, env={}, stdout=output, stderr=output) as process:
            try:
                until(
                    lambda: process.poll() is not None or server.call("/readyz")[0] == 200,
                    timeout_s=4 * WAIT_S,
                )
                assert process.poll() is None, log.read_text()[-3_000:]
                yield server
            finally:
                process.kill()


def define_service_monitors(api: ApiServer) -> None:
    """Define the kind, without the schema that the Prometheus operator gives it."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    body = {"metadata": {"name": "servicemonitors.monitoring.coreos.com"}, "spec": spec}
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", body)
    until(lambda: api.call("/apis/monitoring.coreos.com/v1")[0] == 200)


def test_the_chart_installs_and_its_pods_meet_the_restricted_standard(api: ApiServer) -> None:
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    api.create("/api/v1/namespaces", {"metadata": {"name": "store", "labels": labels}})
    api.create("/api/v1/namespaces/store/serviceaccounts", {"metadata": {"name": "default"}})
    define_service_monitors(api)
    for values in ((), (*EVERYTHING, "replicas=5"), (*EVERYTHING, "spread=preferred")):
        words = ("--install", "--no-hooks", "corum", CHART, *(f"--set={one}" for one in values))
        done = helm("upgrade", *words, kubeconfig=api.kubeconfig)
        assert done.returncode == 0, done.stderr
        assert "PodSecurity" not in done.stderr
    both = "maxLearners=3,readReplicas=2"
    for value, complaint in ((both, "an upgrade of its own"), ("maxLearners=3", ""), (both, "")):
        words = ("--no-hooks", "--reuse-values", "corum", CHART, f"--set={value}")
        done = helm("upgrade", *words, kubeconfig=api.kubeconfig)
        assert complaint in done.stderr if complaint else not done.returncode, done.stderr
    with corum.Client(api.store.endpoint) as client:
        assert client.get("/registry/statefulsets/store/corum") is not None
        assert client.get("/registry/statefulsets/store/corum-read") is not None

    manifests = render(*EVERYTHING)
    api.create("/apis/batch/v1/namespaces/store/jobs", manifests["Job/corum-enable-auth"])
    jobs = ("Job/corum-enable-auth", "Job/corum-restart")
    for owner in ("StatefulSet/corum", "Deployment/corum-backup", *jobs):
        pod = manifests[owner]["spec"]["template"]
        pod["metadata"]["generateName"] = "pod-"
        data = {"name": "data", "persistentVolumeClaim": {"claimName": "x"}}
        pod["spec"].setdefault("volumes", []).append(data)
        api.create(PODS, pod)
        del pod["spec"]["securityContext"]
        assert "violates PodSecurity" in api.call(PODS, pod)[1]
    assert helm("uninstall", "corum", kubeconfig=api.kubeconfig).returncode == 0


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


def images(api: ApiServer) -> dict[str, str]:
    """Return each pod's image tag."""
    pods = json.loads(api.call(PODS)[1])["items"]
    return {p["metadata"]["name"]: p["spec"]["containers"][0]["image"].split(":")[1] for p in pods}


def set_ready(api: ApiServer, name: str, is_ready: bool = True) -> None:
    """Report a pod's state, as its kubelet would."""
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    until(lambda: api.call(f"{PODS}/{name}/status", {"status": status}, "PATCH")[0] == 200)


def restart_job(api: ApiServer, folder: Path) -> contextlib.AbstractContextManager:
    """Run the Job's command with the permissions of its service account."""
    pod = render()["Job/corum-restart"]["spec"]["template"]["spec"]
    account = f"/api/v1/namespaces/store/serviceaccounts/{pod['serviceAccountName']}"
    token = json.loads(api.call(f"{account}/token", {"spec": {}})[1])["status"]["token"]
    folder.mkdir()
    (folder / "token").write_text(token)
    (folder / "namespace").write_text("store")
    shutil.copy(api.ca_file, folder / "ca.crt")
    argv = [sys.executable, "-c", *pod["containers"][0]["args"][:-1], folder]
    place = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(api.port)}
    return started(argv, folder / "log", **place)


def test_an_upgrade_stops_no_member_while_another_is_missing(
    api: ApiServer, tmp_path: Path
) -> None:
    """The installed chart has a rolling update, like those of earlier releases."""
    api.create("/api/v1/namespaces", {"metadata": {"name": "store"}})
    api.create("/api/v1/namespaces/store/serviceaccounts", {"metadata": {"name": "default"}})
    earlier = shutil.copytree(CHART, tmp_path / "chart")
    members = earlier / "templates/statefulset.yaml"
    members.write_text(re.sub(".*updateStrategy.*", "  # the default", members.read_text()))
    controllers = [
        need("kube-controller-manager"), f"--kubeconfig={api.kubeconfig}", "--secure-port=0",
        "--controllers=statefulset,disruption", "--leader-elect=false",
    ]  # fmt: skip

    def upgrade(chart: Path, tag: str) -> None:
        words = ("--install", "--no-hooks", "corum", chart, f"--set=image.tag={tag}")
        done = helm("upgrade", *words, kubeconfig=api.kubeconfig)
        assert done.returncode == 0, done.stderr

    def expect(*tags: str, waits_for: str) -> None:
        log = tmp_path / "job/log"
        until(
            lambda: (
                list(images(api).values()) == list(tags)
                and f"waiting until {waits_for} is" in ["", *log.read_text().splitlines()][-1]
            ),
            complaint=lambda: f"{images(api)} {log.read_text()}",
        )

    with started(controllers, tmp_path / "controllers.log"):
        upgrade(earlier, "old")
        for name in ("corum-2", "corum-1", "corum-0"):
            set_ready(api, name, name != "corum-0")
        upgrade(CHART, "new")
        with restart_job(api, tmp_path / "job") as job:
            expect("new", "old", "old", waits_for="corum-0")
            set_ready(api, "corum-0")
            expect("new", "old", "new", waits_for="corum-2")
            set_ready(api, "corum-1", False)  # it lacks a quorum for a moment
            expect("new", "old", "new", waits_for="corum-2, corum-1")
            set_ready(api, "corum-1")
            set_ready(api, "corum-0", False)  # a failure in the middle of the upgrade
            set_ready(api, "corum-2")
            expect("new", "old", "new", waits_for="corum-0")
            set_ready(api, "corum-0")
            expect("new", "new", "new", waits_for="corum-1")
            set_ready(api, "corum-1")
            assert job.wait(WAIT_S) == 0
        upgrade(CHART, "newer")
        assert "OnDelete" in api.call("/apis/apps/v1/namespaces/store/statefulsets/corum")[1]


def test_a_forgotten_bootstrap_ends_with_the_first_upgrade_of_a_running_cluster(
    api: ApiServer,
) -> None:
    api.create("/api/v1/namespaces", {"metadata": {"name": "store"}})
    states: list[str] = []
    for ready in (0, 3, 0, 0):
        done = helm("upgrade", "--install", "--no-hooks", "corum", CHART, kubeconfig=api.kubeconfig)
        assert done.returncode == 0, done.stderr
        settings = json.loads(api.call("/api/v1/namespaces/store/configmaps/corum")[1])["data"]
        states.append(settings["ETCD_INITIAL_CLUSTER_STATE"])
        status = {"status": {"replicas": 3, "readyReplicas": ready}}
        api.call("/apis/apps/v1/namespaces/store/statefulsets/corum/status", status, "PATCH")
    assert states == ["new", "new", "existing", "existing"]


def test_a_restore_does_not_wait_for_the_backup_agent_and_its_job_ends_with_the_chart(
    api: ApiServer, tmp_path: Path
) -> None:
    """No controller runs here, so no pod is ever ready."""
    api.create("/api/v1/namespaces", {"metadata": {"name": "store"}})
    backup = "--set=backup.enabled=true,backup.claim=backups"
    assert helm("install", "corum", CHART, backup, kubeconfig=api.kubeconfig).returncode == 0
    words = ("--reuse-values", "--set=restore.enabled=true", "--wait", "--timeout=5s")
    helm("upgrade", "corum", CHART, *words, kubeconfig=api.kubeconfig)
    jobs = "/apis/batch/v1/namespaces/store/jobs"
    assert len(json.loads(api.call(jobs)[1])["items"]) == 1
    with restart_job(api, tmp_path / "job") as job:
        until((tmp_path / "job/log").read_text)
        assert helm("uninstall", "corum", kubeconfig=api.kubeconfig).returncode == 0
        job.wait(WAIT_S)
    assert "uninstalled?" in (tmp_path / "job/log").read_text()
