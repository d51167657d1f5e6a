"""Work on the whole store. `each_turn` runs what is due in a turn; the rest runs at ticks.

History: `compactions`, `auto_compaction`. Space: `space`, `space_recovery`, `disk_space`,
`alarm_requests`. Copies: `log_snapshots`, `maintenance`, `snapshot_stream`. Checks: `scrub` (this
member's disk), `corruption` and `compaction_hashes` (against the other members).
"""
