"""The records and queues that every other folder of the server uses.

Start with `ports` and `peering` (the outside), `state`, `callers` and `outbox`. `proposals` and
`linearizable` hold the calls that wait for Raft; `operations`, `entries` and `compatibility`
describe the log's entries; `space` holds the quota and the alarms.
"""
