"""Defines findings, and builds the shell commands that they recommend."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final, Literal

from corum.common.values import JsonObject, value

if TYPE_CHECKING:
    from corum.apps.doctor.facts import Answer

CERTIFICATE_WARNING_DAYS: Final = 30
CERTIFICATE_CRITICAL_DAYS: Final = 7

Severity = Literal["note", "warning", "critical"]
ClusterTopic = Literal[
    "alarm", "backup", "certificate", "clocks", "comparison", "damage", "descriptors", "difference",
    "disk", "elections", "flags", "history", "isolation", "lag", "login", "members", "metrics",
    "network", "quorum", "quota", "reachability", "recovery", "repair", "scrub", "space", "split",
    "timeout", "versions", "witness",
]  # fmt: skip
HomeTopic = Literal["authentication", "promises", "settings", "users"]
MoveTopic = Literal[
    "TLS", "chart", "data", "hashes", "owners", "probe", "rehearsal", "unchecked", "version",
    "volume",
]  # fmt: skip
Topic = Literal[ClusterTopic, HomeTopic, MoveTopic]
"""Scripts read topics in doctor's JSON, so none may be renamed."""


@value
class Finding:
    severity: Severity
    topic: Topic
    member: str
    """Empty when it concerns the whole cluster."""
    fact: str
    meaning: str
    next_steps: tuple[str, ...]
    """Shell lines: commands to run, and comments that describe steps on the members' machines."""
    endpoint: str = ""
    """The address at which the member was asked, if the fact depends on it."""

    @property
    def subject(self) -> str:
        return " at ".join(part for part in (self.member, self.endpoint) if part)

    @property
    def summary(self) -> str:
        return f"{self.subject} {self.fact}".lstrip()

    def as_json(self) -> JsonObject:
        return {
            "severity": self.severity,
            "topic": self.topic,
            "member": self.subject,
            "fact": self.fact,
            "meaning": self.meaning,
            "next_steps": list(self.next_steps),
        }


@value
class Shell:
    """The shell in which doctor runs."""

    options: Mapping[str, str]
    """The connection options that were given as flags. Suggested commands must repeat them."""
    variables: Collection[str]
    """Names of its environment variables. etcdctl refuses a flag whose variable is set."""

    def etcdctl(self, members: Sequence[Answer], words: str, *, is_slow: bool = False) -> str:
        """Return a command line that runs `etcdctl WORDS` on these members."""
        options = {"endpoints": ",".join(answer.endpoint for answer in members), **self.options}
        if is_slow:
            options["command-timeout"] = "10m"
        assignments: list[str] = []
        flags: list[str] = []
        for name, text in options.items():
            variable = f"ETCDCTL_{name.upper().replace('-', '_')}"
            if variable in self.variables:
                assignments.append(f"{variable}={shlex.quote(text)}")
            else:
                flags.append(f"--{name}={shlex.quote(text)}")
        return " ".join([*assignments, "etcdctl", *flags, words])
