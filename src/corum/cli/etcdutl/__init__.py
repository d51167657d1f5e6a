"""etcdutl: commands that work on the files of a stopped member.

Reading order: `commands` (the table of everything), `snapshot` (status, restore as commands),
`restore` (what a restore does), `upkeep` (defrag, hashkv, version), `stopped` (reads a data
directory), `rewriting` (edits its backend), `backup`, `migrate`, `check`, `export`, `output`
(formats).
"""

from __future__ import annotations

import sys


def main() -> int:
    """Run the process's command line and return the exit status."""
    from corum.cli import command
    from corum.cli.etcdutl.commands import PROGRAM

    return command.run(PROGRAM, sys.argv[1:])
