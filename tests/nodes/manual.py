"""Takes the examples from the operating pages, with the nodes' own images as the registry."""

import re

from corum.common.versions import CORUM_VERSION
from support.servers import REPOSITORY


def block(page: str, words: str) -> str:
    """Return the only code block that has these words."""
    text = (REPOSITORY / "docs/operating" / page).read_text()
    [found] = (code for code in re.findall(r"```\w+\n(.*?)```", text, re.S) if words in code)
    return re.sub(r"\bVERSION\b", CORUM_VERSION, found).replace("REGISTRY", "localhost")


def commands(page: str, words: str) -> list[str]:
    return re.findall(r"^\w*\$ (.*)", block(page, words), re.M)
