"""The states of one connection.

    Connecting --> Greeting --> Serving
                       |           ^
                       +-> Standby-+

The greeting logs in, and asks the node for its cluster (`cluster_pin`), which nodes there are and
which one leads. A node that names another one as the leader may stand by briefly, so that the
leader can answer first. A connection in any state but `Serving` is an attempt; several attempts may
be in progress. New requests are sent on the connection that began to serve last. An earlier one
stays open until its replies have arrived.

No request is sent before the login has succeeded: a node would execute it as the default user.
"""

from collections import deque
from typing import Any

import msgspec

from quorate.client.core.engine.cluster_view import ClusterQuery
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.server_choice import Purpose
from quorate.client.core.engine.silence import ReplyTimer


class Connecting(msgspec.Struct, eq=False):
    """The driver is making the connection."""

    number: int
    server: str
    purpose: Purpose
    deadline: int
    began_at: int


class Greeting(msgspec.Struct, eq=False):
    """Connected; no requests are sent before the node has answered the queries."""

    number: int
    server: str
    purpose: Purpose
    deadline: int
    began_at: int
    setup: deque[Arguments]
    """The unanswered commands of the profile, which were sent before the queries."""
    queries: deque[ClusterQuery]
    """The unanswered queries; the last one asks for the leader."""
    ignored_replies: int = 0
    """How many of the next replies came too early: the node is of an earlier release, and was
    asked again, first for its cluster's name."""
    is_removed: bool = False
    """The node has answered that it is no longer part of the cluster."""
    knows_leader: bool = False


class Standby(msgspec.Struct, eq=False):
    """Greeted; serves at its deadline unless the leader has answered by then."""

    number: int
    server: str
    deadline: int
    purpose: Purpose = Purpose.TURN


Attempt = Connecting | Greeting | Standby


class Serving(msgspec.Struct, eq=False):
    """Connected; requests are sent here, or were."""

    number: int
    server: str
    asked_leader_at: int
    timer: ReplyTimer
    knows_leader: bool
    """The node named a leader when it was last asked."""
    in_flight: deque[Any] = msgspec.field(default_factory=deque)
    is_new_leader: bool = False
    """The node leads, and has answered its greeting and no request yet."""
    is_failed: bool = False
    """Close this connection without waiting for its replies."""
