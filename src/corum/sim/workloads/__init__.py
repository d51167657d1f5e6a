"""Simulated clients and the faults that are injected while they run.

`sessions` shows how a client is written. `kv`, `watchers`, `auth` and `v2` exercise one API each,
`cluster` spreads them over members, and `faults` and `minority` break links, disks and machines.
The runs on uneven machines pair one of `programs` with one of `conditions`. `two_sites` adds the
faults of a witness, and `filling` has the clients of small disks.
"""
