"""A client for etcd's v2 API with python-etcd's interface, exported as `corum.v2`.

Methods take paths, values and conditions, and return an `EtcdResult` or raise the exception for
etcd's error. The client is synchronous and thread-safe.

Reading order: `errors`, `results`, `connections`, then `client`, `lock` and `auth`.
"""
