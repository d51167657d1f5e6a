"""With --auto-promote, a learner that has caught up asks for its promotion until it gets it."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from corum import errors
from corum.server.cluster.reconfiguration import PROMOTION_PAUSE_NS, SelfPromotion

READY = {"promotes_itself": True, "me": "me", "is_learner": True, "leader": 2, "stopping": False}


def learner(**changed: object) -> tuple[SelfPromotion, Mock]:
    """The mock stands for the reads, the reconfiguration and the logger."""
    parts = Mock()
    facts = SimpleNamespace(**READY | changed, local=1)
    context: Any = SimpleNamespace(state=facts, members=facts, config=facts, ports=parts)
    return SelfPromotion(context, parts, parts), parts


@pytest.mark.parametrize(
    "changed",
    [
        {"promotes_itself": False},
        {"me": None},
        {"is_learner": False},
        {"leader": 0},
        {"stopping": 1},
    ],
)
def test_only_a_running_learner_with_a_leader_asks(changed: dict[str, object]) -> None:
    promotion, parts = learner(**changed)
    promotion.tick(0)
    assert not parts.mock_calls


def test_one_attempt_runs_at_a_time_and_each_new_reason_is_logged_once() -> None:
    promotion, parts = learner()
    outcomes = [errors.UNHEALTHY(), errors.UNHEALTHY(), errors.TIMEOUT(), None]
    for attempt, outcome in enumerate(outcomes):
        began_ns = 2 * attempt * PROMOTION_PAUSE_NS
        for now_ns in (began_ns, began_ns + PROMOTION_PAUSE_NS):
            promotion.tick(now_ns)
        assert (parts.confirm.call_count, parts.promote.call_count) == (attempt + 1, attempt)
        caught_up, _ = parts.confirm.call_args.args
        caught_up()
        member, ended = parts.promote.call_args.args
        assert member == 1
        ended(outcome)
        promotion.tick(began_ns + PROMOTION_PAUSE_NS - 1)
        assert parts.confirm.call_count == attempt + 1
    reasons = [line.kwargs.get("reason") for line in parts.logger.call_args_list]
    assert reasons == [str(errors.UNHEALTHY()), str(errors.TIMEOUT()), None]
