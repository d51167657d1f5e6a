"""Membership: the member list, and how a cluster is bootstrapped.

`members.py` is the replicated list that configuration changes and attribute updates act on;
`bootstrap.py` turns flags and what lies on the disk into ids and a first list.
Both are pure: they return the rows to store.
"""
