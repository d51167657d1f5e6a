"""The Python client of etcd.

Methods take keys, values and conditions as Python values. They return typed results or iterators of
events, and raise the exceptions in `errors`. `Client` is synchronous and may be shared by threads;
`AsyncClient` is for asyncio. `tools/unasync.py` generates `_sync` from `_async`.

Reading order: `methods` (what can be called), `balancer` and `retry` (the decisions), `options`,
`_async.session` (calls), then `_async.client` and the pure `watch_state` and `lease_clock`.
"""
