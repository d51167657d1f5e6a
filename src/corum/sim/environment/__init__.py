"""Simulated time, disks and networks, and the members that run on them.

`world` provides time and randomness. `disk`, `volume`, `log` and `databases` simulate storage,
`jobs` the worker threads, `calls` the client port and `wire` the peer port. `member` boots, runs
and crashes one member; `machines` and `cluster` connect several. `witness` adds agents and their
`bucket`.
"""
