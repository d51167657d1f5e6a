"""Cluster management: the member list, the cluster version, leadership transfer (also when a disk
is bad), queries to the leader, and installing snapshots."""
