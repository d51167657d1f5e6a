"""The commands that change a running cluster.

`roster_client` reads and writes the roster in the cluster. `reconfiguring` changes machines, names
and the store, `access` the programs, and `rotation` the authorities. `logins` lists whom those two
concern. `replacing` is the home's part in `corum member replace`.
"""
