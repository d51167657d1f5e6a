"""Fork safety: a child inherits objects, but cannot use its parent's threads or connections.

Objects passed to `register` reset themselves in the child before anything else runs. Every `Lock`
is released there, so the child never waits for a thread that exists only in the parent.
"""

from __future__ import annotations

import _thread
import os
from _thread import LockType
from _weakref import ref  # `weakref` costs every command a millisecond

from corum.common.hints import TYPE_CHECKING, Protocol


class Forkable(Protocol):
    """An object that holds threads or connections."""

    def forked(self) -> None:
        """Reset the object in a newly forked child. Must not block or raise."""
        ...


class Lock:
    """A lock that is released in a forked child.

    The underlying lock is created on first use, because a worker may apply gevent's patches after
    the fork. A native lock would then block all greenlets.
    """

    __slots__ = ("__weakref__", "_made")

    def __init__(self) -> None:
        self._made: dict[None, LockType] = {}
        register(self)

    def forked(self) -> None:
        self._made = {}

    def _lock(self) -> LockType:
        # `setdefault` ensures that racing threads get the same lock.
        return self._made.get(None) or self._made.setdefault(None, _thread.allocate_lock())

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        return self._lock().acquire(blocking, timeout)

    def locked(self) -> bool:
        return self._lock().locked()

    def release(self) -> None:
        made = self._made.get(None)
        # In a child that was forked inside the `with` block, the lock is already released.
        if made is not None and made.locked():
            made.release()

    if TYPE_CHECKING:

        def __enter__(self) -> object: ...
        def __exit__(self, *_: object) -> None: ...

    else:
        # Use the native lock's methods: Ctrl-C inside a Python wrapper could leave it locked.
        __enter__ = property(lambda self: self._lock().__enter__)
        __exit__ = property(lambda self: self._lock().__exit__)


_registered: dict[int, ref[Forkable]] = {}


def register(one: Forkable) -> None:
    """Call `one.forked()` in every child forked from now on, as long as the object lives."""
    key = id(one)
    _registered[key] = ref(one, lambda _: _registered.pop(key, None))


def _forked() -> None:
    for known in list(_registered.values()):
        one = known()
        if one is not None:
            one.forked()


os.register_at_fork(after_in_child=_forked)
