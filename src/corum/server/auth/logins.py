"""Runs bcrypt in its own workers, shares them fairly, and slows down password guessing.

A check takes 50 ms of a processor. The first of each user and address goes before the second of
any, so that a guesser holds up nobody else. Right passwords are answered at once; wrong ones ever
later, the more there were lately of the same user from the same address, or from the address.
Bounds: `CHECKS_MAX` checks and late answers, `SUSPECT_MAX` of an address that guesses,
`REMEMBERED_MAX` failures, `LINES_MAX` lines in the log every `LINES_NS`.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from corum import errors
from corum.server.ports import Jobs
from corum.server.state import TurnClock
from corum.telemetry.logger import Logger
from corum.values import NS_PER_MS, NS_PER_S, value

if TYPE_CHECKING:
    from corum._transport import Peer

WORKERS: Final = 2
CHECKS_MAX: Final = 256
SUSPECT_MAX: Final = 32
REMEMBERED_MAX: Final = 10_000
FREE_OF_USER: Final = 3
FREE_OF_ADDRESS: Final = 20
"""Failures that are not delayed."""
DELAY_NS: Final = 100 * NS_PER_MS
DELAY_MAX_NS: Final = 5 * NS_PER_S
FORGET_NS: Final = 300 * NS_PER_S
LINES_MAX: Final = 10
LINES_NS: Final = 10 * NS_PER_S
NAME_CHARACTERS: Final = 100
"""Characters of a user's name that are logged."""

Done: TypeAlias = Callable[[Any], None]


@value
class LoginAttempt:
    """A client that logs in: the name that it gives, and its IP address."""

    user: str = ""
    address: str = ""


class Logins:
    """See the module's docstring. Owned by the loop."""

    def __init__(self, clock: TurnClock, jobs: Jobs, logger: Logger) -> None:
        self._clock = clock
        self._jobs = jobs
        self._logger = logger
        self._queue: list[tuple[int, int, int, Callable[[], object], LoginAttempt, Done]] = []
        """(jobs of this client before it, of this address, number, ...)."""
        self._number = 0
        self._running = 0
        self._open: dict[LoginAttempt, int] = {}
        """Jobs and late answers, of clients and (without a user) of addresses."""
        self._failures: dict[LoginAttempt, tuple[int, int]] = {}
        """(how many, when the last one was), likewise."""
        self._late: list[tuple[int, int, LoginAttempt, Done, object]] = []
        self._lines_since_ns = 0
        self._lines = self._suppressed = 0
        self.failed_total = 0

    def start(self, who: LoginAttempt, run: Callable[[], object], done: Done) -> None:
        """`done(run())`; an empty result is a wrong password. Raises TOO_MANY_REQUESTS."""
        everybody = LoginAttempt("", who.address)
        mine, all_here = self._open.get(who, 0), self._open.get(everybody, 0)
        is_suspect = self._failed(everybody) > FREE_OF_ADDRESS
        if self._open.get(ANYBODY, 0) >= CHECKS_MAX or (is_suspect and all_here >= SUSPECT_MAX):
            raise errors.TOO_MANY_REQUESTS()
        self._number += 1
        for one in {who, everybody, ANYBODY}:
            self._open[one] = self._open.get(one, 0) + 1
        heappush(self._queue, (mine, all_here, self._number, run, who, done))
        self._next()

    def _next(self) -> None:
        while self._queue and self._running < WORKERS:
            *_, run, who, done = heappop(self._queue)
            self._running += 1
            self._jobs.start_login(run, self._ended(who, done))

    def _ended(self, who: LoginAttempt, done: Done) -> Done:
        def ended(result: object) -> None:
            self._running -= 1
            self._next()
            if result:
                self._failures.pop(who, None)
                self._answer(who, done, result)
                return
            delay_ns = self._fail(who)
            if delay_ns:
                self._number += 1
                due_ns = self._clock.now_ns + delay_ns
                heappush(self._late, (due_ns, self._number, who, done, result))
            else:
                self._answer(who, done, result)

        return ended

    def _answer(self, who: LoginAttempt, done: Done, result: object) -> None:
        for one in {who, LoginAttempt("", who.address), ANYBODY}:
            left = self._open[one] - 1
            if left:
                self._open[one] = left
            else:
                del self._open[one]
        done(result)

    def tick(self, now_ns: int) -> None:
        """Answer those whose time has come."""
        while self._late and self._late[0][0] <= now_ns:
            _, _, who, done, result = heappop(self._late)
            self._answer(who, done, result)
        if self._suppressed and now_ns >= self._lines_since_ns + LINES_NS:
            self._logger("warn", "more failed logins than are logged", count=self._suppressed)
            self._suppressed = 0

    # ---- failures

    def _failed(self, who: LoginAttempt) -> int:
        """How often lately."""
        count, last_ns = self._failures.get(who, (0, 0))
        return count if self._clock.now_ns - last_ns < FORGET_NS else 0

    def _fail(self, who: LoginAttempt) -> int:
        """Note a failure; for how long its answer waits."""
        now_ns, failures = self._clock.now_ns, self._failures
        self.failed_total += 1
        excess = 0
        for one, free in ((who, FREE_OF_USER), (LoginAttempt("", who.address), FREE_OF_ADDRESS)):
            count = self._failed(one) + 1
            failures.pop(one, None)  # reinsert it, so that the latest failure is forgotten last
            failures[one] = (count, now_ns)
            excess = max(excess, count - free)
        while len(failures) > REMEMBERED_MAX:
            del failures[next(iter(failures))]
        self._log(who)
        return min(DELAY_NS << min(excess - 1, 8), DELAY_MAX_NS) if excess > 0 else 0

    def _log(self, who: LoginAttempt) -> None:
        now_ns = self._clock.now_ns
        if now_ns >= self._lines_since_ns + LINES_NS:
            self._lines_since_ns, self._lines = now_ns, 0
        if self._lines >= LINES_MAX:
            self._suppressed += 1
            return
        self._lines += 1
        name = who.user[:NAME_CHARACTERS]
        self._logger("warn", "invalid authentication was requested", user=name, address=who.address)


ANYBODY: Final = LoginAttempt("", "*")


def address_of(peer: Peer | None) -> str:
    """Return the IP address of a connection's other end, or "" if unknown."""
    return "" if peer is None else peer.address.rpartition(":")[0].strip("[]")
