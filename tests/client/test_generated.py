"""The synchronous client is what tools/unasync.py makes of the asynchronous one."""

import subprocess
import sys
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]


@pytest.mark.slow
def test_generated_sync_code_is_up_to_date() -> None:
    tool = REPOSITORY / "tools" / "unasync.py"
    ran = subprocess.run(
        [sys.executable, str(tool), "--check"], capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stdout
