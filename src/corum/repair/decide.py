"""The table that decides each step of `corum member run`. The first row that applies wins.

A row is a condition, an action, and the text for the log, in which `{0}` is the condition's result
and `{f}` the facts. Nothing here changes anything.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Literal

from corum.membership.copies import Copy
from corum.membership.lineage import KEEP_ONE, SECOND_CLUSTER
from corum.membership.members import Member
from corum.repair.beacon import Waiting
from corum.repair.facts import Facts

Action = Literal[
    "start", "found", "take seat", "join",  # after these, etcd starts
    "install", "note successor", "set aside", "note loss", "agree", "rebuild",  # decide again
    "wait", "refuse", "give up",
]  # fmt: skip
Row = tuple[Callable[[Facts], object], Action, str]

LOST: Final = "the data was lost"
MUTE: Final = "{0} is open, but gives no answer: check the peer certificates; corum doctor"
IF_MOST_ARE_LOST: Final = (
    "Start the members that are down. Only if most are lost for good, run `corum recover`"
)
_UNSURE: Final = "cannot tell whether a cluster exists: "
_REPLACED: Final = "`corum recover` or a restore has replaced this member's cluster"
_MOVE_OUT: Final = (
    "stop this member, move the folder `member` out of {f.config.data_dir}, and start it again"
)
_CALLED: Final = "a member at {0} has called this one, so a cluster exists"
_HOW_TO_JOIN: Final = (
    ". To join it, name one of its client URLs in --endpoints, or its members in "
    "--initial-cluster. If it has no quorum, run `corum recover`"
)
_LISTENING: Final = "listening for members of an earlier cluster"


def decide(facts: Facts) -> tuple[Action, str]:
    for condition, action, text in TABLE:
        if found := condition(facts):
            return action, text.format(found, f=facts)
    return "wait", f"{facts.flags.builder} is restoring the backup"


def _was_removed(f: Facts) -> bool:
    return bool(f.replacer and f.disk.copy.member in (*f.replacer.removed, *f.disk.copy.removed))


def _has_later_writes(f: Facts) -> bool:
    """Whether replaced data has changed since the recovery, and has more than that has kept."""
    if not f.replacer:
        return False
    old, lineage = f.disk.copy, f.replacer.lineage
    kept = lineage.revision if old.cluster == lineage.replaced[0] else 0
    return old.time_ns > lineage.time_ns and old.reach > kept


def _rival(f: Facts) -> Copy | None:
    return next((other for other in f.neighbours.values() if f.disk.copy.is_rival_of(other)), None)


def _unaware(f: Facts) -> tuple[str, int] | None:
    """Return a running member of a replaced cluster that would never dial this one, and stop."""
    for url, other in f.other_clusters.items():
        if url in f.neighbours and not f.own_entries(other.members) and f.disk.copy.replaces(other):
            return url, other.cluster
    return None


def _absent_successor(f: Facts) -> str:
    noted, cluster = f.noted, f.disk.cluster
    if not noted or f.replacer:
        return ""
    if cluster and not noted.lineage.covers(cluster, f.disk.copy.created_ns):
        return ""
    return f"{noted.cluster:x}" + "".join(f" at {one.peer_urls[0]}" for one in noted.members[:1])


def _is_lone(f: Facts) -> bool:
    """Whether the data is a sole member's, but the flags ask for more.

    Debian's package starts such a member when it is installed.
    """
    found, is_more = f.disk.verdict, bool(f.flags.restore or f.expects_others)
    return is_more and found.is_alone and not found.reason and not f.is_forced


def _is_elsewhere(f: Facts) -> bool:
    return f.own_entries(f.disk.members) != f.disk.members


def _used_stranger(f: Facts) -> Member | None:
    """Plain etcd starts on a renamed member's data, so --repair-only does too."""
    flags = f.flags
    if not _is_lone(f) or not _is_elsewhere(f) or flags.discards(f.disk.cluster):
        return None
    is_renamed = any(one.name not in ("", f.config.name) for one in f.disk.members)
    is_refused = (is_renamed and not flags.is_like_etcd) or (flags.restore and flags.others)
    return f.disk.members[0] if is_refused else None


def _is_unexpected(f: Facts) -> bool:
    found = f.disk.verdict
    is_unproven = f.is_usable and (found.is_blank or f.is_forced)
    return is_unproven and f.is_void(found.cluster_id, found.member_id)


def _is_first_start(f: Facts) -> bool:
    return f.flags.leaves_first_start and f.is_unused and not f.loss


def _has_run(f: Facts) -> bool:
    """Whether the others show that a member has served here, or that this one is left out."""
    for url, answer in f.running.items():
        own = f.own_entries(answer.members)
        is_left_out = not own and any(url in member.peer_urls for member in answer.members)
        if any(member.client_urls for member in own) or (f.flags.is_new and is_left_out):
            return True
    return bool(f.caller and f.reaches_endpoint)


def _would_found(f: Facts) -> bool:
    return _is_first_start(f) and f.flags.is_new and bool(f.flags.others) and not f.running


def _is_undecided(f: Facts) -> bool:
    return not f.agreement(f.new_cluster)


def _other(test: Callable[[Facts, Waiting], object]) -> Callable[[Facts], str]:
    """Make a condition that names the first waiting member for which the test holds."""
    return lambda f: next((name for name, one in f.waiting.items() if test(f, one)), "")


def _has_further_endpoints(f: Facts) -> bool:
    return len(f.flags.foreign_endpoints) > (len(f.config.members) if f.flags.others else 0)


def _unlisted_voter(f: Facts) -> str:
    """Return a URL of a voter that only damaged data lists. Learners keep no cluster alive."""
    voters = (one.peer_urls for one in f.known if f.disk.verdict.reason and not one.is_learner)
    return next((urls[0] for urls in voters if not {*urls} & {*f.flags.other_urls}), "")


