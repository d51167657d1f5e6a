"""Answers reads. Start with `ranges`, which sorts them by size.

`fair_queue` orders those that must wait, `large_answers` encodes them in a worker, and
`range_stream` sends chunks. `lease_list` encodes the list of all leases.
"""
