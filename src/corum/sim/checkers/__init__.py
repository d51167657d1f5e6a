"""Verifies a run against etcd's guarantees.

`raft` checks the members at every step. The others check the clients' requests and responses at
the end, against the simple implementations in `kv_model`, `auth_model` and `v2_model`.
"""
