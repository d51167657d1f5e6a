"""Print the requirements of running, and those of the named dependency groups, one a line."""

import sys
import tomllib
from pathlib import Path

settings = tomllib.loads((Path(__file__).parent.parent / "pyproject.toml").read_text())
found = settings["build-system"]["requires"] + settings["project"]["dependencies"]
for group in sys.argv[1:]:
    found += settings["dependency-groups"][group]
print("\n".join(found))
