"""Whether other machines can connect to a node at its addresses, and what to do if not."""

from collections.abc import Sequence
from typing import NamedTuple

from quorate.protocol.addresses import is_loopback, parse_address
from quorate.protocol.status import NodeStatus


class Advice(NamedTuple):
    """What is wrong with an address, and what to do."""

    cause: str
    action: str


def is_hidden_from_peers(status: NodeStatus) -> bool:
    """Whether a node listens for other nodes only inside its machine."""
    return bool(status.peer_sockets) and _are_local(status.peer_sockets)


def unreachable_reason(status: NodeStatus, others: Sequence[str]) -> Advice | None:
    """Returns why no other machine can connect to a node.

    On Debian, `/etc/hosts` gives a machine's own name the address 127.0.1.1.

    Args:
        status: the node's status.
        others: the known addresses of other nodes.

    Returns:
        None if other machines can connect, or if all nodes run on one machine.
    """
    places = (
        (status.peer_address, status.peer_sockets),
        (status.client_address, status.client_sockets),
    )
    hidden = {address: sockets for address, sockets in places if sockets and _are_local(sockets)}
    if not hidden or _are_local([*hidden, *others]):
        return None
    listens = " and ".join(socket for sockets in hidden.values() for socket in sockets)
    return Advice(
        f"no other machine reaches node {status.id} at {' and '.join(hidden)}: it listens only on "
        f"{listens}, inside its machine",
        "give it the address of its machine"
        if _are_local(list(hidden))
        else "if its machine's /etc/hosts leads the name there, correct that, or say with "
        "--listen-peer and --listen-client where the node is to listen",
    )


def address_change(status: NodeStatus) -> Advice | None:
    """Returns which address of a node the member list lacks; None if it is up to date."""
    member = next((member for member in status.members if member.id == status.id), None)
    client, peer = status.client_address, status.peer_address
    if member is None or not status.peer_sockets:  # without sockets, no address is in use
        return None
    is_other_node = member.data_id not in {"", status.data_id}
    if is_other_node or (member.client_address, member.peer_address) == (client, peer):
        return None
    if status.is_embedded and member.peer_address == peer:
        return None  # the leader follows the port for operators
    known = f"the members know this node by {member.peer_address} and {member.client_address}, but "
    everywhere = [one for one in (peer, client) if parse_address(one).is_wildcard]
    if everywhere:
        return Advice(
            f"{known}it was given {' and '.join(everywhere)}, which no other machine finds",
            "give that to --listen-peer and --listen-client, and its own address to --peer and "
            "--client",
        )
    return Advice(
        f"{known}others find it at {peer} and {client} now",
        f"tell them with `quorate member set-address {status.id} {client} {peer}`",
    )


def _are_local(addresses: Sequence[str]) -> bool:
    return all(map(is_loopback, addresses))
