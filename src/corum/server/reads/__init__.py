"""Reads: `linearizable` waits for Raft's read index, `ranges` answers from the store in the order
of `fair_queue`, and `key_waiters` tells locks and elections about changed keys."""
