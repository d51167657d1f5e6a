"""Repairs a cluster: survey, decide, act. Read docs/decisions/0020-repair.md first.

                     survey              decide (pure)  act
`corum member run`   `facts`             `decide`       `start`, `join`, `restoring`
`corum recover`      `machine`, `survey` `choice`       `recovery`

Any of the `sources` becomes a cluster through `rebuild`, with `replay`, `salvage` and `users`.
`waiting` gives a start its real files (`local_data`) and sockets (`network`, `admin`, `beacon`),
which the simulator replaces, like `machine`. `replacement` is `corum member replace`.
"""
