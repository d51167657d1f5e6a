"""Parses the times that people type, and formats the times of a store."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone
from itertools import product
from typing import Final

from corum.common.gotext import parse_duration

ROUNDING_NS: Final = 1_000_000  # of `format_time`
_UNITS: Final = {
    "s(ec(ond)?s?)?": (1, "s"),
    "m(in(ute)?s?)?": (1, "m"),
    "h((ou)?rs?)?": (1, "h"),
    "d(ays?)?": (24, "h"),
    "w(eeks?)?": (168, "h"),
}
_CLOCK: Final = re.compile(r"\b(\d\d?):(\d\d)(?::(\d\d))?(?: ?([AP]M))?(?: ?([A-Z]+|[+-][\d:]+))?")
_WEEKDAY: Final = re.compile(r"^(MON|TUE|WED|THU|FRI|SAT|SUN)[A-Z]*")
_DATES: Final = ("%Y-%m-%d", "%b %d %Y", "%d %b %Y", "%B %d %Y", "%d %B %Y")


def parse_period(text: str) -> int:
    """Parse a Go duration, "7d" or "1 hour 30 minutes" into nanoseconds. Raises ValueError."""

    def in_go_units(found: re.Match[str]) -> str:
        for names, (factor, unit) in _UNITS.items():
            if re.fullmatch(names, found[2]):
                return f"{factor * float(found[1]):f}{unit}"
        return found[0]

    text = re.sub(r"\ban? ", "1 ", text.lower())
    text = re.sub(r"\s|,|\band\b", "", text)
    return parse_duration(re.sub(r"([\d.]+)([a-z]+)", in_go_units, text))


def parse_time(text: str) -> int:
    """Parse a time into nanoseconds since 1970. A time without a zone is local.

    Raises ValueError, OverflowError.
    """
    text = " ".join(text.upper().split())
    if text == "NOW":
        return time.time_ns()
    if text.endswith(" AGO") or re.fullmatch(r"(\d+[SMHDW])+", text):  # as in --since 10m
        return time.time_ns() - parse_period(text.removesuffix(" AGO"))
    if re.fullmatch(r"@\d+(\.\d+)?|\d{10}(\.\d+)?", text):  # date +%s
        return round(float(text.removeprefix("@")) * 1_000_000) * 1000
    try:
        found = datetime.fromisoformat(text.replace(" UTC", "Z"))
    except ValueError:
        found = _parse_words(text)
    return round(found.timestamp() * 1_000_000) * 1000


def is_relative(text: str) -> bool:
    """Whether a valid time means another moment on another day, because it names no year."""
    text = text.upper().strip()
    return bool(text) and (
        text.endswith("AGO") or not re.search(r"(?<![\d+-])\d{4,}(?![\dSMHDW])", text)
    )


def _parse_words(text: str) -> datetime:
    """Parse a time of day, with a date as `date` prints it, with "yesterday", or alone."""
    clock = _CLOCK.search(text)
    if clock is None:
        raise ValueError("it has no time of day")
    hour, minute, second = (int(number or 0) for number in clock.groups()[:3])
    if clock[4]:
        hour = hour % 12 + 12 * (clock[4] == "PM")
    zone = _zone(clock[5]) if clock[5] else None
    words = _WEEKDAY.sub("", text.replace(clock[0], " ")).replace(",", " ").split()
    day = _day(" ".join(word for word in words if word != "AT"), datetime.now(zone).date())
    return datetime(day.year, day.month, day.day, hour, minute, second, tzinfo=zone)


def _day(text: str, today: date) -> date:
    if text in ("", "TODAY", "YESTERDAY"):
        return today - timedelta(days=text == "YESTERDAY")
    for words, form in product((text, f"{text} {today.year}"), _DATES):  # logs omit the year
        with suppress(ValueError):
            return date(*time.strptime(words, form)[:3])
    raise ValueError(f"unknown date {text!r}")


def _zone(name: str) -> timezone:
    """Abbreviations such as CST are ambiguous, so only those of this machine's zone are known."""
    local = {time.tzname[1]: time.altzone, time.tzname[0]: time.timezone}
    if name in ("UTC", "GMT", "Z"):
        return UTC
    if name[0] in "+-":
        return timezone(
            datetime.fromisoformat(f"2000-01-01T00:00{name}").utcoffset() or timedelta()
        )
    if name in local:
        return timezone(timedelta(seconds=-local[name]))
    raise ValueError(f"{name} is not this machine's time zone: write an offset such as +0100")


def format_time(time_ns: int) -> str:
    """Format a time, rounded up to milliseconds so that `--time` with the result includes it."""
    seconds, milliseconds = divmod(-(-time_ns // ROUNDING_NS), 1000)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{milliseconds:03}Z"
