"""Runs clusters of complete members in one thread, with simulated time, disks and networks
(tests/README.md).

`environment` runs the members, `workloads` holds clients and faults, and `checkers` verifies the
results. `simulation` (one member), `cluster_simulation`, `pair_simulation` (uneven machines),
`witness_simulation` and `space_simulation` (small disks) combine the three into a run that one seed
determines: `python -m corum.sim --seed 7`. `playground` is the interface for users' tests.
"""
