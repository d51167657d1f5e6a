"""Real clusters under faults and operations: `make chaos` (tests/README.md).

`run` shows a seed from start to end. `setups` draws the cluster and `steps` draws what happens to
it, from `faults`, `operations` and `membership`. `cluster` owns the processes. The results are
checked by `judge` (Go's clientv3 and porcupine), `checks` and `python_clients`. `comparison` is
a second mode, which asks whether Go's etcd would have served the clients better. `two_sites`
is a third, for two homes and a witness.
"""
