"""Transactional memory: isolation levels and serializability."""

import threading

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from corum import Client
from corum.client.results import KeyValue
from corum.recipes import Isolation, Transaction, atomically
from corum.recipes.stm_sets import Sets
from support.waiting import WAIT_S, beside

ALL = list(Isolation)


def kv(key: bytes, revision: int) -> KeyValue:
    return KeyValue(key, b"", revision, revision, 1, 0)


def test_each_isolation_level_guards_the_right_keys() -> None:
    """Read keys are guarded even if absent. Snapshot isolation also guards written keys."""
    wanted = {
        Isolation.SERIALIZABLE_SNAPSHOT: [(b"r", 0, 5), (b"n", 0, 0), (b"w", 2, 10)],
        Isolation.SERIALIZABLE: [(b"r", 0, 5), (b"n", 0, 0)],
        Isolation.REPEATABLE_READ: [(b"r", 0, 5), (b"n", 0, 0)],
        Isolation.READ_COMMITTED: [],
    }
    for isolation, conditions in wanted.items():
        sets = Sets(isolation)
        sets.fetch([b"r", b"n", b"unread"], [kv(b"r", 5), kv(b"unread", 3)], 9)
        sets.read(b"r")
        sets.read(b"n")
        sets.writes = {b"r": b"", b"w": b""}
        made = [c.message for c in sets.conditions()]
        assert [(m.key, m.result, m.mod_revision) for m in made] == conditions
        assert sets.read_revision == (9 if "SERIAL" in isolation.name else 0)
        assert not sets.is_settled


@pytest.mark.parametrize("isolation", ALL)
def test_a_transaction_reads_its_own_writes_and_commits_atomically(
    client: Client, name: str, isolation: Isolation
) -> None:
    a, b, c = (f"{name}/{letter}" for letter in "abc")
    client.put(a, "1")
    client.put(c, "3")

    def work(txn: Transaction) -> bytes | None:
        assert txn.get_many(a, b) == (b"1", None)
        assert txn.revision(a) > 0
        assert txn.revision(b) == 0
        txn.put(b, "2")
        txn.delete(c)
        assert txn.get(c) is None
        return txn.get(b)

    assert atomically(client, work, isolation=isolation, prefetch=[a, c]) == b"2"
    found = {one.key: one for one in client.range(name, prefix=True)}
    assert set(found) == {a.encode(), b.encode()}
    assert atomically(client, lambda txn: txn.get(b), isolation=isolation) == b"2"
    atomically(client, lambda txn: txn.put(c, "blind"), isolation=isolation)
    assert client.get(c) is not None


def test_exception_writes_nothing(client: Client, name: str) -> None:
    """If the function raises an exception, none of its puts is stored."""

    def work(txn: Transaction) -> None:
        txn.put(name, "x")
        raise LookupError("no")

    with pytest.raises(LookupError):
        atomically(client, work)
    assert client.get(name) is None


def attempts(client: Client, key: str, other: str, isolation: Isolation) -> int:
    """How often a function runs that reads `key` and writes `other`, while both change."""
    count = 0

    def work(txn: Transaction) -> None:
        nonlocal count
        count += 1
        seen = txn.get(key)
        if count == 1:
            client.put(key, "changed")
        txn.put(other, (seen or b"") + b"!")

    atomically(client, work, isolation=isolation)
    return count


@pytest.mark.parametrize(
    ("isolation", "wanted"), list(zip(ALL, (2, 2, 2, 1), strict=True)), ids=lambda x: str(x)
)
def test_read_conflicts_cause_a_retry_except_in_read_committed(
    client: Client, name: str, isolation: Isolation, wanted: int
) -> None:
    client.put(name, "old")
    assert attempts(client, name, name + "-out", isolation) == wanted
    found = client.get(name + "-out")
    assert found is not None
    assert found.value == (b"old!" if wanted == 1 else b"changed!")


@pytest.mark.parametrize(
    ("isolation", "wanted"), list(zip(ALL, (2, 1, 1, 1), strict=True)), ids=lambda x: str(x)
)
def test_write_conflicts_cause_a_retry_only_in_serializable_snapshot(
    client: Client, name: str, isolation: Isolation, wanted: int
) -> None:
    """The conflict is another client's change to a key that the transaction only writes."""
    client.put(name, "old")
    count = 0

    def work(txn: Transaction) -> None:
        nonlocal count
        count += 1
        txn.get(name)
        if count == 1:
            client.put(name + "-out", "theirs")
        txn.put(name + "-out", "ours")

    atomically(client, work, isolation=isolation)
    assert count == wanted


@pytest.mark.parametrize(
    ("isolation", "torn"), list(zip(ALL, (0, 0, 1, 1), strict=True)), ids=lambda x: str(x)
)
def test_serializable_transactions_read_one_revision(
    client: Client, name: str, isolation: Isolation, torn: int
) -> None:
    """At the other isolation levels, an attempt may see two keys at different revisions."""
    client.put(f"{name}/a", "0")
    client.put(f"{name}/b", "0")
    seen: list[tuple[bytes | None, bytes | None]] = []

    def work(txn: Transaction) -> None:
        a = txn.get(f"{name}/a")
        if not seen:
            client.put(f"{name}/a", "1")
            client.put(f"{name}/b", "1")
        seen.append((a, txn.get(f"{name}/b")))
        txn.put(f"{name}/c", "")

    atomically(client, work, isolation=isolation)
    assert sum(a != b for a, b in seen) == torn


