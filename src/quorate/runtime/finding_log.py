"""Writes a line to the log when a finding begins, and when it ends."""

import asyncio
import contextlib
import logging
from collections.abc import Iterator

from quorate.node.findings.cluster import RESTART_S
from quorate.node.node import Node
from quorate.raft.server_state import ServerState
from quorate.runtime.process_setup import report_failure

CHECK_PERIOD_S = 1.0

_LOG_LEVELS = {"notice": logging.INFO, "warning": logging.WARNING, "critical": logging.ERROR}

log = logging.getLogger("quorate")


@contextlib.contextmanager
def logging_findings(node: Node) -> Iterator[None]:
    """Checks the node for findings, also while no client asks for its status."""
    watching = asyncio.create_task(_watch(node))
    watching.add_done_callback(report_failure)
    try:
        yield
    finally:
        watching.cancel()


async def _watch(node: Node) -> None:
    while True:
        await asyncio.sleep(CHECK_PERIOD_S)
        node.status()
        for finding, has_ended in node.overview.findings.take_changes():
            if has_ended:
                subject = finding.subject and f" ({finding.subject})"
                log.info("finding %s%s has ended", finding.name, subject)
            else:
                level = _LOG_LEVELS[finding.severity]
                log.log(level, "finding %s: %s: %s", finding.name, finding.cause, finding.action)


async def warn_without_leader(raft: ServerState, period_s: float = CHECK_PERIOD_S) -> None:
    """Stands in for `no-leader` on a node inside a program, which has no status."""
    misses = 0
    while True:
        await asyncio.sleep(period_s)
        misses = misses + 1 if raft.leader is None else 0
        if misses == RESTART_S:
            log.warning(
                "node %d has heard no leader for %g s: a majority of the members has to run and to "
                "reach each other",
                raft.me,
                misses * period_s,
            )
