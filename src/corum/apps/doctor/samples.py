"""Parses and queries one member's metrics in the Prometheus text format."""

from __future__ import annotations

import re
from math import inf
from typing import Final

_SAMPLE: Final = re.compile(r"([A-Za-z_:][\w:]*)(?:\{(.*)\})? (\S+)")
_ID: Final = re.compile(r"[0-9a-f]{1,16}")
_BOUND: Final = re.compile(r'(?:^|,)le="([^"]*)"')


class Samples:
    """Values by metric name. A metric with labels has one value for each combination."""

    def __init__(self, text: str) -> None:
        """Parse `text`, skipping lines that are not samples."""
        self._found: dict[str, list[tuple[str, float]]] = {}
        for line in text.splitlines():
            sample = _SAMPLE.match(line)
            if sample is None:
                continue
            name, labels, number = sample.groups()
            try:
                self._found.setdefault(name, []).append((labels or "", float(number)))
            except ValueError:
                continue

    def __contains__(self, name: str) -> bool:
        return name in self._found

    def total(self, name: str) -> float:
        """Return the sum over all labels; 0 for a metric that is not there."""
        return sum(number for _, number in self._found.get(name, ()))

    def where(self, label: str, text: str) -> Samples:
        """Return the samples in which a label has this value."""
        chosen, wanted = Samples(""), f',{label}="{text}"'
        for name, samples in self._found.items():
            chosen._found[name] = [sample for sample in samples if wanted in f",{sample[0]}"]
        return chosen

    def by_label(self, name: str, label: str) -> dict[str, float]:
        """Return the largest value of a metric for each value of one of its labels."""
        pattern = re.compile(rf'(?:^|,){label}="([^"]*)"')
        ascending = sorted(self._found.get(name, ()), key=lambda sample: sample[1])
        return {m[1]: number for labels, number in ascending if (m := pattern.search(labels))}

    def ids(self, name: str, label: str) -> set[int]:
        """Return the member ids that `label` has in the nonzero samples of a metric."""
        found = self.by_label(name, label).items()
        return {int(text, 16) for text, number in found if number and _ID.fullmatch(text)}

    def count(self, histogram: str) -> float:
        """Return the number of observations in a histogram."""
        return self.total(f"{histogram}_count")

    def quantile(self, histogram: str, part: float) -> float:
        """Estimate a quantile like PromQL's histogram_quantile; 0 without observations."""
        buckets: dict[float, float] = {}
        for labels, number in self._found.get(f"{histogram}_bucket", ()):
            bound = _BOUND.search(labels)
            if bound is not None:
                at = float(bound[1])
                buckets[at] = buckets.get(at, 0) + number
        wanted = part * buckets.get(inf, 0)
        lower = below = 0.0
        for upper, number in sorted(buckets.items()):
            if wanted and number >= wanted:
                if upper == inf:
                    return lower
                return lower + (upper - lower) * (wanted - below) / (number - below)
            lower, below = upper, number
        return 0.0
