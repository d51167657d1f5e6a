"""One node: a turn loop that takes batches of calls to batches of answers.

`node` is the loop, `drive` carries out what Raft asks for, and `ports` is all that a node is given,
so that the simulator runs the same code. Then:

- `writes/`: a proposal's way into the log, its application, and the backend's transactions.
- `reads/`: linearizable reads, ranges, and calls that wait for a key to change.
- `cluster/`: members, their versions, hand-over of leadership, a leader's snapshot.
- `upkeep/`: compaction, quota, hashes, defragmentation, snapshots of the log.
- `auth`, `authorizer`, `leases`, `v2`: users and tokens, permissions, leases, the v2 store.
"""
