"""Collects the status of a cluster's nodes, and ensures that a command uses only one cluster.

A member that this machine cannot reach is queried through the other members. It is an error if the
nodes given by the user belong to different clusters. If a node of another cluster answers at a
member's address, it is ignored.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations
from typing import NamedTuple

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure
from quorate.client.connection.access import Access
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    ServerConnection,
    ask_status,
    cluster_of,
    leader_among,
    read_status,
)
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.runtime.net.connecting import is_port_closed
from quorate.wire.cluster_identity import IDENTITY_COMMAND, ClusterIdentity, parse_identity_reply

_FOUNDED_TWICE = (
    ". If these nodes are meant to be one cluster, it was founded twice: `quorate explain` with "
    "one of them says what to do"
)
_ANSWER_TIMEOUT_S = 0.5
"""A node that hangs delays the command by this much."""


class NoStatus(NamedTuple):
    """The reason why a node did not return its status."""

    text: str
    is_silent: bool = False
    """Whether there was no response, as opposed to a rejection or another program's reply."""
    is_port_closed: bool = False
    """Whether the node's machine refused the connection because no process is listening."""

    @classmethod
    def from_error(cls, error: NoAnswerError) -> NoStatus:
        cause = error.__cause__
        is_silent = isinstance(cause, OSError) and not isinstance(error, AccessRefusedError)
        return cls(str(error), is_silent, is_port_closed(cause))

    @classmethod
    def from_relay(cls, text: str) -> NoStatus:
        """Reads an error reply of `QUORATE.ASK`, which has one code for all causes."""
        return cls(text, "did not answer" in text, "Connection refused" in text)


class Survey(NamedTuple):
    """The status of a cluster's nodes."""

    statuses: list[NodeStatus]
    """The statuses of the nodes that answered, sorted by id."""
    errors: dict[str, NoStatus]
    """Why this machine cannot reach the other nodes, by their addresses."""


async def survey(servers: Sequence[str], *, timeout_s: float, access: Access) -> Survey:
    """Asks the given nodes and all members that they know; `timeout_s` is for each answer.

    Statuses are told apart by data id, not by node id: a member that has lost its data, or was
    replaced, shares its id with another node.
    """
    found: dict[str, NodeStatus] = {}
    reachable: list[str] = []
    errors: dict[str, NoStatus] = {}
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
                errors[server] = NoStatus.from_error(answer)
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


def has_majority(leader: NodeStatus, *, without: int | None = None) -> bool:
    """Whether most voters are in touch with the leader, or would be after a removal."""
    voters = [member for member in leader.members if member.votes and member.id != without]
    in_touch = [member for member in voters if member.id == leader.id or member.is_in_touch]
    return len(in_touch) > len(voters) // 2


def is_status_of(member: MemberStatus, status: NodeStatus) -> bool:
    """Whether a status comes from this member, and not from a node with its id and other data."""
    # Initial members' data ids are unknown at first. A node with a member list has its data.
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
    """Raises `CommandFailure` if some node denies this client access and none grants it."""
    refusals = [answer for answer in answers if isinstance(answer, AccessRefusedError)]
    if refusals and not any(statuses_in(answers)):
        raise CommandFailure(with_advice(refusals[0]))


# --------------------------------------------------------------------- one cluster


def common_cluster(given: Iterable[NodeStatus | None]) -> ClusterIdentity | None:
    """Returns the cluster that the given nodes belong to; None if none has answered.

    Raises:
        CommandFailure: they belong to several clusters.
    """
    return _common({f"node {s.id} at {s.client_address}": cluster_of(s) for s in given if s})


def only_cluster(
    cluster: ClusterIdentity | None, statuses: Iterable[NodeStatus | None]
) -> list[NodeStatus]:
    """Drops nodes of other clusters: one may run at the address of a former member."""
    return [s for s in statuses if s and cluster and cluster.matches(cluster_of(s))]


def check_one_cluster(servers: Sequence[str], access: Access) -> tuple[str, ...]:
    """Raises `CommandFailure` if nodes of several clusters answer. It needs no permission.

    Returns:
        The addresses in the order in which to try them. Silent nodes come last: they
        may hang, or belong to another cluster.
    """

    async def ask_all() -> list[ClusterIdentity | None]:
        return await asyncio.gather(*(_ask_cluster(server, access) for server in servers))

    if len(servers) == 1:
        return tuple(servers)
    answers = zip(servers, asyncio.run(ask_all()), strict=True)
    clusters = {server: cluster for server, cluster in answers if cluster is not None}
    _common(clusters)
    return tuple(sorted(servers, key=lambda server: server not in clusters))


async def _ask_cluster(server: str, access: Access) -> ClusterIdentity | None:
    connection = ServerConnection(server, access, timeout_s=_ANSWER_TIMEOUT_S)
    with contextlib.closing(connection), contextlib.suppress(NoAnswerError):
        await connection.open()
        connection.submit(IDENTITY_COMMAND)
        if (answer := parse_identity_reply(await connection.next_reply())) is not None:
            return answer.cluster
    return None


def _common(clusters: Mapping[str, ClusterIdentity]) -> ClusterIdentity | None:
    """Returns the one cluster of all nodes; the keys describe the nodes for the error message."""
    if all(one.matches(other) for one, other in combinations(clusters.values(), 2)):
        return max(clusters.values(), key=lambda cluster: cluster.identity, default=None)
    shown = {(each.cluster_id, each.identity): node for node, each in clusters.items()}
    has_one_name = len({name for name, _ in shown}) < len(shown)
    nodes = [
        f"{node} belongs to cluster {clusters[node] if has_one_name else name}"
        for (name, _), node in sorted(shown.items())
    ]
    raise CommandFailure(
        f"{', '.join(nodes)}: give --servers of one cluster only"
        + (_FOUNDED_TWICE if has_one_name else "")
    )
