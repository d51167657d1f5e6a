"""Runs a cluster as local processes, from one command or a `with` block.

Reading order: `cluster` (the public API), `process` (one member), `supervised` (its process),
`network` (relays that simulate partitions), `commands` (the prompt's commands) and `control`
(receives them from another terminal).

Members are ordinary corum or Go etcd daemons. This package imports no server code.
"""
