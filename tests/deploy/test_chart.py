"""The Helm chart as text: its values and the consistency of its manifests."""

import pytest
import yaml

from corum.common.versions import CORUM_VERSION
from support.pods import CHART, SECURE, helm, render
from support.servers import REPOSITORY


def test_the_chart_is_valid_and_names_this_version() -> None:
    done = helm("lint", "--strict", CHART)
    assert done.returncode == 0, done.stdout
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == CORUM_VERSION


@pytest.mark.parametrize(
    ("value", "complaint"),
    [
        ("replicas=0", "replicas"),
        ("readReplicas=1", "maxLearners must be higher"),
        ("replicaCount=5", "replicaCount"),
        ("tls.enabled=true", "enabled"),
        ("backup.enabled=true", "either backup.store or backup.claim"),
        ("extraFlags={--force-new-cluster}", "a cluster of its own"),
    ],
)
def test_bad_values_are_refused(value: str, complaint: str) -> None:
    done = helm("template", "corum", CHART, f"--set={value}")
    assert done.returncode != 0
    assert complaint in done.stderr


def test_scaling_restarts_no_member() -> None:
    before, after = (
        render("maxLearners=3"),
        render("maxLearners=3,readReplicas=2", "replicas=5", "bootstrap=false"),
    )
    key = "StatefulSet/corum"
    assert before[key]["spec"]["template"] == after[key]["spec"]["template"]


def test_services_select_their_own_pods_which_run_as_the_images_user() -> None:
    manifests = render(
        *SECURE, "backup.enabled=true", "backup.claim=backups", "readReplicas=2,maxLearners=3"
    )
    pods = {
        k: m["spec"]["template"] for k, m in manifests.items() if "template" in m.get("spec", ())
    }
    for service, owner in (
        ("corum", "StatefulSet/corum"),
        ("corum-peers", "StatefulSet/corum"),
        ("corum-read", "StatefulSet/corum-read"),
        ("corum-read-peers", "StatefulSet/corum-read"),
        ("corum-backup", "Deployment/corum-backup"),
    ):
        wanted = manifests[f"Service/{service}"]["spec"]["selector"].items()
        assert [k for k, pod in pods.items() if wanted <= pod["metadata"]["labels"].items()] == [
            owner
        ]
    for pod in pods.values():
        user = "USER {runAsUser}:{runAsGroup}\n".format(**pod["spec"]["securityContext"])
        assert user in (REPOSITORY / "Containerfile").read_text()
