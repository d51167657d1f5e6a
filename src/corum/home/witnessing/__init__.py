"""A home's part in `corum.witness`. Only a cluster with a witness imports this package.

- `commands`: `corum witness add` and `remove`, after the checks of `placement`.
- `agent`: the process that plays the witness on this machine. `supervisor` keeps it running.
  `credentials` reach it without a quorum.
- `promise`: what doctor and the alerts check. `bucket`: how commands try the bucket.
"""
