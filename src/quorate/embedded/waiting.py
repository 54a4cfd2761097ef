"""Says why calls wait: in the log while they do, and in the error when one times out."""

import asyncio
import logging
from typing import Final

from quorate.node.node import Node

CHECK_PERIOD_S: Final = 2.0
"""A call that is found waiting in two checks in a row is logged."""
CHECKS_PER_LINE: Final = 15
"""While calls keep waiting, the line is repeated after this many checks."""

_log = logging.getLogger("quorate")


def why_calls_wait(node: Node) -> str:
    """Names the most likely reason why a node answers no calls."""
    status = node.status()
    if status.snapshot_receiving is not None or status.snapshot_restoring is not None:
        return f"node {status.id} is loading a snapshot"
    unreachable = "".join(
        f"; no connection to node {link.to}" + (link.trouble and f" ({link.trouble})")
        for link in status.links
        if not link.is_up
    )
    if status.leader is None:
        return (
            f"node {status.id} knows no leader, for which a majority of the members has to run and "
            f"to reach each other{unreachable}"
        )
    if behind := status.commit_index - status.last_applied:
        return f"node {status.id} has {behind} more entries to apply"
    return f"node {status.id} waits for its leader, node {status.leader}{unreachable}"


class WaitLog:
    """Logs when the calls of a node stop making progress, and when they go on."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._oldest: int | None = None
        self._stalled_checks = 0
        self._timer = asyncio.get_running_loop().call_later(CHECK_PERIOD_S, self._check)

    def close(self) -> None:
        """Ends the checks."""
        self._timer.cancel()

    def _check(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_PERIOD_S, self._check)
        assert self._node.local is not None
        before, self._oldest = self._oldest, self._node.local.oldest_number
        if before is not None and before == self._oldest:
            if self._stalled_checks % CHECKS_PER_LINE == 0:
                _log.warning("calls are waiting: %s", why_calls_wait(self._node))
            self._stalled_checks += 1
        elif self._stalled_checks:
            self._stalled_checks = 0
            _log.info("calls on node %d no longer wait", self._node.raft.me)
