"""The rules about space, broken on purpose; `planted_bugs` plants them."""

from __future__ import annotations

FOR_SEEDS: dict[str, dict[str, str]] = {
    "space: nothing is reserved for leased keys": {
        "return usage.index.leased_bytes * EXPIRY_PERCENT // 100": "return 0",
    },
    "space: a member that is behind reports its present spare space": {
        "return max(_uncommitted_bytes(usage), to_newest)": "return _uncommitted_bytes(usage)",
    },
    "space: the log's claim lapses when it cannot be met": {
        "claimed = min(reading.log_claim_bytes, max(free, 0)) if is_large else 0": (
            "claimed = reading.log_claim_bytes * (is_large and free >= reading.log_claim_bytes)"
        ),
    },
    "space: earlier deletions use up the keys that always pass": {
        "return Excess(dead_keys, compacted)": "return Excess(0, compacted)",
    },
}
