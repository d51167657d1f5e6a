"""Reads a range as a member does."""

from corum.mvcc.counts import OverBudget
from corum.mvcc.store import RangeJob, Store
from corum.pb.codec.requests import EVERYTHING, RangeOptions
from corum.pb.codec.results import RangeResult


def plan_range(
    store: Store, key: bytes, end: bytes, options: RangeOptions = EVERYTHING
) -> RangeResult | RangeJob:
    """Return the result if the loop may read it, else a job for a worker."""
    try:
        return store.try_range(key, end, options, store.thresholds.inline_keys_max)
    except OverBudget:
        return store.range_job(key, end, options)
