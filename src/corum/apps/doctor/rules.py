"""Rules that turn facts about a cluster into findings. Pure.

`RULES` lists every rule. Limits are named, with the reason where it is not the name.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from math import ceil
from typing import Final, Literal

from corum.apps.doctor.facts import Answer, Cluster
from corum.apps.doctor.samples import Samples
from corum.config import FLAGS
from corum.gotext import human_bytes
from corum.values import MIB, value

Severity = Literal["note", "warning", "critical"]

SYNC_S: Final = 0.010
"""99 % of the log's syncs should be faster (etcd's own advice for disks)."""
COMMIT_S: Final = 0.025
ROUND_TRIP_S: Final = 0.050
"""Half a heartbeat interval with the default settings."""
OBSERVATIONS_MIN: Final = 100
"""A 99 % quantile of fewer says little."""
QUOTA_WARNING: Final = 0.80
QUOTA_CRITICAL: Final = 0.90
HISTORY_MIN: Final = 100_000
HISTORY_PER_KEY: Final = 10
LEADER_CHANGES_MIN: Final = 4
LEADER_CHANGES_PER_HOUR: Final = 1
CERTIFICATE_WARNING_DAYS: Final = 30
CERTIFICATE_CRITICAL_DAYS: Final = 7
CLOCKS_APART_S: Final = 3.0
"""The clocks are read with a precision of a second."""
ENTRIES_BEHIND: Final = 5_000
DESCRIPTORS_USED: Final = 0.80
FREE_PART: Final = 0.5
FREE_BYTES_MIN: Final = 100 * MIB

SYNC: Final = "etcd_disk_wal_fsync_duration_seconds"
COMMIT: Final = "etcd_disk_backend_commit_duration_seconds"
ROUND_TRIP: Final = "etcd_network_peer_round_trip_time_seconds"
USED: Final = "corum_quota_used_ratio"
"""If a member has this metric, it may count free pages of its database as free space."""
OURS: Final = "corum_logins_failed_total"
"""A metric that only members of corum have."""


@value
class Finding:
    """One thing to know. `next_steps` are commands, or sentences where no command helps."""

    severity: Severity
    topic: str
    member: str
    """Empty when it concerns the whole cluster."""
    fact: str
    meaning: str
    next_steps: tuple[str, ...]


def examine(cluster: Cluster) -> list[Finding]:
    """All findings, the worst first."""
    found = [finding for rule in RULES for finding in rule(cluster)]
    order = ("critical", "warning", "note")
    return sorted(found, key=lambda finding: order.index(finding.severity))


def _name(cluster: Cluster, answer: Answer) -> str:
    if answer.status is None:
        return answer.endpoint
    return cluster.name(answer.status.header.member_id)


def _measured(cluster: Cluster) -> Iterator[tuple[Answer, str, Samples]]:
    """The members that show metrics, with their names."""
    for answer in cluster.answers:
        if answer.page.metrics is not None:
            yield answer, _name(cluster, answer), answer.page.metrics


def _etcdctl(cluster: Cluster, words: str) -> str:
    """A command for the members that answer."""
    alive = [answer.endpoint for answer in cluster.answers if answer.status is not None]
    return f"etcdctl --endpoints={','.join(alive)} {words}"


# Quorum and members ---------------------------------------------------------------------------


def unreachable(cluster: Cluster) -> Iterator[Finding]:
    """Endpoints without an answer."""
    for answer in cluster.answers:
        if answer.status is None:
            expired = "expired" in answer.error
            yield Finding(
                "critical",
                "certificate" if expired else "reachability",
                answer.endpoint,
                f"does not answer: {answer.error}",
                "Its certificate has ended, so no client can connect."
                if expired
                else "The member is down, cut off from here, or refuses this user or certificate.",
                ("Install a new certificate on this member.",)
                if expired
                else (
                    "On its machine: systemctl status etcd; journalctl -u etcd -n 50",
                    "Check --endpoints, --cacert, --cert, --key and --user of this command.",
                ),
            )


def quorum(cluster: Cluster) -> Iterator[Finding]:
    """Can the cluster commit, and how many more members may fail?"""
    voters = [member for member in cluster.members if not member.is_learner]
    if not voters:
        return
    answers = [cluster.answer_of(member.member_id) for member in voters]
    serving = sum(a is not None and a.status is not None and a.status.leader != 0 for a in answers)
    needed = len(voters) // 2 + 1
    fact = f"{serving} of {len(voters)} voting members know a leader; {needed} are needed"
    if serving < needed:
        yield Finding(
            "critical", "quorum", "", fact,
            "The cluster accepts no writes and no linearizable reads.",
            ("Start the members that do not answer.",
             "If most are lost for good, restore a snapshot: etcdutl snapshot restore"),
        )  # fmt: skip
    elif serving == needed and len(voters) > 1:
        yield Finding(
            "warning", "quorum", "", fact,
            "One more failure stops all writes.",
            ("Repair or replace the missing member: corum member replace OLD NEW-PEER-URL",)
            if serving < len(voters)
            else ("Add a third member: etcdctl member add NAME --learner --peer-urls=URL",),
        )  # fmt: skip
    elif len(voters) == 1:
        yield Finding(
            "note", "quorum", "", "the cluster has one member",
            "Service stops with this machine, and its disk holds the only copy.",
            ("For production, grow to three members: etcdctl member add",),
        )  # fmt: skip
    elif len(voters) % 2 == 0:
        yield Finding(
            "note", "quorum", "", f"the cluster has {len(voters)} voting members",
            f"It survives no more failures than one with {len(voters) - 1}, and writes cost more.",
            ("Add or remove one member.",),
        )  # fmt: skip


def not_started(cluster: Cluster) -> Iterator[Finding]:
    """Members that were added but have never run."""
    for member in cluster.members:
        if not member.client_urls:
            yield Finding(
                "warning", "members", f"{member.member_id:x}",
                f"was added with {','.join(member.peer_urls)} and has not started",
                "A voting member counts for the quorum although it does not run.",
                ("Start it with --initial-cluster-state=existing, or remove it:",
                 _etcdctl(cluster, f"member remove {member.member_id:x}")),
            )  # fmt: skip


def lagging(cluster: Cluster) -> Iterator[Finding]:
    """Members behind the others, and learners that have caught up."""
    answers = [(a, a.status) for a in cluster.answers if a.status is not None]
    newest = max((status.raft_index for _, status in answers), default=0)
    for answer, status in answers:
        behind = newest - min(status.raft_index, status.raft_applied_index)
        if behind > ENTRIES_BEHIND:
            yield Finding(
                "warning", "lag", _name(cluster, answer), f"is {behind} log entries behind",
                "Its serializable reads are old, and it may need a whole snapshot to catch up.",
                ("Look at its disk, CPU and network; see its sync and round-trip times.",),
            )  # fmt: skip
        elif status.is_learner:
            yield Finding(
                "note", "members", _name(cluster, answer), "is a learner that has caught up",
                "It does not vote, so it adds nothing to the quorum.",
                (_etcdctl(cluster, f"member promote {status.header.member_id:x}"),),
            )  # fmt: skip


def leader_changes(cluster: Cluster) -> Iterator[Finding]:
    """Frequent elections."""
    for _, name, metrics in _measured(cluster):
        changes = metrics.total("etcd_server_leader_changes_seen_total")
        began_s = metrics.total("process_start_time_seconds")
        hours = max((time.time() - began_s) / 3_600, 1) if began_s else 1
        if changes >= LEADER_CHANGES_MIN and changes / hours > LEADER_CHANGES_PER_HOUR:
            yield Finding(
                "warning", "elections", name,
                f"has seen {changes:.0f} leader changes in {hours:.0f} h",
                "Each change interrupts writes. Slow disks, slow networks and busy CPUs cause it.",
                ("Look at the disk and round-trip findings here; where the network is slow, raise "
                 "--heartbeat-interval and --election-timeout on all members.",),
            )  # fmt: skip


def versions(cluster: Cluster) -> Iterator[Finding]:
    """Members of different versions."""
    names: dict[str, list[str]] = {}
    for answer in cluster.answers:
        if answer.status is not None:
            names.setdefault(answer.status.version, []).append(_name(cluster, answer))
    if len(names) > 1:
        shown = "; ".join(f"{version}: {', '.join(who)}" for version, who in sorted(names.items()))
        yield Finding(
            "warning", "versions", "", f"members have different versions ({shown})",
            "The cluster offers only what the oldest version knows.",
            ("Finish the upgrade, one member at a time.",),
        )  # fmt: skip


# Space ----------------------------------------------------------------------------------------


def alarms(cluster: Cluster) -> Iterator[Finding]:
    """NOSPACE and CORRUPT; each member reports all of them."""
    shown = {text for a in cluster.answers if a.status is not None for text in a.status.errors}
    if any("NOSPACE" in text for text in shown):
        revision = max(a.status.header.revision for a in cluster.answers if a.status is not None)
        yield Finding(
            "critical", "alarm", "", "the alarm NOSPACE is on",
            "The cluster refuses writes because a database or a disk is full. Deletions work.",
            (_etcdctl(cluster, f"compaction {revision}"),
             _etcdctl(cluster, "defrag"),
             _etcdctl(cluster, "alarm disarm")),
        )  # fmt: skip
    if any("CORRUPT" in text for text in shown):
        yield Finding(
            "critical", "alarm", "", "the alarm CORRUPT is on",
            "A member's data differs from the others'. The cluster refuses writes.",
            (_etcdctl(cluster, "alarm list"),
             _etcdctl(cluster, "endpoint hashkv"),
             "Replace the member that differs: corum member replace OLD NEW-PEER-URL"),
        )  # fmt: skip


def quota(cluster: Cluster) -> Iterator[Finding]:
    """How full each database is, and how much of it a defragmentation would give back."""
    for answer, name, metrics in _measured(cluster):
        limit = metrics.total("etcd_server_quota_backend_bytes")
        status = answer.status
        if status is None:
            continue
        size, free = status.db_size, status.db_size - status.db_size_in_use
        used = size / limit if limit > 0 else 0
        if USED in metrics:
            used = metrics.total(USED)
        shown = f"{human_bytes(size)}, {human_bytes(free)} of it free"
        defragment = f"etcdctl --endpoints={answer.endpoint} defrag"
        if used >= QUOTA_WARNING:
            yield Finding(
                "critical" if used >= QUOTA_CRITICAL else "warning", "quota", name,
                f"uses {used:.0%} of its quota ({shown})",
                "At 100 % the cluster refuses writes.",
                (_etcdctl(cluster, f"compaction {status.header.revision}"), defragment,
                 "Or raise --quota-backend-bytes on all members."),
            )  # fmt: skip
        elif free > max(FREE_BYTES_MIN, FREE_PART * size):
            yield Finding(
                "note", "space", name, f"has a database of {shown}",
                "New writes fill the free part first. Only the file system would gain.",
                (f"If the disk needs the space: {defragment}",),
            )  # fmt: skip


def history(cluster: Cluster) -> Iterator[Finding]:
    """Find history that is not compacted; one member is enough, as all hold the same."""
    for _, _, metrics in _measured(cluster):
        current = metrics.total("etcd_debugging_mvcc_current_revision")
        kept = current - metrics.total("etcd_debugging_mvcc_compact_revision")
        keys = metrics.total("etcd_debugging_mvcc_keys_total")
        if kept > max(HISTORY_MIN, HISTORY_PER_KEY * keys):
            yield Finding(
                "warning", "history", "", f"{kept:.0f} revisions are kept for {keys:.0f} keys",
                "The history fills the database, and makes starts and snapshots slower.",
                (_etcdctl(cluster, f"compaction {current:.0f}"),
                 "For good: --auto-compaction-mode=periodic --auto-compaction-retention=1h"),
            )  # fmt: skip
            return


# Machines -------------------------------------------------------------------------------------


def _slow(
    cluster: Cluster, metric: str, limit_s: float, topic: str, what: str, meaning: str, step: str
) -> Iterator[Finding]:
    for _, name, metrics in _measured(cluster):
        found_s = metrics.quantile(metric, 0.99)
        if metrics.count(metric) >= OBSERVATIONS_MIN and found_s > limit_s:
            fact = (
                f"{what}: 1 % take longer than {found_s * 1e3:.0f} ms (good: {limit_s * 1e3:.0f})"
            )
            yield Finding("warning", topic, name, fact, meaning, (step,))


def disks(cluster: Cluster) -> Iterator[Finding]:
    """Slow syncs of the log, and slow commits of the database."""
    step = "Give the data directory a disk of its own, best an SSD with power-loss protection."
    meaning = "Every write waits for it, and a slow leader may lose its office."
    yield from _slow(cluster, SYNC, SYNC_S, "disk", "syncs of the log", meaning, step)
    meaning = "Clients wait when the database cannot keep up with the log."
    yield from _slow(cluster, COMMIT, COMMIT_S, "disk", "commits of the database", meaning, step)


def network(cluster: Cluster) -> Iterator[Finding]:
    """Slow round trips between members."""
    meaning = "Every write waits for a round trip to most members."
    step = "Move the members closer, or set --heartbeat-interval to the round-trip time."
    what = "round trips to other members"
    yield from _slow(cluster, ROUND_TRIP, ROUND_TRIP_S, "network", what, meaning, step)


def descriptors(cluster: Cluster) -> Iterator[Finding]:
    """Members that soon cannot take new connections."""
    for _, name, metrics in _measured(cluster):
        used, limit = metrics.total("process_open_fds"), metrics.total("process_max_fds")
        if limit and used > DESCRIPTORS_USED * limit:
            yield Finding(
                "warning", "descriptors", name, f"has {used:.0f} of {limit:.0f} files open",
                "At the limit it refuses new connections.",
                ("Raise LimitNOFILE in its systemd unit, and look for clients that leak.",),
            )  # fmt: skip


def clocks(cluster: Cluster) -> Iterator[Finding]:
    """Clocks that differ between members."""
    ahead = {
        _name(cluster, answer): answer.page.clock_ahead_s
        for answer in cluster.answers
        if answer.page.clock_ahead_s is not None
    }
    if ahead and max(ahead.values()) - min(ahead.values()) > CLOCKS_APART_S:
        first, last = max(ahead, key=ahead.__getitem__), min(ahead, key=ahead.__getitem__)
        yield Finding(
            "warning", "clocks", "",
            f"the clock of {first} is {ahead[first] - ahead[last]:.0f} s ahead of that of {last}",
            "Certificates, tokens and the times in logs depend on clocks.",
            ("On each machine: chronyc tracking, or timedatectl",),
        )  # fmt: skip


def certificates(cluster: Cluster) -> Iterator[Finding]:
    """Client-port certificates that end soon."""
    for answer in cluster.answers:
        days = answer.page.certificate_days
        if days is not None and days < CERTIFICATE_WARNING_DAYS:
            end = f"within {ceil(days)} days" if days > 1 else "within a day"
            yield Finding(
                "critical" if days < CERTIFICATE_CRITICAL_DAYS else "warning", "certificate",
                _name(cluster, answer), f"has a certificate that ends {end}",
                "After that no client can connect. Peer certificates often end on the same day.",
                ("Replace the files of --cert-file and --peer-cert-file; new connections use them "
                 "at once.",),
            )  # fmt: skip


def idle_flags(cluster: Cluster) -> Iterator[Finding]:
    """Flags that members of corum accept and ignore."""
    for answer, name, metrics in _measured(cluster):
        if OURS not in metrics:
            continue
        words = {word.lstrip("-").partition("=")[0] for word in answer.page.arguments[1:]}
        idle = sorted(word for word in words if word in FLAGS and FLAGS[word].is_idle)
        if idle:
            yield Finding(
                "note", "flags", name, "runs with flags that have no effect: "
                + ", ".join(f"--{word}" for word in idle),
                "They are accepted because etcd has them.",
                ("Remove them, or see docs/reference/flags.md for what works instead.",),
            )  # fmt: skip


def blind(cluster: Cluster) -> Iterator[Finding]:
    """Members whose metrics could not be read."""
    for answer in cluster.answers:
        if answer.status is not None and answer.page.metrics is None:
            yield Finding(
                "note", "metrics", _name(cluster, answer), "shows no metrics at its client URL",
                "Its disk, network, quota, history and flags were not examined.",
                (
                    "Name an endpoint that serves HTTP, or give --cacert, --cert and --key.",
                    "Where the members run with --enable-client-metrics=false, give the port of "
                    "their --listen-metrics-urls: corum doctor --metrics-port 2381",
                ),
            )  # fmt: skip


RULES: Final[tuple[Callable[[Cluster], Iterator[Finding]], ...]] = (
    *(unreachable, quorum, alarms, quota, certificates, not_started, lagging, leader_changes),
    *(disks, network, clocks, history, versions, descriptors, idle_flags, blind),
)
