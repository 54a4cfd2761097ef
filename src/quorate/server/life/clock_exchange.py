"""Reads the clocks of this machine and of the other nodes, for `node.cluster.wall_clocks`."""

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial

from quorate.node.node import Node
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.server.ports.peer_links import PeerLinks
from quorate.server.ports.peer_protocol import PeerProtocol
from quorate.server.tasks import running_tasks
from quorate.wire.clock_message import ClockAnswer, ClockMessage, ClockQuestion

READ_PERIOD_S = 0.5


@contextlib.contextmanager
def reading_clocks(node: Node, links: PeerLinks) -> Iterator[None]:
    """Reads the clocks periodically, so that the node notices when one of them is set."""
    links.on_clock_message = partial(_receive, node)
    with running_tasks(_keep_asking(node, links)):
        yield


async def _keep_asking(node: Node, links: PeerLinks) -> None:
    while True:
        await asyncio.sleep(READ_PERIOD_S)
        before = monotonic_us()
        answer = ClockAnswer(before, wall_clock_ms(), 0)
        node.level.dates.answered(node.raft.me, answer, monotonic_us())
        for link in links.outgoing():
            link.send_clock_message(ClockQuestion(monotonic_us()))


def _receive(node: Node, link: PeerProtocol, message: ClockMessage) -> None:
    assert link.peer is not None
    dates, now = node.level.dates, monotonic_us()
    if isinstance(message, ClockQuestion):
        date_ms = dates.date_as_leader(now) or 0
        link.send_clock_message(ClockAnswer(message.asked_at, wall_clock_ms(), date_ms))
    else:
        dates.answered(link.peer, message, now)
