"""Task queues: attempts, delays, types, lost answers, and the last release in the same queue."""

import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import cycle
from typing import Any

import pytest

from corum import Client
from corum.client.errors import DeadlineExceeded, Unavailable
from corum.client.requests import delete, put, version
from corum.recipes import (
    Mutex,
    NotHeld,
    RecipeError,
    Session,
    SessionExpired,
    Task,
    TaskFailed,
    Tasks,
)
from corum.recipes._sync.task_claims import Claim
from support.releases import last_command
from support.systems import needs_posix
from support.waiting import WAIT_S, beside, keys, until


@pytest.fixture
def session(client: Client) -> Iterator[Session]:
    with Session(client, 600) as session:
        yield session


class Clock:
    ms = 1_700_000_000_000


@pytest.fixture
def clock(patch_io: pytest.MonkeyPatch) -> Clock:
    """The wall clock of task queues, which stands still."""
    clock = Clock()
    patch_io.setattr("corum.recipes._sync.task_index.time_ns", lambda: clock.ms * 1_000_000)
    return clock


def drain(tasks: Tasks[Any, bytes], session: Session) -> list[str]:
    """Finish the tasks that are due, and return their ids."""
    done: list[str] = []
    with suppress(TimeoutError):
        while True:
            with tasks.take(session, 0) as task:
                task.finish()
                done.append(task.task_id)
    return done


def fail_next(tasks: Tasks, session: Session) -> Task:
    with pytest.raises(KeyError), tasks.take(session, 0) as task:
        raise KeyError("poison")
    return task


def test_a_failing_task_pauses_longer_each_time_and_then_has_failed(
    client: Client, name: str, session: Session, clock: Clock
) -> None:
    tasks = Tasks(client, name, attempts=4, backoff_s=10, backoff_max_s=25)
    tasks.submit("bad", "a")
    tasks.submit("good", "b")
    waiting = beside(tasks.wait, "a", WAIT_S)
    assert fail_next(tasks, session).attempt == 1
    assert drain(tasks, session) == ["b"]
    for attempt, pause_s in ((2, 10), (3, 20), (4, 25)):
        assert tasks.size() == (1, 0)
        clock.ms += 1000 * pause_s - 1
        assert drain(tasks, session) == []
        clock.ms += 1
        assert fail_next(tasks, session).attempt == attempt
    with pytest.raises(TaskFailed, match="attempt 4: KeyError: 'poison'"):
        waiting.result(WAIT_S)
    assert [(one.task_id, one.content, one.attempts) for one in tasks.failed()] == [
        ("a", b"bad", 4)
    ]
    assert tasks.size() == (0, 0)
    assert not tasks.submit("again", "a")
    assert [tasks.retry("a"), tasks.retry("a")] == [True, False]
    task = tasks.take(session, 0)
    assert (task.content, task.attempt, list(tasks.failed())) == (b"bad", 1, [])
    task.fail("hopeless", retry=False)
    assert [one.error for one in tasks.failed()] == ["hopeless"]
    tasks.forget("a")
    assert tasks.submit("again", "a")


