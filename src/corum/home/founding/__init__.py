"""`corum init` and `corum join`.

`init_and_join` has their steps, and `admissions` the cluster's side of a join. Neither does I/O
itself, so tests can interrupt them anywhere. `setting_up` runs the steps on a real `machine`, with
a `store_check` and the `first_logins`.
"""
