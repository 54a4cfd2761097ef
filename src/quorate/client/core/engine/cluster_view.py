"""What one core knows about its cluster: the identity, the members and the leader.

That knowledge has two sources. The core sends *cluster queries* to nodes, during each handshake and
periodically on the connection that carries its requests. The core also exchanges what it has
learned with the other cores of the process, through their common `KnownCluster`. A new core
therefore starts at a node that works, and does not have to repeat the search of the others.

`ServerChoice` stores the members and the leader, because it decides which node to try next. This
module decides what to store there, and does not know about connections.
"""

from typing import Final

from quorate.client.core.engine.cluster_pin import ClusterSearch
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.route import MemberList, Route, address_or_none, addresses_in
from quorate.client.core.engine.server_choice import ServerChoice
from quorate.wire.cluster_identity import IDENTITY_COMMAND, IdentityReply, parse_identity_reply
from quorate.wire.resp_client import ReceivedReply


class ClusterQuery:
    """A request that the engine sends for itself. Any node answers at once, from what it knows.

    Queries are compared by identity, because two queries with different meanings may have the same
    command.
    """

    def __init__(self, command: bytes) -> None:
        self._arguments: Arguments = (command,)

    def arguments(self) -> Arguments:
        return self._arguments


IDENTITY_QUERY: Final = ClusterQuery(IDENTITY_COMMAND)
LEADER_QUERY: Final = ClusterQuery(b"QUORATE.LEADER")
DIRECT_QUERY: Final = ClusterQuery(b"QUORATE.DIRECT")
SERVERS_QUERY: Final = ClusterQuery(b"QUORATE.SERVERS")
USER_QUERY: Final = ClusterQuery(b"QUORATE.CLUSTER")
"""Asks for the connection's user and for the members. Only nodes with batch sessions support it."""
_KNOWN_SILENT_US: Final = 5_000_000


