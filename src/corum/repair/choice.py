"""Chooses the copy that loses least, and puts the loss into words. It refuses rather than guess."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from corum.apps.backup.points import unused_revision
from corum.apps.backup.times import format_time
from corum.common.retry import Blocked
from corum.common.values import MemberId, value
from corum.membership.copies import Copy
from corum.membership.lineage import Lineage
from corum.membership.members import Member
from corum.repair.survey import Survey, name_of


@value
class Plan:
    source: Copy
    losses: tuple[str, ...]
    warnings: tuple[str, ...]
    lineage: Lineage
    removed: frozenset[int]
    """The members that must not return."""
    revision: int
    """The new cluster's first revision."""
    fallback: Copy | None = None
    """The backup, if the source beats it only by writes in its log, which may turn out to fail."""


def choose(survey: Survey, wanted: str, now_ns: int) -> Plan:
    """Plan a recovery from the copy named `wanted`, or else from the best. Raises Blocked."""
    require_no_quorum(survey)
    if survey.unrelated and not wanted:
        raise Blocked(
            f"{_unrelated(survey)}. If it has taken this cluster's place, there is nothing to "
            "recover. If it only reuses an address, name the copy to keep with --from"
        )
    source = _named(survey, wanted) if wanted else _best(survey)
    if not wanted and source.state != "backup" and _has_majority(survey, source, with_local=True):
        raise Blocked(
            f"no recovery is needed: start {survey.local.name}, and the cluster has a quorum. "
            "To replace its data all the same, give --from or --time"
        )
    cannot_send = source.state == "waiting" or (not wanted and _beyond_snapshot(source))
    if source in survey.others.values() and cannot_send:
        raise Blocked(f"{source.name} has the data to keep: run `corum recover` on that machine")
    copies = survey.copies
    lists = [(one.cluster,) for one in (source, *copies)] + [one.lineage.replaced for one in copies]
    noted = [one.successor for one in survey.machines if one.successor]
    lists += [(one.cluster, *one.lineage.replaced) for one in noted]
    replaced = tuple(dict.fromkeys(cluster for ids in lists for cluster in ids if cluster))
    backup = next(iter(survey.backups), None)
    is_close = backup and backup.cluster == source.cluster and backup.revision > source.revision
    return Plan(
        source,
        tuple(_losses(survey, source)),
        tuple(_warnings(survey)),
        Lineage(replaced, now_ns, source.revision),
        frozenset(member for one in copies if not one.fault for member in one.removed),
        next_revision(copies, now_ns),
        backup if is_close and not wanted else None,
    )


def next_revision(copies: Sequence[Copy], now_ns: int) -> int:
    ends = [(max(one.reach, one.highest_revision), one.time_ns) for one in copies]
    return unused_revision(ends, now_ns)


def excess(copy: Copy, source: Copy) -> str:
    """Name the writes that `copy` has and `source` lacks, or return ""."""
    if copy.reach > source.revision and (copy.reach > source.reach or copy.term > source.term):
        return f"revisions {source.revision + 1} to {copy.reach}"
    is_newer = copy.cluster == source.cluster and copy.last_write > source.index
    return "newer writes in the log" if is_newer else ""


# ---- refusals


def require_no_quorum(survey: Survey) -> None:
    """Raise Blocked if a cluster takes writes, or is about to."""
    for one in survey.machines:
        if one.has_leader or _has_majority(survey, one, with_local=False):
            raise _live(f"{one.name} (cluster {one.cluster:x})")
    if survey.live:
        raise _live(survey.live)
    for one in survey.others.values():
        if one.successor and one.successor.cluster == one.cluster and len(one.members) == 1:
            raise Blocked(f"{one.name} has been recovered already, and is starting: see its log")


def _live(member: str) -> Blocked:
    return Blocked(
        f"{member} has a quorum, so there is nothing to recover.\n"
        "  Keys were deleted or overwritten: corum rollback PREFIX --time TIME, while it runs\n"
        "  A member is lost: corum member run, on its machine\n"
        "  A machine has a new address: corum member remove NAME, then invite it again\n"
        "  Anything else: corum doctor. To replace all its data, stop all its members first"
    )


