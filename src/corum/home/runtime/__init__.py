"""A home at work.

`running` starts the member, usually as a systemd `service`. Beside the member, `companions` starts
the `supervisor`, which runs the `backup_agent` and the `steward`. A voter's steward admits other
machines. `tiebreaker` hands the leadership back, and `clones` guards the backup's store. `alone`
lets the backup take over when a witness stands in for the other machine.
In `catching_up`, the steward gives its home and the cluster the same roster.
"""
