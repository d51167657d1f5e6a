"""Everything that concerns several members: the member list, the cluster's version, handover of
leadership (also away from a bad disk), queries to the leader, and installing its snapshot."""
