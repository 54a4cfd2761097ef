"""Keeps a command from mixing the nodes of several clusters."""

import asyncio
import contextlib
from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations

from quorate.admin.errors import CommandFailure
from quorate.client.connection.access import Access
from quorate.client.connection.ask import NoAnswerError, ServerConnection, cluster_of
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.wire.cluster_identity import CLUSTER_QUERIES, ClusterIdentity, parse_identity_reply

_FOUNDED_TWICE = (
    ". If these nodes are meant to be one cluster, it was founded twice: `quorate explain` with "
    "one of them says what to do"
)
_ANSWER_TIMEOUT_S = 0.5
"""A node that hangs delays the command by this much."""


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
        for command in CLUSTER_QUERIES:
            connection.submit(command)
            if not isinstance(reply := await connection.next_reply(), ErrorReply):
                answer = parse_identity_reply(reply)
                return None if answer is None else answer.cluster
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