def test_repeatable_read_returns_the_same_value_twice(client: Client, name: str) -> None:
    """READ_COMMITTED returns the newest value instead."""
    for isolation, wanted in (
        (Isolation.REPEATABLE_READ, b"old"),
        (Isolation.READ_COMMITTED, b"new"),
    ):
        client.put(name, "old")
        again: list[bytes | None] = []

        def work(txn: Transaction, again: list[bytes | None] = again) -> None:
            txn.get(name)
            if not again:
                client.put(name, "new")
            again.append(txn.get(name))

        atomically(client, work, isolation=isolation)
        assert again[0] == wanted


def test_a_transaction_retries_if_its_snapshot_is_compacted(client: Client, name: str) -> None:
    """An attempt that took too long for its snapshot is made again."""
    client.put(name, "old")
    count = 0

    def work(txn: Transaction) -> tuple[bytes | None, bytes | None]:
        nonlocal count
        count += 1
        first = txn.get(name)
        if count == 1:
            client.put(name, "new")
            client.compact(client.put(name + "-x").header.revision)
        return first, txn.get(name + "-other")

    assert atomically(client, work) == (b"new", None)
    assert count == 2


def test_endless_conflicts_raise_a_timeout(client: Client, name: str) -> None:

    def work(txn: Transaction) -> None:
        txn.get(name)
        client.put(name, "x")
        txn.put(name, "y")

    with pytest.raises(TimeoutError):
        atomically(client, work, timeout_s=0.05)


def test_concurrent_transfers_preserve_the_total(client: Client, name: str) -> None:
    """Transfers between accounts by many threads: the sum stays, nobody is below zero."""
    for number in range(4):
        client.put(f"{name}/{number}", "100")

    def transfer(source: int, target: int, amount: int) -> bool:
        def work(txn: Transaction) -> bool:
            a, b = txn.get_many(f"{name}/{source}", f"{name}/{target}")
            assert a is not None
            assert b is not None
            if int(a) < amount:
                return False
            txn.put(f"{name}/{source}", str(int(a) - amount))
            txn.put(f"{name}/{target}", str(int(b) + amount))
            return True

        return atomically(client, work)

    def run(seed: int) -> None:
        for n in range(10):
            transfer((seed + n) % 4, (seed + n * 3 + 1) % 4, (seed * 7 + n * 11) % 60)

    def total(txn: Transaction) -> int:
        return sum(int(one or 0) for one in txn.get_many(*(f"{name}/{n}" for n in range(4))))

    threads = [beside(run, seed) for seed in range(6)]
    while not all(thread.done() for thread in threads):
        assert atomically(client, total) == 400
    for thread in threads:
        thread.result(WAIT_S)
    assert atomically(client, total) == 400


SCRIPTS = st.lists(
    st.tuples(st.lists(st.integers(0, 2), max_size=2, unique=True), st.integers(0, 2)),
    min_size=2,
    max_size=5,
)


@settings(max_examples=25)
@given(SCRIPTS)
def test_histories_are_serializable(
    stm_client: Client, scripts: list[tuple[list[int], int]]
) -> None:
    """Concurrent transactions give what they would have given one after another.

    Each reads some keys and writes one: its number, and what it read. By the revisions of their
    commits they have an order; run in that order on a dictionary, each must read the same.
    """
    prefix = f"history/{threading.get_ident()}/"
    stm_client.delete(prefix, prefix=True)
    begin = threading.Barrier(len(scripts))

    def run(number: int) -> tuple[int, dict[int, bytes | None]]:
        reads, target = scripts[number]
        begin.wait(WAIT_S)

        def work(txn: Transaction) -> dict[int, bytes | None]:
            seen = {key: txn.get(f"{prefix}{key}") for key in reads}
            txn.put(f"{prefix}{target}", str(number))
            txn.put(f"{prefix}by/{number}", "")
            return seen

        seen = atomically(stm_client, work)
        mark = stm_client.get(f"{prefix}by/{number}")
        assert mark is not None
        return mark.mod_revision, seen

    threads = [beside(run, number) for number in range(len(scripts))]
    done = [(*thread.result(WAIT_S), number) for number, thread in enumerate(threads)]
    memory: dict[int, bytes | None] = {}
    for _, seen, number in sorted(done, key=lambda one: one[0]):
        reads, target = scripts[number]
        assert seen == {key: memory.get(key) for key in reads}
        memory[target] = str(number).encode()


@pytest.mark.parametrize("isolation", ALL)
def test_a_key_that_was_read_keeps_its_ttl(client: Client, name: str, isolation: Isolation) -> None:
    def work(txn: Transaction) -> None:
        txn.get_many(f"{name}/read", f"{name}/deleted")
        txn.delete(f"{name}/deleted")
        for key in ("read", "deleted", "unread"):
            txn.put(f"{name}/{key}", "new")

    for key in ("read", "deleted", "unread"):
        client.put(f"{name}/{key}", "old", ttl_s=600)
    atomically(client, work, isolation=isolation)
    found = client.range(f"{name}/", prefix=True)
    assert [kv.text for kv in found] == ["new"] * 3
    assert [kv.key.decode() for kv in found if kv.lease] == [f"{name}/read"]


@pytest.mark.parametrize("isolation", ALL)
def test_a_key_that_expires_meanwhile_is_read_again(
    client: Client, name: str, isolation: Isolation
) -> None:
    def work(txn: Transaction) -> None:
        if old := txn.get(name):
            lease.revoke()
        txn.put(name, (old or b"") + b"+")

    lease = client.lease(600)
    client.put(name, "old", lease=lease)
    atomically(client, work, isolation=isolation)
    assert client.get_text(name) == "+"
