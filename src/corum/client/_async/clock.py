"""The pauses of the background work for locks and recipes."""

from __future__ import annotations

from corum.client._async.runtime import Background, Notifier, sleep
from corum.common.hints import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from corum.client._async.runtime import Work


class Clock:
    """Real time. A test gives a session a subclass with virtual time."""

    def start(self, work: Work) -> Background:
        return Background(work)

    def notifier(self) -> Notifier:
        """Return a notifier whose timeouts follow this clock."""
        return Notifier()

    async def sleep(self, seconds: float) -> None:
        await sleep(seconds)

    def repeat(
        self, step: Callable[[], Awaitable[bool]], changed: Notifier, every_s: float
    ) -> Background:
        """Run `step` in the background until it returns False. A notification ends a pause."""

        async def run() -> None:
            seen = changed.version
            while await step():
                try:
                    await changed.wait(seen, every_s)
                except TimeoutError:
                    pass
                seen = changed.version

        return self.start(run)
