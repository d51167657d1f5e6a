"""The decisions of `corum member run`: gives a data directory an identity in the cluster.

Every path ends by creating the log atomically, so etcd always starts as if restarted. Until then
each attempt works only from the state of the disk and the cluster, so the command can be killed
safely.

A founding has two phases. A member agrees when all others say that they have no data, and records
that in a file. It starts when all others have agreed, or one of them runs. For a member that starts
late, the file proves that it has never voted. Without the file it would look like a member that
lost its data.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from corum.common.retry import Blocked
from corum.common.values import ClusterId, MemberId
from corum.config import Config
from corum.daemon import faults
from corum.daemon.joining import Running
from corum.datadir import markers
from corum.membership.bootstrap import BootstrapError, FirstList
from corum.repair import old_identity
from corum.repair.admin import NO_PLACE, NoLogin, View
from corum.repair.beacon import (
    Answers,
    Beacon,
    State,
    Waiting,
    has_run,
    is_left_out,
    is_void,
    majority_runs,
    running,
)
from corum.repair.flags import Flags
from corum.repair.founding import Founding
from corum.repair.local_data import Examined, LocalData
from corum.repair.network import Network
from corum.telemetry.logger import Logger

UNSURE: Final = "cannot tell whether a cluster exists"
LOST: Final = "the data was lost"
CHECK_PEER_TLS: Final = "check the peer certificates"
IF_MOST_ARE_LOST: Final = (
    "Start the members that are down. Only if most are lost for good, run `corum recover`"
)


class Start:
    """Prepares a member's data directory for one start of etcd.

    Call `is_ready`. If that is False, announce this member, and call `attempt` until it returns.
    """

    def __init__(
        self, config: Config, data: LocalData, network: Network, founding: Founding, logger: Logger
    ) -> None:
        self._config = config
        self._data = data
        self._network = network
        self._founding = founding
        self._logger = logger
        self._urls = list(config.initial_advertise_peer_urls)
        self._flags = Flags(config, network.given, founding)
        self._known: dict[int, Sequence[str]] = {}
        """The peer URLs of the other members that the old data lists, by id."""
        self._learners: set[int] = set()
        self._unusable = ""
        """Why the files must be set aside; empty if there are none."""
        self._can_run = False
        """Whether etcd could run on the unusable files, which it does while it is needed."""
        self._cause = ""
        """Why this member rejoins; empty for a new member."""
        self._may_found = self._is_sole_voter = False
        self._is_left_to_etcd = False
        """Whether etcd gets this empty directory, unless a cluster turns out to exist."""
        self._is_forced = config.force_new_cluster and not data.is_force_spent()

    def is_ready(self, *, repair_only: bool = False) -> bool:
        """Examine the data, and return whether etcd can start on it. Raises BootstrapError.

        With `repair_only`, the first start of a member is left to etcd.
        """
        config, flags, founding = self._config, self._flags, self._founding
        found = self._examine(repair_only)
        is_unused = found.state == "empty" and not self._data.was_damaged()
        is_new = is_unused and config.initial_cluster_state == "new"
        if is_unused and (repair_only or (flags.has_discovery and not founding.replaces_data)):
            answers = self._ask()
            if has_run(answers, self._urls) or (
                is_new and is_left_out(answers, self._flags.own_urls)
            ):
                self._cause = LOST
            elif is_new and self._flags.others and not running(answers):
                self._is_left_to_etcd = True
            else:
                return True
        if found.state != "good":
            self._recall_members()
        # With a truncated log, this member could vote for a candidate that lacks acknowledged
        # writes. If it votes alone, etcd decides.
        if found.state == "good" or (found.state == "doubtful" and self._votes_alone()):
            if not founding.discards(found.cluster_id):
                founding.declined(found.cluster_id, has_quorum=False)
                member = f"{found.member_id:x}"
                self._logger("info", "starting with the existing data", member_id=member)
                return True
            self._unusable = f"the cluster {found.cluster_id:x} is to be discarded"
        elif found.reason:
            self._logger("warn", "the data is damaged", error=found.reason)
            self._unusable = found.reason
        is_wanted = (is_new and not repair_only) or founding.replaces_data
        self._may_found = is_wanted and flags.is_listed and not flags.objection()
        return False

    def _examine(self, repair_only: bool) -> Examined:
        """Examine the data, and compare it with the flags and with what the others know."""
        found = self._data.examine()
        if found.damage:
            self._can_run = not self._founding.discards(found.cluster_id)
            if not self._can_run or (not self._is_forced and majority_runs(self._ask())):
                return Examined("damaged", found.damage)
        elif (
            found.is_alone
            and not self._is_forced
            and self._flags.is_leftover(self._data, found.cluster_id, repair_only=repair_only)
        ):
            path = self._data.set_aside("replaced")
            self._logger("warn", "set the files of another, empty cluster aside", path=path)
            return Examined("empty")
        is_forced = self._is_forced and found.state in ("good", "doubtful")
        if found.is_blank or is_forced:
            answers = self._ask()
            if is_forced and not repair_only and (urls := list(running(answers))):
                raise BootstrapError(
                    "--force-new-cluster would start a second cluster beside the member at "
                    f"{urls[0]}: remove the flag, or stop that member"
                )
            if is_void(answers, found.cluster_id, found.member_id):
                reason = "the log holds no data, and the cluster does not expect this member"
                return Examined("damaged", reason)
        return found

    def _recall_members(self) -> None:
        """Learn the members from the old data, because the flags may be outdated."""
        members = self._data.known_members()
        name, urls = self._config.name, set(self._urls)
        others = [one for one in members if one.name != name and urls.isdisjoint(one.peer_urls)]
        self._known = {member.id: member.peer_urls for member in others}
        self._learners = {member.id for member in others if member.is_learner}
        if members:
            self._is_sole_voter = all(member.is_learner for member in others)
        else:
            is_new = self._config.initial_cluster_state == "new" and not self._config.read_replica
            self._is_sole_voter = (
                is_new and not self._flags.others and not self._flags.foreign_endpoints
            )

    def _votes_alone(self) -> bool:
        return self._is_sole_voter or self._is_forced

    def announcement(self) -> tuple[State, int, str]:
        """Return the state, cluster id and offer for the beacon. Any thread may call this."""
        founding = self._founding
        state = "joining" if not self._may_found else "agreed" if founding.is_agreed else "new"
        return state, founding.cluster_id, founding.offer

    def attempt(self, beacon: Beacon) -> None:
        """Create the log if that is safe now. Raises Blocked, ClientError, BootstrapError."""
        founding, answers = self._founding, self._ask()
        if self._can_run and self._unusable and not majority_runs(answers):
            return self._logger("warn", "starting with damaged data, so that there is a quorum")
        if self._is_left_to_etcd:
            exists = has_run(answers, self._urls) or is_left_out(answers, self._flags.own_urls)
            if not exists and not (self._unlisted_callers(beacon) and self._reaches_endpoint()):
                return None if running(answers) else self._require_no_caller(beacon)
            self._is_left_to_etcd, self._cause = False, LOST
        clusters = {answer.cluster for answer in running(answers).values()}
        is_agreed = self._may_found and founding.is_agreed
        is_founded = is_agreed and clusters == {founding.cluster_id}
        if is_founded and not is_void(answers, founding.cluster_id, founding.member_id):
            return founding.found()
        if clusters or (not is_agreed and self._reaches_endpoint()):
            return self._join(self._view(answers), beacon)
        if self._may_found:
            return self._found(answers, beacon)
        if self._unusable and self._is_sole_voter:
            raise faults.NoOtherCopy(self._unusable)
        self._require_silent_are_down(answers)
        why = f", because {objection}" if (objection := self._flags.objection()) else ""
        raise Blocked(f"no other member runs, and this one may only join{why}. {IF_MOST_ARE_LOST}")

    def _require_silent_are_down(self, answers: Answers) -> None:
        """Raise Blocked if a member accepts connections but does not answer: it may be healthy."""
        for urls in (*self._flags.others.values(), *self._known.values()):
            if answers.keys().isdisjoint(urls) and not self._network.connect_error(urls[0]):
                raise Blocked(
                    f"{urls[0]} is open, but gives no answer: {CHECK_PEER_TLS}; corum doctor"
                )

    def _ask(self) -> Answers:
        """Ask the other members. An address from the old data may now be another cluster's."""
        known = [url for urls in self._known.values() for url in urls]
        answers = self._network.ask(list(dict.fromkeys([*self._flags.other_urls, *known])))
        return {
            url: answer
            for url, answer in answers.items()
            if url in self._flags.other_urls
            or (isinstance(answer, Running) and any(m.id in self._known for m in answer.members))
        }

    # ---- a new cluster

    def _found(self, answers: Answers, beacon: Beacon) -> None:
        founding = self._founding
        waiting = {
            name: answer
            for name, urls in self._flags.others.items()
            for answer in map(answers.get, urls)
            if isinstance(answer, Waiting)
        }
        # A member that is silent may have good data, and then no flag for a restore may matter.
        self._require_no_data(waiting)
        founding.prepare({name: answer.offer for name, answer in waiting.items()})
        if not founding.is_agreed:
            self._require_others(waiting, ("new", "agreed"))
            self._require_no_survivor(beacon)
            founding.agree()
        self._require_others(waiting, ("agreed",))
        founding.found()

    def _require_no_data(self, waiting: Mapping[str, Waiting]) -> None:
        for name, urls in self._flags.others.items():
            if name not in waiting:
                cause = self._network.connect_error(urls[0])
                cause = cause or f"no answer; {CHECK_PEER_TLS}"
                raise Blocked(f"{UNSURE}: {name} may have data ({urls[0]}: {cause})")
        for name, answer in waiting.items():
            if answer.state == "joining":
                raise Blocked(f"{name} belongs to an existing cluster, of which no member runs")

    def _require_others(self, waiting: Mapping[str, Waiting], states: Sequence[State]) -> None:
        for name, answer in waiting.items():
            if answer.cluster != f"{self._founding.cluster_id:x}":
                if answer.offer:
                    raise Blocked(f"{name} is fetching the backup, or has another store or flags")
                raise Blocked(f"{name} has another --initial-cluster or --initial-cluster-token")
            if answer.state not in states:
                raise Blocked(f"{name} has not agreed to a new cluster yet")

    def _require_no_survivor(self, beacon: Beacon) -> None:
        """Raise Blocked if there may be running members that --initial-cluster does not name."""
        foreign = self._flags.foreign_endpoints
        if foreign and (not self._flags.others or len(foreign) > len(self._config.members)):
            raise Blocked(f"{UNSURE}: --endpoints names further members, and none answers")
        for member, urls in self._known.items() if self._unusable else ():
            # Learners cannot keep the old cluster alive.
            if member not in self._learners and set(urls).isdisjoint(self._flags.other_urls):
                raise Blocked(
                    f"{UNSURE}: the old data lists a member at {urls[0]}. "
                    "Name it in --initial-cluster, or move the data directory aside"
                )
        self._require_no_caller(beacon)

    def _unlisted_callers(self, beacon: Beacon) -> list[str]:
        """Return the callers that --initial-cluster does not name."""
        return [
            one for one in beacon.callers if set(one.split(",")).isdisjoint(self._flags.other_urls)
        ]

    def _require_no_caller(self, beacon: Beacon) -> None:
        """Raise Blocked if a member that the flags do not name has called, or might yet call."""
        for caller in self._unlisted_callers(beacon):
            called = f"a member at {caller} has called this one, so a cluster exists"
            if not self._founding.replaces_data:
                raise Blocked(
                    f"{called}. To join it, name one of its client URLs in --endpoints, or its "
                    "members in --initial-cluster. If it has no quorum, run `corum recover`"
                )
            if beacon.still_calls(caller):
                raise Blocked(
                    f"{called}, whose data may be newer than the backup: `corum recover` compares "
                    "them. To restore the backup all the same, stop that member"
                )
        if not beacon.has_listened():
            raise Blocked("listening for members of an earlier cluster")

    # ---- an existing cluster

    def _reaches_endpoint(self) -> bool:
        return any(not self._network.connect_error(one) for one in self._network.given)

    def _view(self, answers: Answers) -> View:
        found = running(answers).values()
        voters = [m for answer in found for m in answer.members if not m.is_learner]
        try:
            view = self._network.view([url for m in voters for url in m.client_urls])
        except NoLogin:
            raise
        except Blocked as error:
            raise Blocked(f"{error}. {self._without_view(answers)}") from None
        if self._founding.discards(view.cluster_id):
            raise Blocked(
                f"the cluster {view.cluster_id:x} has a quorum: "
                "stop all its members, or remove --discard-cluster"
            )
        if any(answer.cluster != view.cluster_id for answer in found):
            raise Blocked("the other members belong to different clusters: run corum doctor")
        is_known = view.at([*self._urls, *self._flags.other_urls]) or any(
            map(view.by_id, self._known)
        )
        if not is_known and not self._reaches_endpoint():
            raise Blocked(
                f"cluster {view.cluster_id:x} answers, but has no peer URL of --initial-cluster: "
                "to join it, give --endpoints"
            )
        return view

    def _without_view(self, answers: Answers) -> str:
        """Return the advice for a cluster that gives no member list to this client."""
        if majority_runs(answers):
            return "Most members run: check this one's --cacert, --cert and --key; corum doctor"
        self._require_silent_are_down(answers)
        clusters = sorted(
            {f"--discard-cluster={one.cluster:x}" for one in running(answers).values()}
        )
        if not (clusters and self._founding.replaces_data):
            return IF_MOST_ARE_LOST
        return (
            f"{IF_MOST_ARE_LOST}: those that still run may be newer than the backup, and it "
            f"compares them. To give up their data, restart all members with {' '.join(clusters)}"
        )

    def _join(self, view: View, beacon: Beacon) -> None:
        """Join under a new id. Even an old id that looks unused may have acknowledged entries."""
        network, data = self._network, self._data
        network.check_version([url for m in view.voters if view.serves(m) for url in m.peer_urls])
        old = old_identity.find(self._config, view)
        if old is not None:
            old_identity.require_stopped(network, view, old, beacon)
        if sum(m.is_learner and m != old for m in view.members) >= self._config.max_learners:
            raise Blocked(NO_PLACE)
        if self._unusable and data.rejoins_too_often():
            raise Blocked(
                f"this member has rejoined {markers.TIMES_MAX} times within an hour: replace its "
                f"disk, or delete the file `{markers.REPAIRS.name}` in its data directory"
            )
        if self._may_found:
            self._founding.declined(view.cluster_id, has_quorum=True)
        self._may_found = False
        if self._unusable:
            self._logger("warn", "set the damaged files aside", path=data.set_aside("damaged"))
            self._unusable, self._cause = "", self._unusable
        if old is not None:
            if old.client_urls:
                self._cause = self._cause or LOST
            network.remove(view, old)
            self._logger("info", "removed the old identity", member_id=f"{old.member_id:x}")
        new_id = MemberId(network.add_learner(view, self._urls).member_id)
        self._logger("info", "joining as a learner", member_id=f"{new_id:x}")
        if self._cause or data.was_damaged():
            data.count_rejoin(self._cause or LOST)
        if self._config.force_new_cluster:
            data.spend_force()
        data.create(FirstList(ClusterId(view.cluster_id), new_id, ()))
