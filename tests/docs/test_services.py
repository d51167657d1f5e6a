"""The pages on DNS and metadata: their shell examples print what the comments below them say."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import corum
from support.servers import free_port, plain_environment

pytestmark = [pytest.mark.process, pytest.mark.slow]
DOCS = Path(__file__).resolve().parents[2] / "docs"
PORT = re.compile(r"(?<=127\.0\.0\.1:)\d+|(?<=-p )\d+")
USUAL = {
    "dns": {"--listen": "1053"},
    "metadata": {"--listen": "8080", "--manage": "9611"},
}
"""Ports that the commands of the page take without being told."""


@pytest.mark.parametrize(("page", "tool"), [("dns", "dig"), ("metadata", "curl")])
def test_the_examples_on_the_page_run(page: str, tool: str, tmp_path: Path) -> None:
    if not (shutil.which(tool) and shutil.which("curl")):
        pytest.skip(f"no {tool} or curl")
    blocks = "\n".join(re.findall(r"```sh\n(.*?)```", (DOCS / f"{page}.md").read_text(), re.DOTALL))
    ports: dict[str, str] = {}
    options = " ".join(f"{name} 127.0.0.1:{port}" for name, port in USUAL[page].items())
    script = re.sub(rf"^(corum {page}) ?(.*) &$", rf"\1 {options} \2 &\nready", blocks, flags=re.M)
    script = PORT.sub(lambda match: ports.setdefault(match[0], str(free_port())), script)
    health = ports["8053" if page == "dns" else "9611"]
    ready = f"until curl -sf http://127.0.0.1:{health}/health > /dev/null; do :; done"
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    with corum.Member() as member:
        shell = subprocess.Popen(
            [
                "bash",
                "-c",
                f"set -eu\ntrap 'kill $(jobs -p)' EXIT\nready() {{ {ready}; }}\n{script}",
            ],
            env=plain_environment({"PATH": path, "ETCDCTL_ENDPOINTS": member.endpoint}),
            stdout=subprocess.PIPE,
            cwd=tmp_path,
            text=True,
            start_new_session=True,
        )
        try:
            printed, _ = shell.communicate(timeout=100)
        finally:
            if shell.poll() is None:
                os.killpg(shell.pid, signal.SIGKILL)
                shell.wait()
    assert shell.returncode == 0
    said = "".join(line[2:] for line in blocks.splitlines(keepends=True) if line.startswith("# "))
    assert "".join(printed.split()) == "".join(said.split())  # values end without a new line
