"""Asks all nodes of a cluster for their status, some of them through other nodes."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure
from quorate.admin.one_cluster import common_cluster, only_cluster
from quorate.client.connection.access import Access
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    ask_status,
    leader_among,
    read_status,
)
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.wire.cluster_identity import ClusterIdentity


class Survey(NamedTuple):
    """The status of a cluster's nodes.

    Attributes:
        statuses: the statuses of the nodes that have answered, ordered by id.
        errors: why this machine cannot reach the other nodes, by their addresses.
    """

    statuses: list[NodeStatus]
    errors: dict[str, str]


async def survey(servers: Sequence[str], *, timeout_s: float, access: Access) -> Survey:
    """Asks the given nodes and all members that they know.

    Statuses are told apart by data id, not by node id: a member that has lost its data, or was
    replaced, shares its id with another node.

    Args:
        servers: client addresses.
        timeout_s: how long to wait for each answer.
        access: TLS and the login.
    """
    found: dict[str, NodeStatus] = {}
    reachable: list[str] = []
    errors: dict[str, str] = {}
    asked: set[str] = set()
    to_ask = set(servers)
    cluster: ClusterIdentity | None = None
    while to_ask:
        in_order = sorted(to_ask)
        answers = await ask_each(in_order, timeout_s=timeout_s, access=access)
        if not found:
            check_admitted(answers)
        cluster = cluster or common_cluster(statuses_in(answers))
        for server, answer in zip(in_order, answers, strict=True):
            if isinstance(answer, NoAnswerError):
                errors[server] = str(answer)
            elif only_cluster(cluster, [answer]):
                reachable.append(server)
                found[answer.data_id] = answer
        asked |= to_ask
        unreachable = {m.id for m in _missing(found) if m.client_address in errors}
        forwarded = await ask_through(
            reachable, sorted(unreachable), timeout_s=timeout_s, access=access
        )
        found |= {status.data_id: status for status in only_cluster(cluster, forwarded)}
        to_ask = {member.client_address for member in _missing(found)} - asked
    return Survey(sorted(found.values(), key=lambda status: (status.id, status.data_id)), errors)


def best_informed(statuses: Sequence[NodeStatus]) -> NodeStatus:
    """Returns the status of the leader, or else the one with the newest list of members."""
    # Both the list of members that a cluster starts with and the empty list of a node that has not
    # joined yet have index 0.
    newest = max(statuses, key=lambda status: (bool(status.members), status.configuration_index))
    return leader_among(statuses) or newest


def is_status_of(member: MemberStatus, status: NodeStatus) -> bool:
    """Whether a status comes from this member, and not from a node with its id and other data."""
    # The first members' data ids are not known at once. A node that knows members has its data.
    has_its_data = status.data_id == member.data_id if member.data_id else bool(status.members)
    return status.id == member.id and has_its_data


def _missing(found: Mapping[str, NodeStatus]) -> list[MemberStatus]:
    """Lists the members that these nodes know and that have not answered."""
    members = [member for status in found.values() for member in status.members]
    return [m for m in members if m.client_address and m.data_id not in found]


async def ask_through(
    servers: Sequence[str], members: Sequence[int], *, timeout_s: float, access: Access
) -> list[NodeStatus]:
    """Asks each member for its status through each of the addresses; returns the answers."""
    statuses = await asyncio.gather(
        *(
            ask_status(server, timeout_s=timeout_s, member=member, access=access)
            for member in members
            for server in servers
        )
    )
    return [status for status in statuses if status is not None]


Answer = NodeStatus | NoAnswerError


async def ask_each(servers: Sequence[str], *, timeout_s: float, access: Access) -> list[Answer]:
    """Returns the status of each node, or why there is none."""

    async def answer(server: str) -> Answer:
        try:
            return await read_status(server, timeout_s=timeout_s, access=access)
        except NoAnswerError as error:
            return error

    return await asyncio.gather(*map(answer, servers))


def statuses_in(answers: Sequence[Answer]) -> list[NodeStatus | None]:
    return [answer if isinstance(answer, NodeStatus) else None for answer in answers]


def check_admitted(answers: Sequence[Answer]) -> None:
    """Raises `CommandFailure` if a node refuses this client, and no node admits it."""
    refusals = [answer for answer in answers if isinstance(answer, AccessRefusedError)]
    if refusals and not any(statuses_in(answers)):
        raise CommandFailure(with_advice(refusals[0]))
