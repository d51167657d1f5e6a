"""A clock that is wrong for a while costs neither later times nor the retention."""

import time
from dataclasses import replace
from pathlib import Path

import pytest

from corum import Client
from corum.apps.backup import points
from corum.apps.backup.log import CLOCK_SET_BACK, Header, Log, Snapshot, Timeline
from corum.common.values import NS_PER_S
from support.backups import (
    agent_thread,
    cluster_keys,
    command,
    doctor_says,
    restore,
    wait_saved,
    wrong_clock,
)
from support.servers import Server
from support.waiting import until

DAY_S = 86_400


@pytest.mark.process
@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_times_during_and_after_a_clock_that_was_ahead_are_restored(
    restarts: bool, server: Server, client: Client, store: Path, log: Log
) -> None:
    def save(text: str) -> int:
        client.put("key", text)
        return wait_saved(log, client)

    with agent_thread(log, server.endpoint) as agent:
        save("first")
        with wrong_clock(20 * DAY_S):
            during = save("while ahead")
            assert "dated ahead" in doctor_says(store)
            during_ns = log.store.modified_ns("corum-backup.head") + 1_100_000_000
            time.sleep(0.2)  # the store's clock is trusted only to a second
            save("too late")
            time.sleep(1)
            if restarts:
                agent.stopped.set()
                until(lambda: not log.head().agent)
        if not restarts:
            until(lambda: log.head().timeline.reason == CLOCK_SET_BACK)
    with agent_thread(log, server.endpoint):
        until(lambda: log.head().timeline.reason == CLOCK_SET_BACK)
        after, after_ns = save("wanted"), time.time_ns()
        save("mistake")
    assert restore(log, time_ns=after_ns)[0] == cluster_keys(client, after)
    assert restore(log, time_ns=during_ns)[0] == cluster_keys(client, during)
    assert len(points.spans(log)) == 2
    assert not doctor_says(store)
    command("backup", "verify", store)


@pytest.mark.process
@pytest.mark.slow
def test_a_clock_that_is_behind_the_stores_begins_no_timeline(
    server: Server, client: Client, log: Log
) -> None:
    with agent_thread(log, server.endpoint), wrong_clock(-DAY_S):
        for text in "abc":
            client.put("key", text)
            wait_saved(log, client)
    assert len(points.spans(log)) == 1


def written(log: Log, *timelines: list[int]) -> Header:
    """Write log files with these times, in seconds."""
    sequence, header = 0, None
    for number, times_s in enumerate(timelines, 1):
        timeline = Timeline(number, str(number), "1", sequence + 1, CLOCK_SET_BACK)
        snapshot = Snapshot("", "", 1, 0, 0, "", sequence + 1, sequence + 1)
        for time_s in times_s:
            sequence, time_ns = sequence + 1, time_s * NS_PER_S
            header = Header(sequence, 1, timeline, snapshot, 1, time_ns, 0, "", 1, 0, time_ns, "")
            log.append(replace(header, agent=""))
    return header


@pytest.mark.parametrize(
    ("timelines", "time_s", "expired", "restored"),
    [
        pytest.param([[100, 110, 9000], [130, 140]], 112, 2, 1, id="before it was ahead"),
        pytest.param([[100, 110, 9000], [130, 140, 150]], 142, 5, 2, id="after it was ahead"),
        pytest.param([[9000, 9010], [130, 140, 150]], 142, 4, 2, id="ahead at first"),
        pytest.param([[100, 9000], [130, 8995, 9005]], 9001, 4, 2, id="its date arrives"),
        pytest.param([[900, 910, 920], [5, 930, 940]], 912, 2, 1, id="before it was behind"),
        pytest.param([[900, 910, 920], [5, 930, 940]], 500, 0, 2, id="behind in a young store"),
        pytest.param([[900, 910, 920], [500, 930, 940]], 505, 0, 2, id="its wrong date expires"),
    ],
)
def test_overlapping_timelines_are_told_apart_by_when_they_were_written(
    timelines: list[list[int]], time_s: int, expired: int, restored: int, log: Log
) -> None:
    newest, time_ns = written(log, *timelines), time_s * NS_PER_S
    last = points.last_until(log, newest, time_ns)
    assert (last.sequence if last else 0) == expired
    assert points.find(log, time_ns=time_ns).span.last.timeline.number == restored
