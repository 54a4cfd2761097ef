"""Asks other nodes for the members' list, when a certificate does not fit this node's own list.

A certificate without a node's URI proves a node by its host in the members' list. A node that joins
has no list yet, and one that was down may have a list without the present leader. It would refuse
the only node that sends it a newer one.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence

from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, read_status
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId
from quorate.server.ports.peer_links import PeerLinks

INQUIRY_PAUSE_S = 1.0
"""The shortest time between two inquiries."""
REFUSED_PAUSE_S = 60.0
"""The pause after all answers were refusals: failed logins slow down those of the same address."""
_ANSWER_TIMEOUT_S = 2.0

log = logging.getLogger("quorate")


async def inquire_when_needed(
    links: PeerLinks,
    cluster_id: str,
    servers: Callable[[], Sequence[str]],
    access: Callable[[], Access],
) -> None:
    """Runs until it is cancelled.

    Args:
        links: report when a list is needed, and get it.
        cluster_id: identifies this node's cluster.
        servers: returns the client addresses of the nodes to ask.
        access: returns how to log in there.
    """
    while True:
        await links.has_unknown_host.wait()
        answers = await asyncio.gather(*(_ask(server, access()) for server in servers()))
        statuses = [answer for answer in answers if isinstance(answer, NodeStatus)]
        refusals = [str(answer) for answer in answers if isinstance(answer, AccessRefusedError)]
        for status in statuses:
            if status.cluster_id == cluster_id and status.members:
                addresses = {NodeId(member.id): member.peer_address for member in status.members}
                links.members_reported(addresses, status.configuration_index)
        links.has_unknown_host.clear()
        if refusals and not statuses:
            log.warning("cannot ask for the members' list: %s", "; ".join(refusals))
            await asyncio.sleep(REFUSED_PAUSE_S)
        else:
            await asyncio.sleep(INQUIRY_PAUSE_S)


async def _ask(server: str, access: Access) -> NodeStatus | NoAnswerError:
    try:
        return await read_status(server, timeout_s=_ANSWER_TIMEOUT_S, access=access)
    except NoAnswerError as error:
        return error
