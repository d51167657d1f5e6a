"""The build backend for pip: maturin's, which first compiles the busiest modules."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import maturin
from maturin import (
    build_editable,
    build_sdist,
    get_requires_for_build_editable,
    get_requires_for_build_sdist,
    prepare_metadata_for_build_wheel,
)

from record_commit import record_commit
from requirements import requirements

__all__ = [
    "build_editable",
    "build_sdist",
    "build_wheel",
    "get_requires_for_build_editable",
    "get_requires_for_build_sdist",
    "get_requires_for_build_wheel",
    "prepare_metadata_for_build_wheel",
]

os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"
record_commit()


def get_requires_for_build_wheel(config_settings: dict[str, Any] | None = None) -> list[str]:
    """Add mypyc, and corum's dependencies, whose types it reads."""
    return [*maturin.get_requires_for_build_wheel(config_settings), *requirements(["native"])]


def build_wheel(
    wheel_directory: str,
    config_settings: dict[str, Any] | None = None,
    metadata_directory: str | None = None,
) -> str:
    script = Path(__file__).with_name("compile_modules.py")
    subprocess.run([sys.executable, script, "--optional"], check=False)
    return maturin.build_wheel(wheel_directory, config_settings, metadata_directory)
