"""Names the quick tests that should have the marker `slow`. It fails none: machines can be busy."""

import pytest

NOT_QUICK = ("slow", "process", "compat", "acceptance", "long")
REPORTED_S = 1.0
"""Four times the limit of a quick test."""
NAMES_MAX = 10


class SlowTests:
    def __init__(self) -> None:
        self._seconds: dict[str, float] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        is_quick = not any(marker in report.keywords for marker in NOT_QUICK)
        if report.when == "call" and is_quick and report.duration > REPORTED_S:
            self._seconds[report.nodeid] = report.duration

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._seconds:
            terminalreporter.section(f"{len(self._seconds)} tests may need the marker `slow`")
        for name in sorted(self._seconds, key=self._seconds.get, reverse=True)[:NAMES_MAX]:
            terminalreporter.line(f"{self._seconds[name]:5.1f} s  {name}")
