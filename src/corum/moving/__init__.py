"""Brings in a cluster that runs on Go's etcd.

- `corum doctor --move`: `setups` reads how a member is started. `machine_checks` and
  `cluster_checks` find what stands in the way of corum, and `swap` draws the conclusion.
- `corum init --from`: `taking_over` makes a home's first data from an old cluster's.

The container image's part is in `config.images` and `daemon.root_password`.
"""
