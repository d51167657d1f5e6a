"""A pytest plugin that counts skipped tests by reason, and can fail on unexpected ones."""

from collections import Counter

import pytest

EXPECTED = ("--long", "with CORUM_INTERPRETED=1", "does not apply: ")
"""Reasons that no installed tool would remove."""
LONG_MARKS = frozenset(("long", "longer"))
"""The release check selects its tests by these."""


class Skips:
    def __init__(self, *, is_strict: bool) -> None:
        self._is_strict = is_strict
        self._counts: Counter[tuple[str, str]] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if report.skipped and isinstance(report.longrepr, tuple):
            reason = report.longrepr[2].removeprefix("Skipped: ")
            if "--long" in reason and LONG_MARKS.isdisjoint(getattr(report, "keywords", ())):
                reason = "lacks the mark `long`, so the release check leaves it out too"
            self._counts[reason, report.fspath] += 1

    pytest_collectreport = pytest_runtest_logreport

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if any(self._is_failure(reason) for reason, _ in self._counts):
            # After TESTS_FAILED, `make release-check` would repeat only the failed tests.
            session.exitstatus = pytest.ExitCode.USAGE_ERROR

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        by_reason: Counter[str] = Counter()
        for (reason, file), count in sorted(self._counts.items()):
            if self._is_failure(reason):
                terminalreporter.write_line(f"MUST NOT SKIP {count} in {file}: {reason}")
            else:
                by_reason["long tests (make compat)" if "--long" in reason else reason] += count
        for reason, count in by_reason.most_common():
            terminalreporter.write_line(f"skipped {count}: {reason}")

    def _is_failure(self, reason: str) -> bool:
        return self._is_strict and not any(words in reason for words in EXPECTED)
