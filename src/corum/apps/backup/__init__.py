"""Continuous backup through the client API, and restores to any saved revision.

The format is in docs/reference/backup-format.md. Read in this order:

- Storage: `stores` and `s3` hold files, `frames` checksums and encrypts them, `records` encodes
  changes, and `log` reads and appends the numbered log files.
- Saving: `agent` chooses a member and a timeline. `recorder` writes what `member` and `poller`
  deliver, `snapshots` and `v2_keys` save full copies, and `retention` deletes old files.
- Restoring: `points` finds a revision or time, `restore` replays the log into a `key_table`, and
  `verify` checks a whole store.
"""
