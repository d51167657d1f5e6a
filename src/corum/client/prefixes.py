"""The range of a prefix. It is apart from `requests`, which takes `etcdctl` too long to import."""

NO_END = b"\0"  # a range_end that means no upper bound


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys that begin with `prefix`."""
    for at in range(len(prefix) - 1, -1, -1):
        if prefix[at] < 0xFF:
            return prefix[:at] + bytes((prefix[at] + 1,))
    return NO_END
