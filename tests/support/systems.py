"""Marks for tests of what some systems lack."""

import sys

import pytest

from corum.common import system

IS_WINDOWS = sys.platform == "win32"
needs_posix = pytest.mark.skipif(IS_WINDOWS, reason="does not apply: needs Linux or macOS")
needs_linux = pytest.mark.skipif(not system.is_linux, reason="does not apply: needs Linux")
