"""Gives a member its place in a cluster: `corum member run` and `corum member replace`.

`start` holds the decisions of `member run`, and does no I/O, so that the simulator can run it. It
uses `local_data` (the member's files), `network` (the cluster) and a way to found a cluster:
`founding` or `restoring`. Waiting members find each other by their `beacon`. `waiting` connects
these parts. `admin` changes the member list, for `network` and for `replacement`.

Before all that, `returning` follows a `corum recover`. It shares two modules with that command:
`stored` reads how far the files reach, and `staging` puts recovered data in their place.
"""
