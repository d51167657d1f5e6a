"""The node's interface for `corum.api`. Start with `interface`, which lists the services.

`kv`, `watch`, `lease`, `auth`, `cluster`, `maintenance` and `concurrency` (with `multi_step`) are
etcd's gRPC services; `v2` and `monitoring` serve the HTTP routes. They take requests that
`Admission` has admitted, put their answers into the outbox, and raise EtcdError to refuse a call.
`assembly` builds them from the parts of a node.
"""
