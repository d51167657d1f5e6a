"""The one judgement of whether a member is silent, for calls, watches and renewals alike.

A late answer proves nothing, because a large read takes its time. So a member that sends nothing
while it is needed gets gRPC's health check. It is silent if it fails that check, still sends
nothing, and another member passes it. The session then moves everything to that member.

A large answer can delay the check, too, and would do so again at the next member. So each move
doubles the time for checks, until none has been slow for a while.

The check is an ordinary call: etcd closes a connection that sends HTTP/2 pings this often.
"""

from __future__ import annotations

from _weakref import ref
from time import monotonic

from corum.client._async.runtime import Background, Mailbox
from corum.client.errors import ClientError
from corum.common.hints import TYPE_CHECKING

if TYPE_CHECKING:
    from typing import Protocol

    from corum.client._async.runtime import Stream
    from corum.client.options import Options

    class Session(Protocol):
        options: Options
        is_closed: bool

        def streams(self) -> list[Stream]: ...
        def others(self, index: int) -> list[int]: ...
        async def answers(self, index: int, timeout_s: float) -> bool: ...
        def move(self, silent: int, other: int) -> None: ...


ROUND_S = 0.5  # a member that owes an answer is checked after a round without any
QUIET_S = 2.0  # a member that only has open streams is checked after this time
ANSWER_S = 1.5  # the time for a check, or a third of the client's timeout if that is less
DOUBLINGS_MAX = 8
CALM_S = 10.0  # without a slow check, the doublings end after this time
IDLE_ROUNDS_MAX = 20  # then the background job ends, until the next call


class Health:
    """Checks the endpoints of one session, which are known by their index.

    Callers take no lock, because they may be signal handlers: each change is one atomic operation.
    """

    def __init__(self, session: Session) -> None:
        self._session = ref(session)
        self.calls: dict[object, int] = {}
        """The endpoint of each unanswered call.

        A verdict removes the member's calls, so a write that keeps waiting causes no more checks.
        """
        self.heard: set[int] = set()
        """The endpoints that have answered a call since the last look."""
        self.doubted: set[int] = set()
        """The endpoints at which a call, a renewal or a watch has failed or is overdue."""
        self._heard_s: dict[int, float] = {}
        self._doublings = 0
        self._calm_at_s = 0.0
        self._running: dict[None, object] = {}
        self._job: tuple[Background, Mailbox[None]] | None = None

    def start(self) -> None:
        """Call this after a call or a stream has been registered."""
        if self._running or not self._claim():
            return
        stop: Mailbox[None] = Mailbox()
        try:
            self._job = Background(lambda: self._run(stop)), stop
        except RuntimeError:  # no thread can start while the interpreter exits
            self._running.clear()

    async def aclose(self) -> None:
        """End the job. Close the session's connections first, which ends a check."""
        if self._job is not None:
            job, stop = self._job
            try:
                stop.put(None)
                await job.aclose()
            except RuntimeError:  # the client's event loop has ended
                return

    def _claim(self) -> bool:
        token = object()
        return self._running.setdefault(None, token) is token

    async def _run(self, stop: Mailbox[None]) -> None:
        while True:
            idle_rounds = 0
            try:
                while idle_rounds < IDLE_ROUNDS_MAX:
                    try:
                        return await stop.get(ROUND_S)
                    except TimeoutError:
                        pass
                    idle_rounds = 0 if await self._round() else idle_rounds + 1
            except ClientError:  # the client was closed
                return None
            finally:
                self._running.clear()
            if not (self._in_use() and self._claim()):  # `start` may have just relied on this job
                return None

    def _in_use(self) -> dict[int, float]:
        """Return for how long each endpoint that is needed may send nothing."""
        session = self._session()
        if session is None or session.is_closed:
            return {}
        quiet_s = QUIET_S if session.options.keepalive_s else float("inf")
        limits_s = {stream.index: quiet_s for stream in session.streams()}
        return limits_s | dict.fromkeys(self.calls.copy().values(), ROUND_S)

    async def _round(self) -> bool:
        """Judge the endpoints that are due. Returns whether any is in use."""
        session, in_use = self._session(), self._in_use()
        if session is None:
            return False
        doubted, self.doubted = self.doubted, set()
        for index, limit_s in in_use.items():
            if self._has_sent(session, index):
                self._heard_s[index] = monotonic()
            elif index in doubted or monotonic() - self._heard_s.get(index, 0) >= limit_s:
                await self._judge(session, index)
                self._heard_s[index] = monotonic()
        return bool(in_use)

    def _has_sent(self, session: Session, index: int) -> bool:
        """Whether anything has come from the endpoint since this was last asked."""
        has_sent = index in self.heard
        self.heard.discard(index)
        for stream in session.streams():
            if stream.index == index and stream.has_news:
                has_sent, stream.has_news = True, False
        return has_sent

    async def _judge(self, session: Session, index: int) -> None:
        answer_s = min(ANSWER_S, max((session.options.timeout_s or float("inf")) / 3, ROUND_S))
        began_s = monotonic()
        if began_s > self._calm_at_s:
            self._doublings = 0
        has_passed = await session.answers(index, answer_s * 2**self._doublings)
        if was_slow := monotonic() - began_s >= answer_s / 2:
            self._calm_at_s = monotonic() + CALM_S
        if has_passed:
            return
        for other in session.others(index):
            if await session.answers(other, answer_s):
                if not self._has_sent(session, index):
                    for call, at in self.calls.copy().items():
                        if at == index:
                            self.calls.pop(call, None)
                    self._doublings = min(self._doublings + was_slow, DOUBLINGS_MAX)
                    session.move(index, other)
                return