class ClusterView:
    """Learns about the cluster from the replies to cluster queries, and from other cores.

    A shared value is adopted only when it has changed since this core last saw it. Otherwise a
    stale value would override, again and again, what this core has found out by itself.

    Args:
        route: the source of the pin and of the shared `KnownCluster`.
        servers: where the members and the leader are stored.
        cluster_search: decides whether the client may switch to another cluster.
        needs_batches: whether to ask for `user`, which only nodes with batch sessions report.
    """

    def __init__(
        self,
        route: Route,
        servers: ServerChoice,
        cluster_search: ClusterSearch,
        *,
        needs_batches: bool,
    ) -> None:
        self.needs_batches = needs_batches
        self.user = b""
        """The user that the core's connections are logged in as."""
        self.leader: str | None = None
        """The leader that a node has named last."""
        self.follows_leader = route.follows_leader
        self._route = route
        self._servers = servers
        self._cluster_search = cluster_search
        self._generation = route.pin.generation
        """The generation of the pin that the members in `_servers` belong to. It lags behind the
        pin between a switch to another cluster and `forget_predecessor`."""
        self._awaits_identity = False
        """Whether the cluster has no identity yet. It may gain one when its level is raised."""
        self._seen_members = MemberList()
        """The shared member list, when this core last read or wrote it."""
        self._seen_choice = ""
        """The shared choice of a node, when this core last read or wrote it."""
        self._seen_near: str | None = None
        """The near node, when `best_node` last read it."""

    # ------------------------------------------------------------------ what to ask

    def routing_queries(self) -> list[ClusterQuery]:
        """Returns the queries for the members and the leader. The leader query is always last."""
        if self.needs_batches:
            return [USER_QUERY, LEADER_QUERY]
        if self._route.settings.learns_servers:
            return [SERVERS_QUERY, LEADER_QUERY]
        return [LEADER_QUERY]

    def periodic_queries(self) -> list[ClusterQuery]:
        """Returns the queries that keep this view up to date while a node serves."""
        queries = self.routing_queries()
        return [IDENTITY_QUERY, *queries] if self._awaits_identity else queries

    # ------------------------------------------------------------------ the identity

    @property
    def has_cluster_answered(self) -> bool:
        """Whether a Quorate node at the application's addresses has ever answered this process."""
        return self._route.cluster.identity is not None

    @property
    def is_outdated(self) -> bool:
        """Whether the client has switched clusters, and `forget_predecessor` is still due."""
        return self._generation != self._route.pin.generation

    def inherit_pin(self) -> None:
        """Pins the cluster that earlier clients have used, unless this client is pinned already."""
        shared = self._route.cluster
        self._route.pin.suggest(shared.identity, shared.found_at)

    def check_identity(self, server: str, answer: IdentityReply, now: int) -> str | None:
        """Returns why a node with this identity must not be used; None if it may be.

        If the client's cluster is gone, this may switch the pin to the node's cluster.
        """
        objection = self._cluster_search.objection(server, answer, self._servers.known, now)
        if objection is None:
            self._awaits_identity = not answer.cluster.identity
        return objection

    def recheck_identity(self, reply: ReceivedReply) -> str | None:
        """Returns why a node that already serves must be left; None if it may go on."""
        answer = parse_identity_reply(reply)
        self._awaits_identity = answer is not None and not answer.cluster.identity
        if answer is None or self._route.pin.admits(answer.cluster):
            return None
        return f"it belongs to cluster {answer.cluster} now"

    def forget_predecessor(self) -> None:
        """Forgets the members of the cluster that the client has left."""
        self._generation = self._route.pin.generation
        self._servers.forget_cluster()
        self._seen_members = MemberList()

    # ------------------------------------------------------------------ the leader and the members

    @property
    def has_near_node_changed(self) -> bool:
        return self._seen_near != self._route.cluster.nearest.node

    @property
    def near_node(self) -> str | None:
        near = self._route.cluster.nearest.node
        return near if near in self._servers.members.addresses else None

    def best_node(self, leader: str | None) -> str | None:
        """Records the leader that a node has named; returns it, or the near node in its place."""
        self.leader, self._seen_near = leader, self._route.cluster.nearest.node
        return leader and (self.near_node or leader)

    def learn_best_node(self, best: str | None, *, at: str) -> bool:
        """Records the `best_node` according to the node `at`; returns whether to connect to it."""
        if best == at:
            self._route.cluster.missed_leader = None
        return self.follows_leader and self._servers.learn_leader(best, at=at)

    def learn_members(self, query: ClusterQuery, reply: ReceivedReply, *, at: str) -> bool:
        """Records the reply to `SERVERS_QUERY` or `USER_QUERY` from the node `at`.

        Returns:
            Whether that node has been removed from the cluster.
        """
        if query is USER_QUERY and isinstance(reply, list) and len(reply) > 1:
            user = reply[1]
            self.user = user if isinstance(user, bytes) else b""
            reply = reply[2:] if self._route.settings.learns_servers else None
        as_of, servers = _servers_in(reply)
        is_removed = self._servers.learn_servers(servers, as_of=as_of, at=at)
        self._share_members(at)
        return is_removed

    # ------------------------------------------------------------------ other cores

    def adopt_members(self) -> None:
        """Takes over the member list that another core has learned, if it is for this cluster."""
        shared, own = self._route.cluster, self._route.pin.cluster
        members, theirs = shared.members, shared.identity
        is_new = members != self._seen_members and self._route.settings.learns_servers
        if is_new and theirs is not None and (own is None or own.matches(theirs)):
            self._seen_members = members
            self._servers.learn_servers(members.addresses, as_of=members.as_of, at="")

    def adopt_choice(self) -> None:
        """Makes the node that another core has chosen in the meantime the next one to try."""
        self.adopt_members()
        if (choice := self._shared_choice()) != self._seen_choice:
            self._seen_choice = choice
            self._servers.suggest(choice)

    def silent_nodes(self, now: int) -> list[str]:
        """Returns the nodes for which a core has just waited in vain."""
        times = self._route.cluster.timed_out_at.copy()
        return [server for server, at in times.items() if now < at + _KNOWN_SILENT_US]

    def share_choice(self, server: str, *, is_leader: bool) -> None:
        """Tells other cores to start at this node.

        A follower also becomes the `preferred` node if it stands in for an unreachable leader.
        If that follower fails, new cores then continue behind it, instead of finding it again.
        """
        self._share_members(server)
        self._seen_choice = server
        self._route.cluster.timed_out_at.pop(server, None)
        if is_leader:
            self._route.cluster.missed_leader = None
        if self.follows_leader:
            self._route.cluster.leader = server
        if not (is_leader and self.follows_leader) or server == self._seen_near:
            self._route.cluster.preferred = server

    def share_failure(self, server: str) -> None:
        """Tells other cores not to start at this node. This core continues its own round."""
        was_up_to_date = self._shared_choice() == self._seen_choice
        self._route.cluster.pass_over(server, self._servers.known)
        if was_up_to_date:
            self._seen_choice = self._shared_choice()

    def share_silence(self, server: str, now: int) -> None:
        """Tells other cores that a hedged connection has replaced this node."""
        self._route.cluster.last_silent = (server, now)

    def _share_members(self, server: str) -> None:
        shared, own = self._route.cluster, self._route.pin.cluster
        if own is not None and not self.is_outdated:
            self.adopt_members()
            shared.learn(server, own, self._servers.members)
            self._seen_members = shared.members

    def _shared_choice(self) -> str:
        leader = self._route.cluster.leader if self.follows_leader else None
        return leader or self._route.cluster.preferred


def leader_in(reply: ReceivedReply) -> str | None:
    """Returns the address in a reply to `LEADER_QUERY`; None if it contains no valid address."""
    return address_or_none(reply.decode(errors="replace")) if isinstance(reply, bytes) else None


def _servers_in(reply: ReceivedReply) -> tuple[int, tuple[str, ...]]:
    """Returns the log index and the valid addresses in a reply to `SERVERS_QUERY`."""
    match reply:
        case [int(as_of), *addresses]:
            return as_of, addresses_in(addresses)
        case _:
            return 0, ()
