"""The requests that a node sends to other members outside of Raft.

- **Relayed commands** (`QUORATE.ASK`) are sent to a member's client port on behalf of a client.
- **The member list** is fetched from the client ports when a peer's certificate does not match the
  local list. A certificate without a node URI is authenticated by the node's host in that list. A
  joining node has no list yet, and a node that was down may have a list without the current leader.
  Either would reject the only node that sends it a newer list.
- **Clock readings** are requested over the peer links, to detect when a clock is changed. The
  answers also say when the feature level may be raised.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from quorate.admin.automatic_raise import AutomaticRaise
from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, ask, read_status
from quorate.cluster.wall_clocks import AGREEMENT_MS
from quorate.node.calls.requests import RelayedCommand
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply, Reply
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId
from quorate.runtime.background import running_tasks
from quorate.runtime.clock import monotonic_us, suspended_ms, wall_clock_ms
from quorate.server.peers.connection import PeerProtocol
from quorate.server.peers.links import PeerLinks
from quorate.server.ports.node_tls import NodeTls
from quorate.wire.clock_message import ClockAnswer, ClockMessage, ClockQuestion
from quorate.wire.resp_client import ReceivedReply

RELAY_TIMEOUT_S = 2.0
"""How long another member has to answer."""

INQUIRY_PAUSE_S = 1.0
"""The minimum time between two requests for the member list."""
REFUSED_PAUSE_S = 60.0
"""The pause if every answer was a rejection. Failed logins slow all logins from an address."""
_ANSWER_TIMEOUT_S = 2.0

CLOCK_PERIOD_S = 0.5

log = logging.getLogger("quorate")


# --------------------------------------------------------------------- relayed commands


class RelayClient:
    """Sends each command over a connection of its own, with the login of its client.

    Args:
        on_reply: gets the ticket of each command and its reply, or an error in its place.
    """

    def __init__(self, tls: NodeTls | None, on_reply: Callable[[int, Reply], None]) -> None:
        self._tls = tls
        self._on_reply = on_reply
        self._tasks: set[asyncio.Task[None]] = set()

    def send(self, ticket: int, address: str, relayed: RelayedCommand) -> None:
        """Begins to send a command to the client port of a member."""
        task = asyncio.create_task(self._ask(ticket, address, relayed))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """Cancels the commands that have no reply yet."""
        for task in self._tasks:
            task.cancel()

    async def _ask(self, ticket: int, address: str, relayed: RelayedCommand) -> None:
        reply: ReceivedReply
        username, password = relayed.login or (None, None)
        access = Access(username, password, None if self._tls is None else self._tls.as_client())
        try:
            reply = await ask(address, *relayed.command, timeout_s=RELAY_TIMEOUT_S, access=access)
        except NoAnswerError as error:
            reply = ErrorReply("TRYAGAIN", str(error))
        self._on_reply(ticket, reply)


# --------------------------------------------------------------------- the member list


async def inquire_when_needed(
    links: PeerLinks,
    cluster_id: str,
    servers: Callable[[], Sequence[str]],
    access: Callable[[], Access],
) -> None:
    """Fetches the member list whenever the links need it, until cancelled.

    Args:
        servers: returns the client addresses of the nodes to ask.
    """
    while True:
        await links.has_unknown_host.wait()
        answers = await asyncio.gather(*(status_or_error(server, access()) for server in servers()))
        statuses = [answer for answer in answers if isinstance(answer, NodeStatus)]
        refusals = [str(answer) for answer in answers if isinstance(answer, AccessRefusedError)]
        for status in statuses:
            if status.cluster_id == cluster_id and status.members:
                addresses = {NodeId(member.id): member.peer_address for member in status.members}
                links.members_reported(addresses, status.configuration_index)
        links.has_unknown_host.clear()
        if refusals and not statuses:
            log.warning("cannot fetch the member list: %s", "; ".join(refusals))
            await asyncio.sleep(REFUSED_PAUSE_S)
        else:
            await asyncio.sleep(INQUIRY_PAUSE_S)


async def status_or_error(server: str, access: Access) -> NodeStatus | NoAnswerError:
    try:
        return await read_status(server, timeout_s=_ANSWER_TIMEOUT_S, access=access)
    except NoAnswerError as error:
        return error


# --------------------------------------------------------------------- clocks


@contextlib.contextmanager
def reading_clocks(node: Node, links: PeerLinks, raiser: AutomaticRaise) -> Iterator[None]:
    """Reads this machine's clock and those of the other nodes, until the context is left."""
    links.on_clock_message = partial(_receive_clock_message, node, raiser)
    with running_tasks(_ask_for_clocks(node, links, raiser)):
        yield


async def _ask_for_clocks(node: Node, links: PeerLinks, raiser: AutomaticRaise) -> None:
    reported_ms = suspended_ms()
    while True:
        await asyncio.sleep(CLOCK_PERIOD_S)
        before = monotonic_us()
        if (missed_ms := suspended_ms() - reported_ms) > AGREEMENT_MS:
            reported_ms += missed_ms
            node.level.dates.resumed(missed_ms, before)
        answer = ClockAnswer(before, wall_clock_ms(), 0)
        node.level.dates.answered(node.raft.me, answer, monotonic_us())
        for link in links.outgoing():
            link.send_clock_message(raiser.question(monotonic_us()))


def _receive_clock_message(
    node: Node, raiser: AutomaticRaise, link: PeerProtocol, message: ClockMessage
) -> None:
    assert link.peer is not None
    dates, now = node.level.dates, monotonic_us()
    if isinstance(message, ClockQuestion):
        date_ms = dates.date_as_leader(now) or 0
        link.send_clock_message(raiser.answer(message, wall_clock_ms(), date_ms))
    else:
        dates.answered(link.peer, message, now)
        raiser.answered(link.peer, message)
