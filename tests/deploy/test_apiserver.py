"""The chart on a real kube-apiserver that stores its objects in corum."""

import json

import pytest

import corum
from support.chart import CHART, SECURE, helm, render
from support.kubernetes import PODS, ApiServer
from support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(900)]
EVERYTHING = (
    *SECURE,
    *("serviceMonitor.enabled=true", "backup.enabled=true", "backup.store=s3://bucket/prefix"),
    *("backup.envSecret=aws", "backup.keySecret=key", "backup.mountInMembers=true"),
    "image.pullSecrets={registry}",
    *("serviceAccountName=default", "podAnnotations.role=backup", "podLabels.team=a"),
    *("extraVolumes[0].name=ca", "extraVolumes[0].configMap.name=ca"),
    *("extraVolumeMounts[0].name=ca", "extraVolumeMounts[0].mountPath=/etc/ca"),
)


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
    api.create_namespace(labels)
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
    with corum.Client(api.store) as client:
        assert client.get("/registry/statefulsets/store/corum") is not None
        assert client.get("/registry/statefulsets/store/corum-read") is not None

    manifests = render(*EVERYTHING)
    api.create("/apis/batch/v1/namespaces/store/jobs", manifests["Job"])
    for owner in ("StatefulSet/corum", "Deployment/corum-backup", "Job"):
        pod = manifests[owner]["spec"]["template"]
        pod["metadata"]["generateName"] = "pod-"
        data = {"name": "data", "persistentVolumeClaim": {"claimName": "x"}}
        pod["spec"].setdefault("volumes", []).append(data)
        api.create(PODS, pod)
        del pod["spec"]["securityContext"]
        assert "violates PodSecurity" in api.call(PODS, pod)[1]
    assert helm("uninstall", "corum", kubeconfig=api.kubeconfig).returncode == 0


def test_a_forgotten_bootstrap_ends_with_the_first_upgrade_of_a_running_cluster(
    api: ApiServer,
) -> None:
    api.create_namespace()
    states: list[str] = []
    for ready in (0, 3, 0, 0):
        done = helm("upgrade", "--install", "--no-hooks", "corum", CHART, kubeconfig=api.kubeconfig)
        assert done.returncode == 0, done.stderr
        settings = json.loads(api.call("/api/v1/namespaces/store/configmaps/corum")[1])["data"]
        states.append(settings["ETCD_INITIAL_CLUSTER_STATE"])
        status = {"status": {"replicas": 3, "readyReplicas": ready}}
        api.call("/apis/apps/v1/namespaces/store/statefulsets/corum/status", status, "PATCH")
    assert states == ["new", "new", "existing", "existing"]


def test_an_upgrade_during_an_outage_keeps_the_peer_urls(api: ApiServer) -> None:
    api.create_namespace()
    words = ("upgrade", "--install", "corum", CHART, "--set=bootstrap=false")
    assert helm(*words, "--set=tls.peerSecret=peers", kubeconfig=api.kubeconfig).returncode == 0
    assert "keep their peer URLs" in helm(*words, kubeconfig=api.kubeconfig).stderr
