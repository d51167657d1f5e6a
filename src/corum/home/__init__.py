"""Sets up and keeps a secure cluster: `corum init`, `invite`, `join`, `access` and `authority`.

Decision 17 has the design. Read in this order:

1. `layout` and `env_files`: the files of a machine. `roster`: the signed record of the cluster,
   built on `keys` and `certificates`. `contents` turns a roster into files.
2. `steps`: `init` and `join`. `admissions`: the cluster's side of a join. Neither does I/O itself,
   so tests can interrupt them anywhere. `setting_up` runs them on a real `machine`, with its
   `service`, `stores` and `first_logins`.
3. `manager`: reads and changes the roster in the cluster, for `changes`, `access` and `rotation`.
4. `running`: starts a member from a home. `companions` run beside it: the backup agent, and the
   `steward`, which on a voter admits other machines. `revocations` adds an operator's list.
5. `promises`: what must hold in such a cluster. `checkup` evaluates them for doctor, `monitor` for
   the metrics, and `results` at the end of a command. `saving` reports on the backup,
   `comparing` on the members' data, and `idle_settings` on `etcd.env`.
6. `recovering` and `recovered_roster`: the home's part in `corum recover`. `replacing`: its part in
   `corum member replace`.
7. `tiebreaker` and `witnessing`: the third vote of two sites. `clones` guards the backup's store.
"""
