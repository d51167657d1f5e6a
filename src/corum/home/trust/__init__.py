"""`keys` and `certificates` are the cryptography. The `roster` is the cluster's signed record, and
`reconciling` decides between two rosters.
"""
