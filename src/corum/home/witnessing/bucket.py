"""Reaches the witness's bucket from a command."""

from __future__ import annotations

import os
from collections.abc import Generator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from corum.apps.doctor.facts import Cluster
from corum.home.files import derived
from corum.home.files.layout import Home
from corum.home.witnessing.agent import duty_of
from corum.stores.errors import StoreError
from corum.witness import admin


def with_trial_of_bucket(cluster: Cluster, home: Home) -> Cluster:
    """Read the journal now: an agent at rest looks only once a minute. Raises Refused, OSError."""
    duty = duty_of(home, derived.own_roster(home))
    if duty is None or not duty.location.key:
        return cluster
    try:
        with s3_settings(duty.variables):
            closed = admin.read_journal(duty.location).closed
    except StoreError as error:
        return replace(cluster, journal_problem=str(error))
    return replace(cluster, journal_problem=closed and f"its journal is closed: {closed}")


@contextmanager
def s3_settings(variables: Mapping[str, str]) -> Generator[None]:
    """Reach the bucket as the agents do. The shell's settings may lead to another server."""

    def exchange(new: Mapping[str, str]) -> dict[str, str]:
        old = {name: os.environ.pop(name) for name in list(os.environ) if name.startswith("AWS_")}
        os.environ.update({name: new[name] for name in new if name.startswith("AWS_")})
        return old

    before = exchange(variables)
    try:
        yield
    finally:
        exchange(before)