# fmt: off
TABLE: Final[tuple[Row, ...]] = (
    # ---- what was begun is finished
    (lambda f: f.is_staged, "install", ""),
    (lambda f: f.may_found and f.flags.restore and f.seat, "take seat", ""),
    (lambda f: f.may_found and f.seat, "found", ""),

    # ---- a recovery. The note comes first: it keeps the emptied directory from founding a cluster.
    (lambda f: f.successor not in (None, f.noted), "note successor", ""),
    (_was_removed, "wait", "this member was removed from its cluster, which a recovery has since "
        "replaced. To add it again, " + _MOVE_OUT),
    (_has_later_writes, "wait", _REPLACED + " by {f.replacer.cluster:x}, but the old one ran after "
        "that, and has writes up to revision {f.disk.copy.reach} that the new one lacks. To give "
        "them up, " + _MOVE_OUT + ". To keep them instead, stop all members, and run "
        "`corum recover --from {f.config.name}` on this machine"),
    (lambda f: f.has_files and f.replacer, "set aside",
        _REPLACED + " ({f.disk.cluster:x}, at revision {f.disk.copy.reach}) by {0.cluster:x}"),
    (_rival, "wait", SECOND_CLUSTER + " on {0.name} ({0.cluster:x}), as after two recoveries, or a "
        "restore after a recovery. " + KEEP_ONE),
    (_unaware, "wait", "the replaced cluster {0[1]:x} still runs at {0[0]}, and does not know this "
        "machine: stop its members, and start them after this one"),
    (_absent_successor, "wait", _REPLACED + " by {0}, of which no member runs: start it, or run "
        "`corum recover` again. If that cluster was given up, delete "
        "{f.config.data_dir}/successor"),
    (lambda f: f.is_maker and not f.has_listened, "wait",
        "listening for another recovery of the same cluster"),
    (lambda f: f.noted and not f.successor, "note successor", ""),

    # ---- there is data
    (lambda f: _is_lone(f) and (f.flags.restore or _is_elsewhere(f))
        and f.disk.data.holds_nothing(), "set aside", "they belong to another, empty cluster"),
    (_used_stranger, "refuse", "{f.config.data_dir} holds the keys of a cluster "
        "({f.disk.cluster:x}) whose only member is {0.name} at {0.peer_urls[0]}, but "
        "--initial-cluster describes another: correct the flags, or move that directory aside"),
    (lambda f: f.is_forced and f.is_usable and not f.flags.is_like_etcd and [*f.running_listed],
        "refuse", "--force-new-cluster would start a second cluster beside the member at {0[0]}: "
        "remove the flag, or stop that member"),
    (_is_unexpected, "note loss",
        "the log holds no data, and the cluster does not expect this member"),
    (lambda f: f.is_usable, "start", "starting with the existing data"),

    # ---- a first start that is left to etcd
    (lambda f: _is_first_start(f) and _has_run(f), "note loss", LOST),
    (lambda f: _would_found(f) and f.caller, "wait", _CALLED + _HOW_TO_JOIN),
    (lambda f: _would_found(f) and not f.has_listened, "wait", _LISTENING),
    (_is_first_start, "start", ""),

    # ---- a cluster exists
    (lambda f: f.running or (_is_undecided(f) and f.reaches_endpoint), "join", ""),
    (lambda f: not f.may_found and f.is_sole_voter and f.unusable, "give up", "{0}"),
    (lambda f: not f.may_found and f.mute, "wait", MUTE),
    (lambda f: not f.may_found, "wait", "no other member runs, and this one may only join"
        "{f.flags.objection}. " + IF_MOST_ARE_LOST),

    # ---- a new cluster. Each member agrees once all say that they have no data.
    (lambda f: f.absent, "wait", _UNSURE + "{0[0]} may have data ({0[1]}: {0[2]})"),
    (_other(lambda _, one: one.state == "joining"), "wait",
        "{0} belongs to an existing cluster, of which no member runs"),
    (lambda f: f.flags.restore and not f.flags.restore.store, "refuse",
        "--time and --discard-cluster need --restore-from"),
    (_other(lambda f, one: one.offer and not f.flags.restore), "wait",
        "{0} waits to restore a backup: give all the same --restore-from"),
    (_other(lambda f, one: one.offer != f.flags.offer), "wait",
        "{0} has no --restore-from, or another --time, --initial-cluster or release"),
    (_other(lambda f, one: one.cluster != f.new_cluster and not f.flags.restore), "wait",
        "{0} has another --initial-cluster or --initial-cluster-token"),
    (lambda f: _is_undecided(f) and _has_further_endpoints(f), "wait",
        _UNSURE + "--endpoints names further members, and none answers"),
    (lambda f: _is_undecided(f) and _unlisted_voter(f), "wait", _UNSURE + "the old data lists a "
        "member at {0}. Name it in --initial-cluster, or move the data directory aside"),
    (lambda f: _is_undecided(f) and f.flags.restore and f.caller, "wait", _CALLED + ", whose data "
        "may be newer than the backup: `corum recover` compares them. To restore the backup all "
        "the same, stop that member"),
    (lambda f: _is_undecided(f) and f.caller, "wait", _CALLED + _HOW_TO_JOIN),
    (lambda f: _is_undecided(f) and not f.has_listened, "wait", _LISTENING),
    (_is_undecided, "agree", ""),
    (_other(lambda f, one: (one.state, one.cluster) != ("agreed", f.new_cluster)), "wait",
        "{0} has not agreed to a new cluster yet"),
    (lambda f: not f.flags.restore, "found", ""),
    (lambda f: f.flags.builder == f.config.name, "rebuild", ""),
)
# fmt: on
