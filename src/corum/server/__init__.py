"""One node: a turn loop that processes batches of calls and produces batches of answers.

`turn_loop` is the loop, `drive` carries out what Raft asks for, and `node` builds the parts.
`ports` defines a node's access to the outside, which lets the simulator run the same code. Then:

- `admission`, `policies`, `readiness`: the checks that every request of a client passes.
- `services/`: KV, Watch, Lease, Auth, Cluster and Maintenance, the interface for `corum.api`.
- `writes/`: proposals, applying committed entries, and backend commits.
- `reads/`: linearizable reads, ranges, and calls that wait for a key to change.
- `cluster/`: members, their versions, hand-over of leadership, a leader's snapshot.
- `upkeep/`: compaction, quota, hashes, defragmentation, snapshots of the log.
- `auth/`, `leases`, `v2`: users, tokens and permissions; leases; the v2 store.
"""
