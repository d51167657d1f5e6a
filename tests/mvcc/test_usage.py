"""Sizes by prefix, compared with a direct computation."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from corum.mvcc.revision import stored_key, stored_tombstone
from corum.mvcc.usage import Query, Tally, measure
from corum.pb.codec.key_values import encode_kv, encode_tombstones

KEYS = st.text("ab/", min_size=1, max_size=6)


@given(st.lists(st.tuples(KEYS, st.booleans())), st.text("a/", max_size=2), st.integers(1, 3))
def test_each_prefix_has_the_sum_of_its_rows(
    writes: list[tuple[str, bool]], prefix: str, depth: int
) -> None:
    rows, live, stored = [], {}, Counter[str]()
    for revision, (key, is_put) in enumerate(writes, 1):
        if is_put:
            rows.append((stored_key(revision, 0), encode_kv(key.encode(), 1, revision, 1, b"v", 0)))
        else:
            rows.append((stored_tombstone(revision, 0), *encode_tombstones([key.encode()])))
        stored[key] += sum(map(len, rows[-1]))
        live[key] = is_put * sum(map(len, rows[-1]))
    report = measure(lambda: [rows], Query(prefix.encode(), depth, limit=1_000))
    nodes = [report["tree"]]
    while nodes:
        node = nodes.pop()
        nodes += node["children"]
        keys = [key for key in stored if key.startswith(node["prefix"])]
        assert node["keys"] == sum(live[key] > 0 for key in keys)
        assert node["live_bytes"] == sum(live[key] for key in keys)
        assert node["history_bytes"] == sum(stored[key] - live[key] for key in keys)
    versions = Counter(key for key, _ in writes if key.startswith(prefix))
    assert {one["key"]: one["versions"] for one in report["most_rewritten_keys"]} == {
        key: count for key, count in versions.items() if count > 1
    }


def test_excess_prefixes_merge_into_their_parent() -> None:
    tally = Tally(Query(), prefixes_max=64)
    tally.add(b"/config/large/k", 9_000, True, 1)
    for number in range(1_000):
        tally.add(b"/jobs/%d/logs/k" % number, 10, True, 1)
    report = tally.report()
    sizes = [(node["prefix"], node["live_bytes"]) for node in report["tree"]["children"]]
    assert sizes == [("/jobs/", 10_000), ("/config/", 9_000)]
    assert not report["is_exact"]
