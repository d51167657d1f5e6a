"""The manual in the Debian package."""

import re
import runpy
from pathlib import Path

import pytest

from corum.common.installation import PACKAGE_MANUAL as MANUAL

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
def test_the_package_has_each_page_that_the_code_names(
    tmp_path: Path, patch_io: pytest.MonkeyPatch
) -> None:
    patch_io.syspath_prepend(ROOT / "tools")
    runpy.run_path(str(ROOT / "tools/debian_package.py"))["_add_files"](tmp_path)
    code = "".join(file.read_text() for file in (ROOT / "src/corum").rglob("*.py"))
    pages = set(re.findall(r"docs/[\w/-]+\.md", code))
    assert pages
    assert {one for one in pages if (tmp_path / MANUAL.relative_to("/") / one).is_file()} == pages
