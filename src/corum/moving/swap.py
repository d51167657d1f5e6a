"""Decides whether corum can take a member's place, and gives the commands for both directions."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from corum.apps.doctor import facts, rules
from corum.apps.doctor.data_rules import details
from corum.apps.doctor.facts import Answer, Cluster
from corum.apps.doctor.findings import Finding, Shell
from corum.client.options import Options
from corum.common import versions
from corum.common.values import value
from corum.config import Config
from corum.moving import cluster_checks, machine_checks
from corum.moving.setups import Setup

IMAGE: Final = "corum:drop-in"
_BARS: Final = ("split", "alarm", "damage", "disk", "lag")
"""The topics of doctor's usual critical findings that forbid stopping a member."""
_WORST_FIRST: Final = ("critical", "warning", "note")


@value
class Report:
    verdict: str
    can_swap: bool
    details: dict[str, str]
    findings: list[Finding]
    next_steps: tuple[str, ...] = ()
    way_back: tuple[str, ...] = ()


def login_of(config: Config) -> dict[str, str]:
    """Return etcdctl's flags for reaching a member with its own certificate."""
    url = (config.listen_client_urls or config.advertise_client_urls)[0]
    for wildcard in ("//0.0.0.0:", "//[::]:"):
        if wildcard in url:  # a certificate names the advertised host
            url = config.advertise_client_urls[0] if url.startswith("https") else url
            url = url.replace(wildcard, "//127.0.0.1:")
    if not url.startswith(("https", "unixs")):
        return {"endpoints": url}
    login = {"endpoints": url, "cacert": config.trusted_ca_file}
    if config.trusted_ca_file:
        login["cert"] = config.client_cert_file or config.cert_file
        login["key"] = config.client_key_file or config.key_file
    return {name: text for name, text in login.items() if text}


def refusal(setup: Setup, findings: list[Finding]) -> Report:
    """Return the report on settings with which nothing else can be checked."""
    return Report("The member cannot be swapped yet.", False, {"settings": setup.origin}, findings)


def examine(
    setup: Setup, config: Config, findings: list[Finding], options: Options, shell: Shell
) -> Report:
    """Add all other checks to the `findings` on the settings. Raises OSError, ValueError."""
    cluster = facts.collect(options)
    usual = rules.examine(cluster, shell) if cluster.serving else []
    findings = [
        *findings,
        *machine_checks.check_files(setup, config),
        *cluster_checks.check_members(cluster, config),
        *cluster_checks.check_versions(cluster),
        *cluster_checks.check_hashes(cluster, options),
        *cluster_checks.check_users(cluster, options, config),
        *(
            finding
            for finding in usual
            if finding.severity == "critical" and finding.topic in _BARS
        ),
    ]
    findings.sort(key=lambda finding: _WORST_FIRST.index(finding.severity))
    shown = {"settings": setup.origin, "data": config.data_dir, **dict(details(cluster))}
    own = [answer for answer, _ in cluster.statuses if cluster.name_of(answer) == config.name]
    if not own or any(finding.severity == "critical" for finding in findings):
        return replace(refusal(setup, findings), details=shown)
    back = tuple(_way_back(setup, config, cluster))
    if "corum_build_info" in own[0].metrics:
        step = "# Go on with the next member, or after the last with `corum init --from`."
        return Report(f"{config.name} runs corum already.", True, shown, findings, (step,), back)
    steps = tuple(_next_steps(setup, config, cluster, own[0], shell))
    return Report(f"{config.name} can be swapped.", True, shown, findings, steps, back)


def _oldest(cluster: Cluster) -> str:
    return ".".join(map(str, cluster_checks.oldest_version(cluster)))


def _next_steps(
    setup: Setup, config: Config, cluster: Cluster, own: Answer, shell: Shell
) -> Iterator[str]:
    yield shell.etcdctl(cluster.serving[:1], "snapshot save before-corum.db")
    if (version := _oldest(cluster)) != config.emulate_version:
        setting = f"the variable ETCD_EMULATE_VERSION={version}"
        setting = f'emulate-version: "{version}"' if config.config_file else setting
        yield f"# To keep the cluster at {version}, and the way back short, add {setting}."
    if setup.kind == "pod":
        yield f"sed -i 's|image: .*etcd.*|image: REGISTRY/{IMAGE}|' {shlex.quote(setup.origin)}"
    elif setup.kind == "container":
        yield f"# Change the container's image to {IMAGE}, and create it again:"
        yield "docker compose up --detach"
    else:
        yield f"apt install ./corum_{versions.CORUM_VERSION}_{versions.os_arch()[1]}.deb"
        yield "# In a unit of your own, name corum's etcd in ExecStart, and restart it."
    yield shell.etcdctl([own], "endpoint health")


def _way_back(setup: Setup, config: Config, cluster: Cluster) -> Iterator[str]:
    version = _oldest(cluster)
    if version != versions.DEFAULT:
        yield f"# If the cluster's version has risen above {version}, first downgrade it."
    yield "# Stop the member."
    path, wal = Path(config.data_dir), config.wal_dir
    if setup.kind == "container":
        yield f"# Then, in a container of {IMAGE} with the same volume:"
        path, wal = "/" / path.relative_to(setup.mounts["/"]), wal.removeprefix(setup.mounts["/"])
    yield f"cd {shlex.quote(str(path))}"
    flags = " --with-v2=false" * (versions.major_minor(version) >= (3, 6))
    flags += f" --wal-dir {shlex.quote(wal)}" * bool(wal)
    swapped = "mv member member.corum && mv go/member member && rmdir go"
    yield f"etcdutl export --data-dir . --output-dir go{flags} && {swapped}"
    yield f"# Start Go's etcd as before{', but without --wal-dir' * bool(wal)}."
