"""The `roster`, which is the signed record of a cluster, built on `keys` and `certificates`."""
