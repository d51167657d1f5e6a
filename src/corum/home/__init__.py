"""Sets up and keeps a secure cluster: `corum init`, `invite`, `join`, `access` and `authority`.

Decision 17 has the design. Read in this order:

1. `layout`: the files of a machine. `roster`: the signed record of the cluster, built on `keys` and
   `certificates`. `contents` turns a roster into files.
2. `steps`: `init` and `join`. `admissions`: the cluster's side of a join. Neither does I/O itself,
   so tests can interrupt them anywhere. `machine` gives them a real machine.
3. `manager`: reads and changes the roster in the cluster. `access` and `rotation` are its users.
4. `running`: starts a member from a home. `companions` run beside it: the backup agent, and the
   `steward`, which on a voter admits other machines. `checkup` adds to doctor's findings.
5. `recovering`: the home's part in `corum recover`.
"""
