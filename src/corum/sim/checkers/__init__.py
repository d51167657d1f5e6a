"""Verifies a run against etcd's guarantees.

`raft`, `witness`, `availability` and `space` check the members while they run. The others check the
clients' requests and responses at the end, against the models in `kv_model`, `auth_model` and
`v2_model`.
"""
