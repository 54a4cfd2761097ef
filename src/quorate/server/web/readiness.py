"""`/readyz`: whether a client could be served through this node now."""

import asyncio
import contextlib

from quorate.node.findings.catalogue import FINDINGS, findings_of
from quorate.protocol.status import NodeStatus
from quorate.runtime.clock import monotonic_us
from quorate.server.running_node import RunningNode
from quorate.server.web.messages import HttpError
from quorate.server.web.node_client import NodeClient

READY_TIMEOUT_S = 0.8
"""How long the read may take. Kubernetes waits 1 s for an answer by default."""


async def why_not_ready(running: RunningNode, addresses: tuple[str, str]) -> str | None:
    """Makes a linearizable read; returns None if it succeeds, or only waits for a long command."""
    if reason := _known_obstacle(running.node.status()):
        return reason
    replica = running.node.replica
    if replica.is_working(monotonic_us()):
        return None
    with contextlib.closing(NodeClient(running.driver.clients, addresses)) as client:
        try:
            async with asyncio.timeout(READY_TIMEOUT_S):
                await client.confirm_read()
        except TimeoutError:
            if replica.is_working(monotonic_us()):
                return None
            return "no majority has confirmed a read in time, or the node is catching up"
        except HttpError as error:
            return f"a read was refused: {str(error).partition(' ')[0]}"  # the rest may be private
    return None


def _known_obstacle(status: NodeStatus) -> str | None:
    """Uses a finding's generic text, because its details may reveal addresses and paths."""
    names = {each.name for each in findings_of(status) if each.prevents_serving}
    # Without a leader there may be a more exact reason.
    for finding in sorted(FINDINGS, key=lambda finding: finding.name == "no-leader"):
        if finding.name in names:
            return f"{finding.cause} [{finding.name}]"
    if status.snapshot_receiving is not None:
        return "the node waits for a snapshot from the leader"
    if status.snapshot_restoring is not None:
        return "the node is restoring a snapshot"
    if all(member.id != status.id for member in status.members):
        return "the node is not a member of the cluster"
    return None