def _has_majority(survey: Survey, copy: Copy, *, with_local: bool) -> bool:
    """Whether most voters of the copy's cluster run, perhaps counting the stopped local one."""
    voters = {member.id for member in copy.members if not member.is_learner}
    able = [one for one in survey.machines if one.state in ("running", "foreign")]
    local, noted = survey.local, survey.local.successor
    is_replaced = noted and noted.lineage.covers(local.cluster, local.created_ns)
    can_start = local.state == "stopped" and not (local.fault or is_replaced or survey.has_moved)
    if with_local and can_start:
        able.append(local)
    present = voters & {one.member for one in able if one.cluster == copy.cluster}
    return len(present) > len(voters) // 2


def _beyond_snapshot(source: Copy) -> str:
    """Name what a running member has, but would not send in a snapshot."""
    if source.state == "foreign":
        return "any v2 keys, and the last writes in its log"
    parts = ["the v2 keys"] * source.has_v2_keys
    parts += [f"the last {source.unapplied} writes in its log"] * bool(source.unapplied)
    return " and ".join(parts)


# ---- the choice


def _named(survey: Survey, wanted: str) -> Copy:
    if survey.store_error and wanted.startswith("backup"):
        raise Blocked(survey.store_error)
    named = [one for one in survey.copies if one.name == wanted]
    if len(named) != 1:
        names = ", ".join(one.name for one in survey.copies) or "none"
        raise Blocked(f"--from must name a file, or a copy that has data. Those are: {names}")
    return named[0]


def _best(survey: Survey) -> Copy:
    if unknown := [one for one in survey.copies if one.state == "foreign" and not one.revision]:
        raise Blocked(
            f"{unknown[0].name} does not report its revision: log in with --cert and --key, "
            "or choose a copy with --from"
        )
    older = survey.backups[1:]
    sound = [one for one in survey.copies if not one.fault and one not in older]
    used = [one for one in sound if not _is_unused(one)]
    current = [one for one in used if not any(other.replaces(one) for other in survey.copies)]
    reach = max((one.reach for one in current), default=0)
    # A cluster that has replaced the data soon passes its revision, which proves nothing.
    is_used = any(one in current for one in survey.backups[:1])
    lost = [one for one in older if one.revision > reach or (is_used and not _is_unused(one))]
    if len(lost) == 1 and not current:
        return lost[0]
    if lost or len({one.cluster for one in current}) > 1 or (used and not current):
        names = ", ".join(one.name for one in (*(current or used), *lost))
        raise Blocked(f"these copies have different histories: {names}. Choose one with --from")
    if not current:
        raise Blocked(_nothing_found(survey))
    floor = max(current, key=lambda one: (one.revision, one.term))
    complete = [one for one in current if _may_hold(one, floor)]
    best = max(complete, key=lambda one: (*_rank(one), one is survey.local))
    if clash := next((one for one in survey.backups[:1] if _has_diverged(best, one)), None):
        raise Blocked(
            f"{best.name} and the {clash.name} have different histories. Choose one with --from"
        )
    return best


def _nothing_found(survey: Survey) -> str:
    if survey.store_error:
        return f"no member has data to recover, and the backup cannot be read: {survey.store_error}"
    store = "" if survey.backups else ", or give --store"
    if names := ", ".join(one.name for one in survey.copies):
        return (
            f"the only copies are empty or damaged: {names}. Run this on a machine that has data"
            f"{store}. To take one of them all the same, give --from"
        )
    return f"no copy of the data was found: run this on a machine that has data{store}"


def _is_unused(copy: Copy) -> bool:
    return copy.reach <= 1 and not copy.has_v2_keys


def _may_hold(copy: Copy, floor: Copy) -> bool:
    """Whether `copy` can have all that `floor` has applied. An older term's entries are void."""
    if copy.revision >= floor.revision:
        return True
    return copy.reach >= floor.revision and copy.term >= floor.term


def _rank(copy: Copy) -> tuple[bool, int, int]:
    """Order as Raft's elections do. A member has more than the backup: v2 keys, leases, users."""
    return copy.state != "backup", copy.term, copy.index


