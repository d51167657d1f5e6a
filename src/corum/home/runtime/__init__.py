"""A home at work.

`running` starts the member, usually as a systemd `service`. `companions` run beside the member: the
backup agent, and the `steward`, which on a voter admits other machines. `tiebreaker` hands the
leadership back, and `clones` guards the backup's store.
"""
