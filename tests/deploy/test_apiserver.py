"""The chart on a real kube-apiserver that stores its objects in corum."""

import contextlib
import http.client
import json
import ssl
import subprocess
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
)


class ApiServer:
    def __init__(self, folder: Path, store: servers.Server) -> None:
        self.store, self._port = store, servers.free_port()
        authority = Authority(folder, "ca")
        cert, key = authority.issue("api", "api")
        self._context = ssl.create_default_context(cafile=authority.file)
        self._context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        (folder / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
        place = {
            "server": f"https://127.0.0.1:{self._port}",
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
            f"--secure-port={self._port}", "--endpoint-reconciler-type=none",
            f"--tls-cert-file={cert}", f"--tls-private-key-file={key}", f"--cert-dir={folder}",
            f"--service-account-key-file={cert}", f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://127.0.0.1", "--service-cluster-ip-range=192.0.2.0/24",
            f"--token-auth-file={folder}/tokens", "--authorization-mode=RBAC",
        ]  # fmt: skip

    def call(self, path: str, body: Manifest | None = None) -> tuple[int, str]:
        link = http.client.HTTPSConnection(
            "127.0.0.1", self._port, timeout=WAIT_S, context=self._context
        )
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        with contextlib.closing(link), contextlib.suppress(OSError):
            link.request("POST" if body else "GET", path, body and json.dumps(body), headers)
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
    with corum.Client(api.store.endpoint) as client:
        assert client.get("/registry/statefulsets/store/corum") is not None

    manifests = render(*EVERYTHING)
    api.create("/apis/batch/v1/namespaces/store/jobs", manifests["Job/corum-enable-auth"])
    for owner in ("StatefulSet/corum", "Deployment/corum-backup", "Job/corum-enable-auth"):
        pod = manifests[owner]["spec"]["template"]
        pod["metadata"]["generateName"] = "pod-"
        pod["spec"]["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "x"}})
        api.create(PODS, pod)
        del pod["spec"]["securityContext"]
        assert "violates PodSecurity" in api.call(PODS, pod)[1]
    assert helm("uninstall", "corum", kubeconfig=api.kubeconfig).returncode == 0
