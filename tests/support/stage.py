"""The surroundings of one part of a node, for tests of its limits to the nanosecond.

A `Stage` is the part's context and its ports. The test sets the state, moves the clock, answers for
the other members, and reads the log. Compiled classes refuse such stand-ins, so mark these tests
`interpreted`.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import Mock

from corum.common.values import NS_PER_S
from corum.membership.members import Member, Members
from corum.server.core.outbox import Outbox
from corum.server.core.ports import NodeConfig
from corum.server.core.streams import Streams
from corum.telemetry.metrics import Metrics
from support.lone_node import UNIX_NS, HandJobs

CLUSTER, ME = 0xC1, 1
SECOND = NS_PER_S


class Post(NamedTuple):
    member: int
    path: str
    headers: list[tuple[str, str]]
    body: bytes
    timeout_ms: int
    done: Callable[[int, bytes], None]
    verb: str


class Peers:
    """Collects the requests to other members, and knows what the test says about those."""

    def __init__(self) -> None:
        self.posts: list[Post] = []
        self.since: dict[int, int] = {}
        """When each reachable member was connected."""
        self.versions: list[str] | None = []

    def post(self, *arguments: Any, verb: str = "POST") -> None:
        self.posts.append(Post(*arguments, verb))

    def answer(self, *responses: tuple[int, bytes]) -> list[Post]:
        """Give each open request its (status, body), and return the requests."""
        posts, self.posts = self.posts, []
        for post, response in zip(posts, responses, strict=True):
            post.done(*response)
        return posts

    def active_since(self, member: int) -> int:
        return self.since.get(member, 0)

    def versions_of_others(self) -> list[str] | None:
        return self.versions

    def go_versions(self) -> list[str]:
        return []


class Stage:
    """By default the member leads three voters, with the ids 1 to 3, at time 0."""

    def __init__(self, voters: int = 3, learners: Iterable[int] = (), **options: Any) -> None:
        self.config = NodeConfig(**options)
        everybody = {one: one in learners for one in {*range(1, voters + 1), *learners}}
        listed = [
            Member(one, [f"http://{one}"], flag, f"m{one}") for one, flag in everybody.items()
        ]
        self.members = Members(CLUSTER, ME, listed)
        self.state = SimpleNamespace(
            now_ns=0, leader=ME, is_leader=True, leader_since_ns=0, term=2, published=True
        )
        self.set(stopping=False, replaying=False, log_full=False, backend_full=False)
        self.set(is_behind=False, is_silent=False, votes_alone=voters == 1, apply_gap=0)
        self.set(applied_index=10, applied_term=2, committed=10, consistent_index=0)
        self.set(awaits_compaction=False, unapplied_bytes=0)
        self.raft: Any = SimpleNamespace(id=ME)
        self.backend: Any = SimpleNamespace(damage=None)
        self.out, self.streams, self.peers, self.jobs = Outbox(), Streams(), Peers(), HandJobs()
        self.ports, self.rng, self.secrets = self, random.Random(1), random.Random(1)
        self.told = Mock()
        """Gets the calls of all other ports, such as `fatal`."""
        self.fields: dict[str, Any] = {}
        """Those of the latest log line."""
        self._lines: list[str] = []

    def __getattr__(self, name: str) -> Any:
        if name == "metrics":  # few tests need them, and they take long to create
            self.metrics = Metrics()
            return self.metrics
        return getattr(self.told, name)

    def set(self, **facts: Any) -> Stage:
        vars(self.state).update(facts)
        return self

    def tick(self, part: Any, *times_ns: int) -> None:
        for self.state.now_ns in times_ns:
            part.tick(self.state.now_ns)

    def step(self, part: Any, now_ns: int | None = None) -> None:
        """Run the part's task, whether or not it has asked for that."""
        self.state.now_ns = self.state.now_ns if now_ns is None else now_ns
        part.task.is_ready, part.task.due_ns = False, 1 << 61
        part.task.run(self.state.now_ns)

    def said(self) -> list[str]:
        """Return the messages that were logged since the last call."""
        lines, self._lines = self._lines, []
        return lines

    def failures(self) -> list[tuple[int, str]]:
        """Return the calls that were ended since the last call, each with its error's text."""
        failures, self.out.failures = self.out.failures, []
        return [(call, text) for call, _, text in failures]

    def is_replica(self) -> bool:
        return self.config.is_replica and self.members.is_learner

    def logger(self, level: str, message: str, /, **fields: Any) -> None:
        self._lines.append(message)
        self.fields = fields

    def clock_ns(self) -> int:
        return self.state.now_ns

    def unix_time_ns(self) -> int:
        return UNIX_NS + self.state.now_ns


def taken(method: Mock) -> list[tuple[Any, ...]]:
    """Return the positional arguments of the calls of a mock since the last look."""
    calls = [call.args for call in method.call_args_list]
    method.reset_mock()
    return calls
