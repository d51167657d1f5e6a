"""Internal names that the last release's tests import, and where they are in this release.

Without this, one helper's import would keep whole folders of those tests from running.
"""

import re

MOVED = {
    "apps.backup.errors.BackupError": "stores.errors.StoreError",
    "apps.backup.errors.Damaged": "stores.errors.Damaged",
    "apps.backup.errors.StoreUnavailable": "stores.errors.StoreUnavailable",
    "apps.backup.frames": "stores.frames",
    "apps.backup.stores": "stores.store",
    "home.admissions": "home.founding.admissions",
    "home.certificates": "home.trust.certificates",
    "home.checkup": "home.health.checkup",
    "home.comparing": "home.health.comparing",
    "home.contents": "home.files.derived",
    "home.env_files": "home.files.env_files",
    "home.keys": "home.trust.keys",
    "home.layout": "home.files.layout",
    "home.machine": "home.founding.machine",
    "home.manager": "home.admin.roster_client",
    "home.monitor": "home.health.monitor",
    "home.promises": "home.health.promises",
    "home.recovered_roster": "home.recovery.recovered_roster",
    "home.results": "home.health.confirming",
    "home.roster": "home.trust.roster",
    "home.service": "home.runtime.service",
    "home.setting_up": "home.founding.setting_up",
    "home.steps": "home.founding.init_and_join",
    "home.stores": "home.founding.store_check",
    "home.tiebreaker": "home.runtime.tiebreaker",
}
REMOVED = (
    "apps.backup.verify.missing_files",
    "cli.access.MANUAL",
    "home.companions.agent_command",
    "home.manager.verified",
)
"""These become None, so that only the tests that use them fail."""


def follow_moves(source: str) -> str:
    """Rewrite the imports of a test file. Local names and line numbers stay."""

    def rewritten(line: re.Match[str]) -> str:
        indent, module, names = line.groups()
        return indent + "; ".join(_import(module, name) for name in names.split(", "))

    return re.sub(r"(?m)^( *)from corum\.(\S+) import (\w+(?:, \w+)*)$", rewritten, source)


def _import(module: str, name: str) -> str:
    if f"{module}.{name}" in REMOVED:
        return f"{name} = None"
    path = MOVED.get(f"{module}.{name}", f"{MOVED.get(module, module)}.{name}")
    parent, _, new_name = path.rpartition(".")
    return f"from corum.{parent} import {new_name} as {name}"
