"""What happens to a committed entry.

`committed` takes entries in order and answers their callers, `apply` changes keys, leases and
alarms, and `backend_commits` saves the result. `skipped_entries` leaves out an entry that cannot be
applied, and `durations` measures.
"""
