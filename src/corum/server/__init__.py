"""One node: a turn loop that processes batches of calls and produces batches of answers.

`turn_loop` is the loop, `drive` carries out what Raft asks for, and `node` builds the parts.
`ports` is all that a node is given, so that the simulator runs the same code. Then:

- `admission`, `policies`, `readiness`: the checks that every request of a client passes.
- `services/`: KV, Watch, Lease, Auth, Cluster and Maintenance, the interface for `corum.api`.
- `writes/`: a proposal's way into the log, its application, and the backend's transactions.
- `reads/`: linearizable reads, ranges, and calls that wait for a key to change.
- `cluster/`: members, their versions, hand-over of leadership, a leader's snapshot.
- `upkeep/`: compaction, quota, hashes, defragmentation, snapshots of the log.
- `auth/`, `leases`, `v2`: users, tokens and permissions; leases; the v2 store.
"""
