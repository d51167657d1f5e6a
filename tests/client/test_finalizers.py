"""Ctrl-C can end a constructor at any line, and Python still finalizes the object."""

import sys

import pytest

from corum.client._async.session import Session as AsyncSession
from corum.client._async.watch import AsyncWatch
from corum.client._sync.session import Session
from corum.client._sync.watch import Watch


@pytest.mark.parametrize("kind", [Watch, AsyncWatch, Session, AsyncSession])
def test_an_unfinished_object_prints_no_traceback(kind, monkeypatch) -> None:
    printed = []
    monkeypatch.setattr(sys, "unraisablehook", lambda found: printed.append(repr(found.exc_value)))
    kind.__new__(kind)
    assert not printed
