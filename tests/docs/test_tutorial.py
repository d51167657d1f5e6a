"""The tutorial as printed, with its own ports, in a network namespace."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from support import tools
from support.scripts import printed

pytestmark = [pytest.mark.process, pytest.mark.slow]
PAGE = (Path(__file__).resolve().parents[2] / "docs" / "tutorial.md").read_text()
TIMEOUT_S = 200


@pytest.mark.timeout(TIMEOUT_S + 10)
def test_the_tutorial_prints_what_its_comments_say(tmp_path: Path) -> None:
    """Each block prints its comments, in their order, among the lines that vary."""
    isolate = [tools.need("unshare"), "--map-root-user", "--net", "sh", "-c"]
    isolate += [f'{tools.need("ip")} link set lo up && exec "$@"', "-"]
    if subprocess.run([*isolate, "true"], check=False).returncode:
        tools.missing("network namespaces")
    blocks = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
    prelude = os.environ.get("CORUM_TEST_PRELUDE", "")  # from tools/wine.py
    script = f"set -eu\n{prelude}\n" + "echo NEXT BLOCK\n".join(blocks)
    outputs = printed(script, tmp_path, isolate, TIMEOUT_S).split("NEXT BLOCK\n")
    for block, output in zip(blocks, outputs, strict=True):
        lines = iter(output.splitlines())
        for said in re.findall(r"^# (.*)$", block, re.M):
            assert said in lines, output
