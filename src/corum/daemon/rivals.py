"""Reports a second cluster that runs beside a recovered one.

A member dials only the members that it lists, so two recoveries of one cluster never meet in Raft.
Each may hold writes that the other lacks, so neither stops: an operator must choose.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from corum.daemon import standing
from corum.daemon.blocking_http import ask_all
from corum.daemon.settings import Settings
from corum.membership.copies import Copy
from corum.membership.lineage import KEEP_ONE, SECOND_CLUSTER, STANDING_PATH
from corum.server.node import Node
from corum.telemetry.logger import Logger

ROUND_S: Final = 10.0


def watch(node: Node, settings: Settings, logger: Logger) -> None:
    """Ask the machines of --initial-cluster from a thread, until all have joined this cluster."""
    if not standing.lineage_of(node).replaced:
        return
    config = settings.flags
    urls = [url for name, listed in config.members.items() if name != config.name for url in listed]
    tls = settings.peer_tls and settings.peer_tls.client()

    def ask(urls: Sequence[str]) -> dict[str, Copy]:
        answers = ask_all(urls, STANDING_PATH, standing.ASK_MS, tls, settings.local_address)
        return {url: found for url, answer in answers if (found := Copy.decode(answer.body))}

    own, gauge = standing.of_node(node, returns=False), node.context.ports.metrics.repairs.rivals
    arguments = own, urls, ask, gauge.set, logger
    threading.Thread(target=_look, args=arguments, name="rivals", daemon=True).start()


def _look(
    own: Copy,
    urls: Sequence[str],
    ask: Callable[[Sequence[str]], Mapping[str, Copy]],
    count: Callable[[int], None],
    logger: Logger,
) -> None:
    reported: set[int] = set()
    while urls:
        time.sleep(ROUND_S)
        answers = ask(urls)
        joined = {url for url, one in answers.items() if one.cluster == own.cluster}
        urls = [url for url in urls if url not in joined]
        rivals = {
            one.cluster: one.name
            for one in answers.values()
            if one.has_leader and one.cluster != own.cluster and own.is_related_to(one)
        }
        for cluster in rivals.keys() - reported:
            other = f"{cluster:x}"
            logger("error", SECOND_CLUSTER, other=other, member=rivals[cluster], remedy=KEEP_ONE)
        reported = set(rivals)
        count(len(rivals))
