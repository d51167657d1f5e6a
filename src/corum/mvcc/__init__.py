"""Keys and revisions: the replicated key-value store and its watchers.

In: puts, deletes, transactions and compactions, in the order of the log. Out: ranges at any kept
revision, changes for watchers, hashes. Invariant: two members that applied the same entries hold
the same bytes in the `key` bucket, the same bytes as Go etcd.

Read `revision` (bytes), `index` (where a key's revisions are found), `cursor`, `reads` and `write`,
`store` (what the server uses), then `txn`, `held_view`, `sweep` and `compaction`, `hashing`,
`rebuild`. Watching is in `watch`.
"""
