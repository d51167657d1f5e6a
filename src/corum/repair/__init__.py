"""Repairs a cluster: look, decide, act. Read docs/decisions/0020-repair.md first.

`corum member run` makes a data directory ready for etcd:

- `flags`, `peers` and `facts` hold what the member knows.
- `decide` has the rules that choose its next step, and `join` the checks before a join.
- `start` takes that step. `restoring` adds the steps of --restore-from.
- `waiting` repeats this on real files (`local_data`) and sockets (`network`, `admin`, `beacon`),
  which the simulator replaces.

`corum recover` makes a new cluster of what is left:

- `recovery` has the steps, and `machine` their files and sockets, which the simulator replaces.
- `search` finds the copies of the data, and `survey` lists them.
- `choice` has the rules that choose one. `losses` and `users` say what that choice costs.
- `sources` reads the copy, with `replay` or `salvage`, and `rebuild` makes a cluster of it.
- `witnessed` adds the writes that a witness holds.

`replacement` is `corum member replace`.
"""
