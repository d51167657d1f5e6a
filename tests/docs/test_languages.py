"""The examples of docs/languages.md run on a member for tests, and in a secure cluster."""

import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from support import tools
from support.servers import REPOSITORY

from .reader import DOCS, Reader, sections, shows
from .site import Site

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(600)]
PAGE = (DOCS / "languages.md").read_text()
Build = Callable[[str, Path], str]
"""Takes the source and an empty directory, and returns the command that runs the example."""


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", PAGE, re.S)


def library(path: str) -> Path:
    found = REPOSITORY / ".build" / path
    return found if found.exists() else tools.missing(path)


def go(source: str, folder: Path) -> str:
    if "transport." in source:
        [package] = re.findall(r"import `(\S+/transport)`", PAGE)
        source = source.replace("import (\n", f'import (\n\t"{package}"\n')
    (folder / "main.go").write_text(source)
    build = [tools.need("go"), "build", "-C", REPOSITORY / "tests/go", "-trimpath"]
    subprocess.run([*build, "-o", folder / "example", folder / "main.go"], check=True)
    return str(folder / "example")


def java(source: str, folder: Path) -> str:
    (folder / "Example.java").write_text(source)
    return f"{tools.need('java')} -cp '{library('jetcd')}/*' {folder}/Example.java"


def javascript(source: str, folder: Path) -> str:
    (folder / "example.mjs").write_text(source)
    (folder / "node_modules").symlink_to(library("node-etcd3/node_modules"))
    return f"{tools.need('node')} {folder}/example.mjs"


@pytest.mark.parametrize("build", [go, javascript, pytest.param(java, marks=pytest.mark.long)])
def test_the_example_runs_with_and_without_tls(site: Site, tmp_path: Path, build: Build) -> None:
    plain, *lines_for_tls = blocks(build.__name__)
    secure = re.sub(r".*\bconfig :?= .*\n", lambda line: line[0] + "".join(lines_for_tls), plain)
    [shown] = blocks("text")
    for name in ("plain", "secure"):
        (tmp_path / name).mkdir()

    (site.folder / "m1/with-etcd").write_text(*blocks("sh"))
    output = site.run("m1", f"bash with-etcd {build(plain, tmp_path / 'plain')}")
    assert shows(output, shown.splitlines())

    site.run("m1", "corum init --address 10.0.0.1")
    Reader(site).follow(sections("languages.md")["Connect to a secure cluster"])
    assert shows(site.run("m1", build(secure, tmp_path / "secure")), shown.splitlines())


def test_the_script_for_tests_passes_a_failure_on_and_stops_its_member(site: Site) -> None:
    (site.folder / "m1/with-etcd").write_text(*blocks("sh"))
    site.run("m1", "bash with-etcd sh -c 'etcdctl put a b && exit 7'", statuses=(7,))
    assert site.run("m1", "bash with-etcd etcdctl get a") == ""


def test_the_java_library_of_the_page_is_the_one_that_is_installed() -> None:
    [dependency] = blocks("xml")
    project = Path(__file__).with_name("java").joinpath("pom.xml").read_text()
    assert "".join(dependency.split()) in "".join(project.split())