def _has_diverged(member: Copy, backup: Copy) -> bool:
    """Whether a member has passed the backup's revision in too few terms or entries."""
    is_past = member.cluster == backup.cluster and member.revision > backup.revision > 1
    is_short = member.term < backup.term or member.index < backup.index
    return is_past and is_short and member.state != "foreign"


# ---- words


def _losses(survey: Survey, source: Copy) -> Iterator[str]:
    for one in survey.copies:
        if one is source or _is_unused(one):
            continue
        if source.cluster and one.cluster not in (0, source.cluster):
            yield f"the data of cluster {one.cluster:x} in {one.name}, at revision {one.reach}"
        elif more := excess(one, source):
            yield f"{more}, which {one.name} has" + f" (damaged: {one.fault})" * bool(one.fault)
        elif one.fault:  # a diverged log has other writes at the same revisions
            yield f"anything that only {one.name} has (damaged: {one.fault})"
        elif source.state == "file":
            yield f"whatever differs in {one.name}, which is at revision {one.reach}"
        elif source.state == "backup" and one.state != "backup" and one.time_ns > source.time_ns:
            yield f"anything that {one.name} got after the backup's end"
        elif one in survey.backups[1:] and one.time_ns < survey.backups[0].time_ns:
            yield f"the replaced data in {one.name}, at revision {one.reach}"
    if source.fault:
        yield f"whatever is damaged or missing in {source.name}: {source.fault}"
    if source in survey.others.values() and (part := _beyond_snapshot(source)):
        yield f"{part} of {source.name}"
    if source.state == "backup":
        yield f"every write after {format_time(source.time_ns)}"
        yield "later changes of users, passwords and permissions"
    else:
        since = f" ({format_time(source.time_ns)})" if source.time_ns else ""
        yield f"any write after revision {source.revision}{since} that never reached {source.name}"


def _warnings(survey: Survey) -> Iterator[str]:
    if survey.store_error:
        yield f"The backup may be newer, but cannot be read: {survey.store_error}"
    elif not survey.backups:
        yield "No backup was compared. If there is one, give --store."
    if not any(one.cluster for one in survey.copies):
        yield "The old cluster's id is unknown: move its members' data aside before they start."
    if survey.unrelated:
        yield f"{_unrelated(survey)}. It is left alone."
    if survey.silent:
        yield (
            f"No answer from {_names([name_of(one) for one in survey.silent])}. If such a machine "
            "still has its disk, it may have newer data or have been recovered: start it instead."
        )
    foreign = [one.name for one in survey.others.values() if one.state == "foreign"]
    if foreign:
        yield (
            f"Stop {_names(foreign)} first: Go etcd and earlier releases of corum do not notice "
            "a recovery."
        )
    if voters := _quorum_out_of_reach(survey):
        yield (
            f"If the old cluster still runs on {_names(voters)} and cannot reach this machine, "
            "it takes writes that the new cluster will not have."
        )
    noted = (one.successor for one in survey.machines if one.successor)
    makers = {name_of(one.members[0]) for one in noted if one.members}
    for name in sorted(makers & set(map(name_of, survey.silent))):
        yield f"A recovery was begun on {name}. If it was finished, start {name} instead."


def _unrelated(survey: Survey) -> str:
    names = _names([one.name for one in survey.unrelated])
    return f"{names}, at this cluster's addresses, has a quorum in another cluster"


def _quorum_out_of_reach(survey: Survey) -> list[str]:
    """Return the voters that a recovery cannot stop, if they are a majority."""
    reached = [one for one in survey.machines if one.state != "foreign"]
    names, ids = {one.name for one in reached}, {one.member for one in reached}
    lists = [one.members for one in survey.machines if len(one.members) > 1]
    # Without a member's data, the voters are those of the flags.
    answered = (Member(MemberId(one.member), [], name=one.name) for one in survey.machines)
    for members in lists or [(*survey.silent, *answered)]:
        voters = [one for one in members if not one.is_learner]
        left = [one for one in voters if one.name not in names and one.id not in ids - {0}]
        if len(left) > len(voters) // 2:
            return [name_of(one) for one in left]
    return []


def _names(names: Sequence[str]) -> str:
    *others, last = sorted(names)
    return f"{', '.join(others)} and {last}" if others else last
