"""The commands that change a running cluster.

`roster_client` reads and writes the roster in the cluster. `reconfiguring` changes machines, names
and the store, `access` the logins, and `rotation` the authorities. `replacing` is the home's part
in `corum member replace`.
"""
