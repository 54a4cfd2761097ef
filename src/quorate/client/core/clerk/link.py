"""The states of one connection of a Clerk.

    Connecting --> Greeting --> Serving
                       |           ^
                       +-> Standby-+

In the greeting, the Clerk asks the node for its cluster (`cluster_pin`), which nodes there are
(unless it must not learn that) and which one leads. A node that names another one as the leader
stands by briefly, so that the leader can answer first. A connection in any state but `Serving` is
an attempt; several attempts may be in progress. New calls are sent on the connection that began to
serve last. An earlier one stays open until its replies have arrived.

A login is part of the greeting, so no call is sent before it has succeeded. After a refused login,
a node would execute calls as the default user.
"""

from collections import deque

import msgspec

from quorate.client.core.clerk.requests import ClerkRequest, ClusterQuery
from quorate.client.core.clerk.server_choice import Purpose
from quorate.wire.cluster_identity import CLUSTER_QUERIES


class Connecting(msgspec.Struct, eq=False):
    """The driver is making the connection.

    Attributes:
        number: the connection's number.
        server: the node's address.
        purpose: why the Clerk connects to it.
        deadline: when the attempt times out.
    """

    number: int
    server: str
    purpose: Purpose
    deadline: int


class Greeting(msgspec.Struct, eq=False):
    """Connected; no calls are sent before the node has answered the Clerk's queries.

    Attributes:
        number: the connection's number.
        server: the node's address.
        purpose: why the Clerk connects to it.
        deadline: when the attempt times out.
        queries: the unanswered queries, in the order sent; the last one asks for the leader.
        awaits_login: the next reply answers the login, which was sent before the queries.
        ignored_replies: how many of the next replies came too early: the node is of an earlier
            release, and was asked again, first for its cluster's name.
        is_removed: the node has answered that it is no longer part of the cluster.
    """

    number: int
    server: str
    purpose: Purpose
    deadline: int
    queries: deque[ClusterQuery]
    awaits_login: bool = False
    ignored_replies: int = 0
    is_removed: bool = False


class Standby(msgspec.Struct, eq=False):
    """Greeted; serves at its deadline unless the leader has answered by then.

    Attributes:
        number: the connection's number.
        server: the node's address.
        deadline: when this node begins to serve.
        purpose: always `TURN`, since this node is not the leader.
    """

    number: int
    server: str
    deadline: int
    purpose: Purpose = Purpose.TURN


class Serving(msgspec.Struct, eq=False):
    """Connected; calls are sent here, or were.

    Attributes:
        number: the connection's number.
        server: the node's address.
        asked_leader_at: when the node was last asked which one leads.
        silent_since: when bytes last moved, or when a request was sent while no reply was due.
        checked_at: when the driver last had a chance to report that bytes have moved.
        was_idle: the connection was idle and no bytes have moved since, so that a firewall on the
            way may have forgotten it.
        in_flight: the requests without a reply, in the order sent.
        is_new_leader: the node leads, and has answered its greeting and no request yet.
        probed_for: the `silent_since` at which the node was last asked whether it is busy.
        is_failed: close this connection without waiting for its replies.
    """

    number: int
    server: str
    asked_leader_at: int
    silent_since: int
    checked_at: int
    was_idle: bool = False
    in_flight: deque[ClerkRequest] = msgspec.field(default_factory=deque)
    is_new_leader: bool = False
    probed_for: int | None = None
    is_failed: bool = False

    def bytes_moved(self, now: int) -> None:
        self.silent_since = now
        self.was_idle = False


Attempt = Connecting | Greeting | Standby

IDENTITY_QUERIES = tuple(map(ClusterQuery, CLUSTER_QUERIES))
IDENTITY_QUERY = IDENTITY_QUERIES[0]
LEADER_QUERY = ClusterQuery(b"QUORATE.LEADER")
SERVERS_QUERY = ClusterQuery(b"QUORATE.SERVERS")