def test_a_task_that_kills_its_workers_has_failed(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    tasks.submit("bad", "a", attempts=2)
    tasks.submit("good", "b")
    for attempt in (1, 2):
        with Session(client) as dying:
            task = tasks.take(dying, 0)
            assert (task.task_id, task.attempt) == ("a", attempt)
            client.revoke(dying.lease_id)
    assert drain(tasks, session) == ["b"]
    with pytest.raises(TaskFailed, match="attempt 2: the worker's session ended"):
        tasks.wait("a")


def test_giving_back_uses_no_attempt_and_cannot_block_the_queue(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name, attempts=1)
    for task_id in "ab":
        tasks.submit("", task_id)
    with pytest.raises(KeyboardInterrupt), tasks.take(session, 0):
        raise KeyboardInterrupt
    with tasks.take(session, 0) as task:
        assert (task.task_id, task.attempt) == ("a", 1)
    assert drain(tasks, session) == ["b", "a"]


@pytest.mark.parametrize("attempts", [2, 5])
def test_a_task_that_kills_its_process_fails_alone(
    client: Client, name: str, clock: Clock, attempts: int
) -> None:
    """Each process takes all that it can, and dies before it finishes any if one is fatal."""
    tasks = Tasks(client, name, attempts=attempts, backoff_s=100)
    ids = ["a", "fatal", "b", "c"]
    for task_id in ids:
        tasks.submit("", task_id)
    crashes_ms: list[int] = []
    for _ in range(30):
        with Session(client, 60) as process:
            held: list[Task] = []
            with suppress(TimeoutError):
                while True:
                    held.append(tasks.take(process, 0))
            if any(task.task_id == "fatal" for task in held):
                client.revoke(process.lease_id)
                crashes_ms.append(clock.ms)
                continue
            for task in held:
                task.finish()
        clock.ms += 0 if held else 200_000
    assert list(map(tasks.status, ids)) == ["done", "failed", "done", "done"]
    assert len(crashes_ms) == attempts + 1, "the last attempt is repeated alone"
    assert crashes_ms[-1] > crashes_ms[-2], "repeated crashes are backed off"


@pytest.mark.slow
def test_a_worker_of_a_long_queue_finds_the_tasks_of_a_dead_one(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    for number in range(100):
        tasks.submit("", str(number))
    with Session(client) as dying:
        for _ in range(2):
            Tasks(client, name).take(dying, 0)
        for _ in range(70):
            tasks.take(session, 0).finish()
        client.revoke(dying.lease_id)
    assert drain(tasks, session)[:3] == ["0", "1", "72"]


def test_an_exit_with_an_error_status_is_a_failure(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name, attempts=1)
    tasks.submit("", "a")
    with pytest.raises(SystemExit), tasks.take(session, 0):
        sys.exit(2)
    assert tasks.status("a") == "failed"


@pytest.mark.parametrize(("error", "pause_ms"), [(SystemExit(0), 1000), (None, 60_000)])
def test_giving_back_never_fails_a_task_and_pauses_only_quick_repeats(
    client: Client,
    name: str,
    session: Session,
    clock: Clock,
    patch_io: pytest.MonkeyPatch,
    error: BaseException | None,
    pause_ms: int,
) -> None:
    def give_back_after(held_ms: int) -> None:
        with suppress(SystemExit), tasks.take(session, 0):
            clock.ms += held_ms
            if error:
                raise error

    for module in ("tasks", "task_claims"):
        patch_io.setattr(f"corum.recipes._sync.{module}.monotonic", lambda: clock.ms / 1000)
    tasks = Tasks(client, name, attempts=1, backoff_s=60)
    tasks.submit("", "a")
    for held_ms in (0, 0, pause_ms, pause_ms, pause_ms, 0, 0):
        give_back_after(held_ms)
    for _ in range(20):
        give_back_after(0)
        assert drain(tasks, session) == []
        clock.ms += pause_ms
    assert drain(tasks, session) == ["a"]


def exit_on_signal(number: int, frame: object) -> None:
    del frame
    sys.exit(128 + number)


@pytest.mark.parametrize(
    "handler", [signal.default_int_handler, exit_on_signal, partial(lambda *_: sys.exit(1))]
)
def test_stops_by_a_signal_use_no_attempt(
    client: Client, name: str, session: Session, handler: Any
) -> None:
    tasks = Tasks(client, name, attempts=1, backoff_s=0)
    tasks.submit("", "a")
    before = signal.signal(signal.SIGTERM, handler)
    try:
        for _ in range(21):
            assert tasks.status("a") == "waiting"
            with pytest.raises((SystemExit, KeyboardInterrupt)), tasks.take(session, WAIT_S):
                signal.raise_signal(signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, before)
    assert tasks.take(session, WAIT_S).attempt == 1


def crash_with(client: Client, *queues: Tasks) -> list[int]:
    """Take a task of each queue, and lose the session. Returns the numbers of the attempts."""
    with Session(client) as dying:
        held = [tasks.take(dying, 0) for tasks in queues]
        client.revoke(dying.lease_id)
    return [task.attempt for task in held]


@pytest.mark.parametrize("attempts", [2, 3, 6])
def test_a_restarted_pool_runs_all_attempts_side_by_side(
    client: Client, name: str, attempts: int
) -> None:
    tasks = Tasks(client, name, attempts=attempts)
    for task_id in "abc":
        tasks.submit("", task_id)
    for attempt in range(1, attempts + 1):
        assert crash_with(client, tasks, tasks, tasks) == [attempt] * 3


@pytest.mark.parametrize(("attempts", "repeated"), [(1, []), (2, ["a"])])
def test_a_task_outlives_crashes_beside_another_queue_unless_it_may_run_only_once(
    client: Client, name: str, session: Session, attempts: int, repeated: list[str]
) -> None:
    sound = Tasks(client, name, attempts=attempts)
    fatal = Tasks(client, f"{name}-other")
    sound.submit("", "a")
    fatal.submit("", "b")
    for _ in range(attempts):
        crash_with(client, sound, fatal)
    assert drain(sound, session) == repeated


def test_a_suspect_that_runs_for_long_lets_the_next_begin(
    client: Client, name: str, session: Session, patch_io: pytest.MonkeyPatch
) -> None:
    """It may be waiting for that one's result."""
    tasks = Tasks(client, name, attempts=2)
    for task_id in ("parent", "child"):
        tasks.submit("", task_id)
    for _ in range(2):
        crash_with(client, tasks, tasks)
    with tasks.take(session, 0):
        assert drain(tasks, session) == []
        child = beside(tasks.take, session, WAIT_S)
        patch_io.setattr("corum.recipes._sync.task_crashes.QUARANTINE_S", 0)
        assert child.result(WAIT_S).task_id == "child"


def test_a_task_of_hours_finishes_beside_one_that_kills_its_process(
    client: Client, name: str, patch_io: pytest.MonkeyPatch
) -> None:
    tasks = Tasks(client, name, backoff_s=0)
    now_s = 0
    patch_io.setattr("corum.recipes._sync.task_crashes.monotonic", lambda: now_s)
    for task_id in ("long", "fatal"):
        tasks.submit("", task_id)
    while tasks.status("long") == "waiting":
        with Session(client) as process, suppress(TimeoutError), tasks.take(process, 0) as long:
            now_s += 2 * 3600
            try:
                tasks.take(process, 0)
                client.revoke(process.lease_id)
            except TimeoutError:
                long.finish()
    assert tasks.status("long") == "done"


def test_closing_a_session_gives_its_tasks_back(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name, attempts=1, backoff_s=0)
    tasks.submit("", "a")
    for _ in range(6):  # these must not make the stop use an attempt
        tasks.take(session, 0).give_back()
    with Session(client) as stopping:
        task = tasks.take(stopping, 0)
    with pytest.raises(NotHeld):
        task.finish()
    assert drain(tasks, session) == ["a"]


def test_tasks_that_wait_for_a_lock_of_a_closing_session_use_no_attempt(
    client: Client, name: str, session: Session
) -> None:
    def work(task: Task) -> None:
        with pytest.raises(SessionExpired), task:
            Mutex(stopping, f"{name}-lock").acquire()

    tasks = Tasks(client, name, attempts=1)
    stopping = Session(client, 600).open()
    tasks.submit("", "a")
    stopping.tenure.before_revoking[None] = lambda: waiter.result(WAIT_S)  # it wakes first
    with Mutex(session, f"{name}-lock"):
        waiter = beside(work, tasks.take(stopping, 0))
        until(client.lock(f"{name}-lock").waiters)
        stopping.close()
    assert drain(tasks, session) == ["a"]


def test_a_task_has_a_status_and_a_failure_has_its_traceback(
    client: Client, name: str, session: Session, clock: Clock
) -> None:
    tasks = Tasks(client, name, attempts=1)
    assert (tasks.cancel("a"), tasks.status("a")) == (False, "unknown")
    tasks.submit("", "a", delay_s=1)
    assert tasks.status("a") == "delayed"
    clock.ms += 2000
    assert tasks.status("a") == "waiting"
    fail_next(tasks, session)
    assert (tasks.cancel("a"), tasks.status("a")) == (False, "failed")
    with pytest.raises(TaskFailed) as caught:
        tasks.wait("a")
    assert 'in fail_next\n    raise KeyError("poison")' in caught.value.traceback
    assert [failed.traceback for failed in tasks.failed()] == [caught.value.traceback]
    tasks.retry("a")
    with tasks.take(session, 0) as task:
        assert (tasks.cancel("a"), tasks.status("a")) == (False, "running")
        task.finish()
    assert (tasks.cancel("a"), tasks.status("a")) == (False, "done")


@pytest.mark.parametrize("state", ["waiting", "delayed", "pausing"])
def test_a_cancelled_task_does_not_run_and_frees_its_id(
    client: Client, name: str, session: Session, clock: Clock, state: str
) -> None:
    tasks = Tasks(client, name)
    tasks.submit("old", "a", delay_s=state == "delayed")
    if state == "pausing":
        fail_next(tasks, session)
    waiting = beside(tasks.wait, "a", WAIT_S)
    assert [tasks.cancel("a"), tasks.cancel("a"), tasks.status("a")] == [True, True, "cancelled"]
    with pytest.raises(TaskFailed, match="task a was cancelled"):
        waiting.result(WAIT_S)
    assert (tasks.size(), list(tasks.failed())) == ((0, 0), [])
    assert tasks.submit("new", "a", delay_s=60)
    clock.ms += 30_000
    assert (drain(tasks, session), tasks.status("a")) == ([], "delayed")
    clock.ms += 31_000
    assert tasks.take(session, 0).content == b"new"


def test_busy_workers_remove_the_entry_of_a_cancelled_task(
    client: Client, name: str, session: Session
) -> None:
    """It would keep the head of the index from moving."""
    tasks = Tasks(client, name)
    for number in range(20):
        tasks.submit("", str(number))
    tasks.cancel("1")
    for _ in range(5):
        tasks.take(session, 0).finish()
    assert len(keys(client, f"{name}/waiting/")) == 14


@pytest.mark.slow
@pytest.mark.parametrize("cancelled", [(), (2,), range(1, 14)])
def test_workers_that_have_read_the_same_entries_claim_them_in_order(
    client: Client,
    name: str,
    session: Session,
    patch_io: pytest.MonkeyPatch,
    cancelled: Sequence[int],
) -> None:
    def take() -> None:
        taken.append(int(Tasks(client, name).take(session, WAIT_S).task_id))

    def overtaken(*arguments: Any) -> bool:
        if next(rivals, None):
            take()
        return acquire(*arguments)

    tasks = Tasks(client, name)
    taken = list[int]()
    rivals = iter(range(1, 24))
    acquire = Claim.acquire
    for number in range(70):
        tasks.submit("", str(number))
    for task in [tasks.take(session, 0) for _ in range(24)]:
        task.give_back()  # leaves idle workers, so that a claim has many candidates
    for number in cancelled:
        tasks.cancel(str(number))
    patch_io.setattr(Claim, "acquire", overtaken)
    take()
    assert taken == [number for number in range(70) if number not in cancelled][:24]


@pytest.mark.slow
def test_delayed_tasks_join_the_queue_at_their_time(
    client: Client, name: str, session: Session, clock: Clock
) -> None:
    tasks = Tasks(client, name)
    many = [f"m/{number:02}" for number in range(70)]
    tasks.submit("", "year", delay_s=365 * 86_400)
    for task_id in many:
        tasks.submit("", task_id, delay_s=60)
    tasks.submit("", "soon", delay_s=1)
    assert not tasks.submit("", "soon")
    assert (tasks.size(), drain(tasks, session)) == ((72, 0), [])
    assert client.get(f"{name}/claims/soon"), "workers of earlier releases would take it"
    for pause_s, due in ((2, ["soon"]), (60, many), (86_400, []), (365 * 86_400, ["year"])):
        clock.ms += 1000 * pause_s
        assert drain(tasks, session) == due
    assert tasks.size() == (0, 0)


def test_a_waiting_worker_wakes_for_a_delayed_task(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    tasks.submit("", "late", delay_s=3600)
    waiting = beside(tasks.take, session, 2 * WAIT_S)
    until(lambda: keys(client, f"{name}/workers/"))
    tasks.submit("", "early", delay_s=0.05)
    assert waiting.result(WAIT_S).task_id == "early"


@dataclass
class Resize:
    image: str
    width: int


def test_contents_and_results_have_types(client: Client, name: str, session: Session) -> None:
    tasks = Tasks(client, name, content=Resize, result=list[int], attempts=1)
    Tasks(client, name).submit("no JSON", "bad")
    with pytest.raises(ValueError, match="int"):
        tasks.submit(Resize("cat", "wide"), "wrong")
    tasks.submit(Resize("cat", 4), "good")
    with tasks.take(session, 0) as task:
        assert task.content == Resize("cat", 4)
        with pytest.raises(ValueError, match="int"):
            task.finish(["four"])
        task.finish([4, 3])
    assert tasks.wait("good") == [4, 3]
    assert [one.content for one in tasks.failed()] == [b"no JSON"]


@pytest.mark.parametrize(
    ("kind", "content"), [(str, b"cat"), (Resize, Resize(b"cat", 4)), (list[bytes], ["Y2F0"])]
)
def test_bytes_and_text_are_not_taken_for_each_other(
    client: Client, name: str, kind: Any, content: Any
) -> None:
    with pytest.raises(ValueError, match="bytes"):
        Tasks(client, name, content=kind).submit(content, "a")
    assert Tasks(client, name, content=list[bytes]).submit([b"cat"], "a")


def test_the_largest_task_can_fail_and_be_retried(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    content = bytes(1536 * 1024 - 2_000)
    tasks.submit(content, "a")
    tasks.take(session, 0).fail("long " * 400, retry=False)
    assert (tasks.size(), [one.content == content for one in tasks.failed()]) == ((0, 0), [True])
    assert tasks.retry("a")


@pytest.mark.parametrize(
    "options", [{"attempts": 0}, {"backoff_s": -1}, {"result_ttl_s": float("inf")}]
)
def test_a_wrong_option_is_named(client: Client, options: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(options))):
        Tasks(client, "tasks", **options)


def test_an_id_that_is_no_text_is_explained(client: Client) -> None:
    with pytest.raises(TypeError, match="not int: convert it first"):
        Tasks(client, "tasks").submit("", 17)


def test_results_share_a_lease_that_outlasts_their_ttl(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name, result_ttl_s=3600)
    for task_id in "ab":
        tasks.submit("", task_id)
    drain(tasks, session)
    (lease,) = {kv.lease for kv in client.range(f"{name}/done/", prefix=True)}
    assert client.time_to_live(lease).granted_s == 3960
    client.revoke(lease)
    assert tasks.submit("", "a")
    assert drain(tasks, session) == ["a"]
    assert tasks.wait("a") == b""


@pytest.mark.slow
def test_order_holds_across_pages_and_past_long_tasks(
    client: Client, name: str, session: Session
) -> None:
    """The ids sort backwards, and every object starts without knowledge of the queue."""
    ids = [str(999 - number) for number in range(140)]
    for task_id in ids:
        Tasks(client, name).submit("", task_id)
    with Session(client) as slow:
        for number, task_id in enumerate(ids):
            task = Tasks(client, name).take(session if number % 50 else slow, 0)
            assert task.task_id == task_id
            if number % 50:
                task.finish()
        client.revoke(slow.lease_id)
    assert drain(Tasks(client, name), session) == ids[::50]
    assert keys(client, f"{name}/waiting/") == []


def test_a_queue_can_be_emptied_by_deleting_keys(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    for prefix in ("/todo/", "/"):
        for number in range(70):
            tasks.submit("", str(number))
        client.delete(name + prefix, prefix=True)
        tasks.submit("", "69")
        assert drain(tasks, session) == ["69"]
        tasks.forget("69")


def test_a_deleted_task_whose_id_is_used_again_does_not_block_the_queue(
    client: Client, name: str, session: Session, clock: Clock
) -> None:
    tasks = Tasks(client, name)
    tasks.submit("first", "a", delay_s=1)
    client.delete(f"{name}/todo/a")
    tasks.submit("second", "a", delay_s=2)
    clock.ms += 3000
    assert tasks.take(session, 0).content == b"second"
    assert keys(client, f"{name}/until/") == []
    tasks.submit("next year", "b", delay_s=3e7)
    client.delete(f"{name}/todo/b")
    tasks.submit("now", "b")
    assert tasks.take(session, 0).content == b"now"


def test_a_retried_task_keeps_its_own_number_of_attempts(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    tasks.submit("", "a", attempts=1)
    for _ in range(2):
        fail_next(tasks, session)
        assert tasks.retry("a")


def test_a_queue_in_a_namespace_works_with_the_programs_session(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client.namespaced(f"{name}/"), "q")
    taking = beside(tasks.take, session, WAIT_S)
    until(lambda: keys(client, f"{name}/q/workers/"))
    tasks.submit("", "a")
    task = taking.result(WAIT_S)
    assert task.claim()
    task.finish("done")
    assert (tasks.wait("a"), keys(client, "q/")) == (b"done", [])


def test_a_task_is_not_begun_after_its_claim_was_withdrawn(
    client: Client, endpoint: str, name: str, patch_io: pytest.MonkeyPatch
) -> None:
    """The client is closed while the answer to the claim is on its way."""
    Tasks(client, name).submit("", "a")
    with Client(endpoint, timeout_s=WAIT_S) as closing:
        session = Session(closing, 600).open()
        send = closing.txn

        def txn(*args: Any, **options: Any) -> Any:
            done = send(*args, **options)
            if client.get(f"{name}/claims/a"):
                patch_io.undo()
                closing.close()
            return done

        patch_io.setattr(closing, "txn", txn)
        with pytest.raises(SessionExpired):
            Tasks(closing, name).take(session, 0)
    assert Tasks(client, name).size() == (1, 0)


def test_a_worker_that_has_left_does_not_hold_up_the_others(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    waiting = beside(tasks.take, session, 2 * WAIT_S)
    until(lambda: keys(client, f"{name}/workers/"))
    with Session(client) as gone:
        client.put(f"{name}/workers/first", lease=gone.lease_id)
        tasks.submit("", "a")
        assert waiting.result(WAIT_S).task_id == "a"


# Lost answers ----------------------------------------------------------------------------------


def intercept_write(
    client: Client, patch: pytest.MonkeyPatch, instead: Callable[[Callable[[], object]], bytes]
) -> None:
    """Give the next write to `instead`, as a function that sends it."""
    send = client.session.call_bytes

    def call(method: Any, request: bytes, timeout_s: Any = None) -> bytes:
        if method.repeatable:
            return send(method, request, timeout_s)
        patch.undo()
        return instead(lambda: send(method, request))

    patch.setattr(client.session, "call_bytes", call)


def test_a_claim_and_a_result_whose_answers_were_lost_count_once(
    client: Client, name: str, session: Session, patch_io: pytest.MonkeyPatch
) -> None:
    def lose_answer(send: Callable[[], object]) -> bytes:
        send()
        raise Unavailable("the connection broke")

    tasks = Tasks(client, name)
    for task_id in "ab":
        tasks.submit(task_id * 3, task_id)
    intercept_write(client, patch_io, lose_answer)
    task = tasks.take(session, WAIT_S)
    assert (task.content, task.attempt, tasks.size()) == (b"aaa", 1, (2, 1))
    assert client.txn([task.condition()])
    intercept_write(client, patch_io, lose_answer)
    task.finish("done")
    assert (tasks.wait("a"), tasks.size()) == (b"done", (1, 0))


@pytest.mark.parametrize("is_late", [False, True])
def test_a_claim_that_timed_out_leaves_the_task_to_others(
    client: Client, name: str, session: Session, patch_io: pytest.MonkeyPatch, is_late: bool
) -> None:
    """A paused member applies it before the worker gives up, or afterwards."""
    late: list[Callable[[], object]] = []

    def time_out(send: Callable[[], object]) -> bytes:
        late.append(send if is_late else lambda: None)
        if not is_late:
            send()
        raise DeadlineExceeded("no answer")

    tasks = Tasks(client, name)
    tasks.submit("", "a")
    intercept_write(client, patch_io, time_out)
    with pytest.raises(DeadlineExceeded):
        tasks.take(session)
    until(lambda: keys(client, f"{name}/workers/"))
    late[0]()
    until(lambda: tasks.size() == (1, 0))
    assert tasks.take(session, 0).attempt == 1


@pytest.mark.parametrize("step", ["before the claim", "after the claim", "giving back"])
def test_a_session_that_closes_during_a_write_uses_no_attempt(
    client: Client, name: str, session: Session, patch_io: pytest.MonkeyPatch, step: str
) -> None:
    def close(send: Callable[[], Any]) -> bytes:
        answer = step == "after the claim" and send()
        beside(stopping.close).result(WAIT_S)
        return answer or send()

    tasks = Tasks(client, name, attempts=1)
    stopping = Session(client, 600).open()
    tasks.submit("", "a")
    if step == "giving back":
        with tasks.take(stopping, 0):
            intercept_write(client, patch_io, close)
    else:
        intercept_write(client, patch_io, close)
        with pytest.raises(SessionExpired):
            tasks.take(stopping, 0)
    assert drain(tasks, session) == ["a"]


def test_calls_pass_over_a_silent_member(
    client: Client, name: str, session: Session, patch_io: pytest.MonkeyPatch
) -> None:
    """Every other call times out. Work that is done must not count as a failed attempt."""
    tasks = Tasks(client, name, attempts=1, result_ttl_s=600)
    tasks.submit("", "a")
    send = client.session.call_bytes
    are_silent = cycle([True, False])

    def call(method: Any, request: bytes, timeout_s: Any = None) -> bytes:
        if next(are_silent):
            raise DeadlineExceeded("no answer")
        return send(method, request, timeout_s)

    patch_io.setattr(client.session, "call_bytes", call)
    with tasks.take(session, WAIT_S) as task:
        task.finish("done")
    assert tasks.wait("a", WAIT_S) == b"done"


def test_a_deleted_claim_frees_the_task(client: Client, name: str, session: Session) -> None:
    tasks = Tasks(client, name)
    tasks.submit("", "a")
    task = tasks.take(session, 0)
    waiting = beside(tasks.take, session, 2 * WAIT_S)
    client.delete(f"{name}/claims/a")
    again = waiting.result(WAIT_S)
    task.fail("too late", retry=False)
    with pytest.raises(NotHeld):
        task.finish()
    again.finish("done")
    assert tasks.wait("a") == b"done"


# Earlier releases, which know only `todo/`, `claims/` and `done/` --------------------------------


@pytest.mark.slow
def test_tasks_of_an_earlier_release_keep_their_order(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    ids = [str(999 - number) for number in range(70)]
    for task_id in ids:
        client.put(f"{name}/todo/{task_id}")
    tasks.submit("", "new")
    assert drain(tasks, session) == [*ids, "new"]
    client.put(f"{name}/todo/unwatched")
    assert drain(tasks, session) == ["unwatched"]
    waiting = beside(tasks.take, session, 2 * WAIT_S)
    client.put(f"{name}/todo/watched", "content")
    assert waiting.result(WAIT_S).content == b"content"


@pytest.mark.slow
def test_workers_that_are_never_idle_find_a_task_of_an_earlier_producer(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    taken = set[str]()
    tasks.submit("", "first")
    client.put(f"{name}/todo/old")
    for number in range(140):
        tasks.submit("", str(number))
        with tasks.take(session, 0) as task:
            task.finish()
            taken.add(task.task_id)
    assert "old" in taken


def test_claims_and_results_of_earlier_workers_are_respected(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    for task_id in ("done", "held", "free"):
        tasks.submit("", task_id)
    client.txn([], [delete(f"{name}/todo/done"), put(f"{name}/done/done", "old")])
    with Session(client) as old:
        claim = f"{name}/claims/held"
        assert client.txn([version(claim) == 0], [put(claim, lease=old.lease_id)])
        assert drain(tasks, session) == ["free"]
        waiting = beside(tasks.take, session, 2 * WAIT_S)
    waiting.result(WAIT_S).finish()
    assert tasks.wait("done") == b"old"
    assert keys(client, f"{name}/waiting/") == []


def test_a_deleted_task_does_not_hide_one_of_an_earlier_producer(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name)
    tasks.submit("", "next year", delay_s=3e7)
    client.txn([], [delete(f"{name}/todo/next year"), put(f"{name}/todo/old")])
    assert drain(tasks, session) == ["old"]


def test_an_earlier_producer_can_submit_a_failed_id_again(
    client: Client, name: str, session: Session
) -> None:
    tasks = Tasks(client, name, attempts=1)
    for task_id in "ab":
        tasks.submit("", task_id)
        fail_next(tasks, session)
    client.put(f"{name}/todo/a")
    client.put(f"{name}/done/b")  # an earlier worker has finished this one already
    with pytest.raises(TimeoutError):
        tasks.wait("a", 0)
    assert (list(tasks.failed()), tasks.retry("a"), tasks.retry("b")) == ([], False, False)
    assert drain(tasks, session) == ["a"]
    client.delete(f"{name}/done/a")  # as its TTL does
    assert tasks.submit("", "a")


def test_a_task_can_be_made_from_its_key(client: Client, name: str, session: Session) -> None:
    tasks = Tasks(client, name)
    tasks.submit("work", "a")
    one, other = (Task(tasks, session, client.get(f"{name}/todo/a")) for _ in range(2))
    assert [one.claim(), other.claim(), one.claim()] == [True, False, True]
    one.finish(one.content)
    assert (tasks.wait("a"), drain(tasks, session)) == (b"work", [])


EARLIER = """
import sys, corum
from corum.recipes import Session, Tasks
with corum.Client(sys.argv[1], timeout_s=60) as client, Session(client) as session:
    tasks = Tasks(client, sys.argv[2])
    for number in range(60):
        tasks.submit(f"old{number}", f"old{number}")
        with tasks.take(session, 60) as task:
            task.finish(task.content)
    for number in range(60):
        assert tasks.wait(f"new{number}", 60) == b"new%d" % number
"""


@needs_posix  # as does `make last-release`
@pytest.mark.process
def test_the_last_release_shares_a_queue(
    client: Client, endpoint: str, name: str, session: Session
) -> None:
    command = [last_command("python"), "-c", EARLIER, endpoint, name]
    tasks = Tasks(client, name)
    tasks.submit("first", "first")
    with subprocess.Popen(command) as earlier:
        until(lambda: client.get(f"{name}/done/first"))
        for number in range(61):
            if number < 60:
                tasks.submit(f"new{number}", f"new{number}")
            with tasks.take(session, WAIT_S) as task:
                task.finish(task.content)
        assert earlier.wait(WAIT_S) == 0
    done = client.range(f"{name}/done/", prefix=True)
    assert [(kv.key.rpartition(b"/")[2], kv.version) for kv in done] == [
        (kv.value, 1) for kv in done
    ]
    assert (len(done), tasks.size()) == (121, (0, 0))


@pytest.mark.parametrize("key", ["waiting/ann", "until/today/1", "head", "alarm"])
def test_a_key_of_the_program_in_the_index_is_named(
    client: Client, name: str, session: Session, key: str
) -> None:
    tasks = Tasks(client, name)
    client.put(f"{name}/{key}", "mine")
    client.put(f"{name}/todo/a")  # without an index entry, as an import leaves it
    with pytest.raises(RecipeError, match=f"the key {name}/{key} is in the index"):
        tasks.take(session, 0)
    client.delete(f"{name}/{key}")
    assert drain(tasks, session) == ["a"]
