"""Runs a function in a forked child, to test objects of the parent there."""

import os
import pickle
import signal
import time
import traceback
import warnings
from collections.abc import Callable
from typing import Any

import pytest

from support.systems import IS_WINDOWS

CHILD_S = 30.0


def in_child(work: Callable[[], Any]) -> Any:
    """The result of `work` in a forked child. Raises the child's exception, or an error if it
    hangs."""
    if IS_WINDOWS:
        pytest.skip("does not apply: Windows does not fork")
    read, write = os.pipe()
    with warnings.catch_warnings():
        warnings.simplefilter(
            "ignore", DeprecationWarning
        )  # forking with threads is what is tested
        pid = os.fork()
    if pid == 0:
        try:
            outcome = pickle.dumps((True, work()))
        except BaseException:
            outcome = pickle.dumps((False, traceback.format_exc()))
        os.write(write, outcome)
        os._exit(0)
    os.close(write)
    end = time.monotonic() + CHILD_S
    while not os.waitpid(pid, os.WNOHANG)[0]:
        if time.monotonic() > end:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
            raise AssertionError("the child hangs")
        time.sleep(0.005)
    with os.fdopen(read, "rb") as answer:
        is_done, found = pickle.load(answer)
    assert is_done, found
    return found
