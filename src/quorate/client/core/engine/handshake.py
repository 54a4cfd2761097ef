"""The handshake that prepares one new connection, and checks that its node may be used.

The client sends the whole handshake at once, so it normally takes one round trip:

1. The *setup*: the login and the other commands of the `Profile`.
2. The identity query, which asks which cluster the node belongs to (see `cluster_pin`).
3. The query for the members, the command in `Route.required`, and the query for the leader. A
   nearby follower is also asked whether it answers directly (see `nearest`).

No request of the application is sent before the handshake is complete. If the login failed, the
node would execute such a request as the default user.

This module does not know about timeouts or about other connections.
"""

import enum
from collections import deque
from typing import Final, NamedTuple

from quorate.client.core.engine.cluster_pin import HAS_NO_DATA
from quorate.client.core.engine.cluster_view import (
    DIRECT_QUERY,
    IDENTITY_QUERY,
    LEADER_QUERY,
    USER_QUERY,
    ClusterQuery,
    ClusterView,
    leader_in,
)
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.route import Route
from quorate.client.core.errors import (
    CommandError,
    NoPermissionError,
    NotExecutedError,
    access_error_of,
)
from quorate.client.core.outages import UNSUPPORTED_SERVER, advice_on
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.wire.cluster_identity import parse_identity_reply
from quorate.wire.resp_client import ReceivedReply

_LEVEL_TOO_LOW: Final = (
    f"this client needs a Quorate cluster of level {Since.BATCH_SESSIONS} or later: upgrade all "
    "nodes, and run `quorate member raise-level`"
)


class HandshakeStage(enum.Enum):
    """What the next reply answers."""

    SETUP = enum.auto()
    IDENTITY = enum.auto()
    ROUTING = enum.auto()
    """A query of step 3. The node has passed the identity check."""


class HandshakeComplete(NamedTuple):
    """The node has answered everything, and belongs to the client's cluster."""

    leader: str | None
    """The leader that the node has named."""
    is_removed: bool
    """Whether the node has answered that it is no longer a member."""


class HandshakeFailed(NamedTuple):
    """The connection must be closed."""

    reason: str
    rejection: NotExecutedError | None = None
    """The error for the application if the node rejects this client, so that a retry would fail
    in the same way. None if the failure may be temporary."""


HandshakeEvent = HandshakeComplete | HandshakeFailed | None


class Handshake:
    """Interprets the replies to one handshake, and passes what it learns to the `ClusterView`.

    The node answers `_setup` first, and then `_queries`. The last query is always `LEADER_QUERY`,
    and its reply completes the handshake. The object must not be used after the handshake has
    completed or failed.
    """

    def __init__(
        self, server: str, setup: list[Arguments], route: Route, view: ClusterView
    ) -> None:
        self._server = server
        self._route = route
        self._view = view
        self._setup = deque(setup)
        """The setup commands that have no reply yet."""
        self._queries = deque([IDENTITY_QUERY, *view.routing_queries()])
        """The queries that have no reply yet."""
        self._required = ClusterQuery(route.required) if route.required else None
        self._is_removed = False
        """Whether the node has sent a member list from which it is missing."""
        if self._required is not None:
            # It follows the query for the members, so the client learns them even from a node
            # that rejects this command.
            self._queries.insert(len(self._queries) - 1, self._required)
        if server in {route.cluster.nearest.node, route.cluster.nearest.on_trial}:
            self._queries.insert(len(self._queries) - 1, DIRECT_QUERY)

    @property
    def stage(self) -> HandshakeStage:
        if self._setup:
            return HandshakeStage.SETUP
        if self._queries[0] is IDENTITY_QUERY:
            return HandshakeStage.IDENTITY
        return HandshakeStage.ROUTING

    def requests(self) -> list[Arguments]:
        """Returns the requests whose replies the handshake still needs."""
        return [*self._setup, *[query.arguments() for query in self._queries]]

    def received(self, reply: ReceivedReply, now: int) -> HandshakeEvent:
        """Handles the next reply; returns None if the handshake only waits for further replies."""
        stage = self.stage
        if isinstance(reply, ErrorReply) and _denies_access(reply):
            return self._rejected(reply)
        if stage is HandshakeStage.SETUP:
            return self._setup_answered(self._setup.popleft(), reply)
        if stage is HandshakeStage.IDENTITY:
            self._queries.popleft()
            return self._identity_answered(reply, now)
        return self._routing_answered(self._queries.popleft(), reply, now)

    def _setup_answered(self, command: Arguments, reply: ReceivedReply) -> HandshakeEvent:
        if not isinstance(reply, ErrorReply):
            return None
        is_optional = command[:2] == (b"CLIENT", b"SETINFO")
        if is_optional and (reply.code == "NOPERM" or _is_bad_setting(reply)):
            return None
        return self._rejected(reply)

    def _identity_answered(self, reply: ReceivedReply, now: int) -> HandshakeEvent:
        self._view.inherit_pin()
        answer = parse_identity_reply(reply)
        if answer is not None:
            objection = self._view.check_identity(self._server, answer, now)
            return None if objection is None else HandshakeFailed(objection)
        if reply is None:
            return HandshakeFailed(HAS_NO_DATA)
        if not isinstance(reply, ErrorReply):
            return HandshakeFailed("it names no cluster")
        if _is_unknown_command(reply):
            reason = UNSUPPORTED_SERVER
            advice = advice_on({self._server: reason})
            return self._unsuitable(reason, f"{self._server}: {reason}. {advice}")
        return HandshakeFailed(str(reply))

    def _routing_answered(
        self, query: ClusterQuery, reply: ReceivedReply, now: int
    ) -> HandshakeEvent:
        if query is LEADER_QUERY:
            return HandshakeComplete(leader_in(reply), self._is_removed)
        if query is DIRECT_QUERY:
            self._route.cluster.nearest.note_answer(self._server, now, is_direct=reply == 1)
            return None
        if query is self._required:
            if isinstance(reply, ErrorReply):
                return HandshakeFailed(str(reply), CommandError(f"{self._server}: {reply}"))
            return None
        if query is USER_QUERY and isinstance(reply, ErrorReply):
            if _is_unknown_command(reply):
                return self._unsuitable(_LEVEL_TOO_LOW, _LEVEL_TOO_LOW)
            return self._rejected(reply)
        self._is_removed = self._view.learn_members(query, reply, at=self._server)
        return None

    def _unsuitable(self, reason: str, message: str) -> HandshakeFailed:
        """Fails on a server that lacks a command. If the cluster is known, a retry may succeed."""
        if self._view.has_cluster_answered:
            return HandshakeFailed(reason)
        return HandshakeFailed(reason, NotExecutedError(message))

    def _rejected(self, reply: ErrorReply) -> HandshakeFailed:
        kind: type[NotExecutedError] | None = access_error_of(reply)
        if kind is None and self._view.needs_batches and _is_bad_setting(reply):
            kind = CommandError
        if kind is None:
            return HandshakeFailed(str(reply))
        rejection = kind(f"{self._server}: {reply}")
        rejection.reply = reply
        return HandshakeFailed(str(reply), rejection)


def _denies_access(error: ErrorReply) -> bool:
    """Whether the node wants a login or TLS. A missing permission concerns only one command."""
    return access_error_of(error) not in {None, NoPermissionError}


def _is_unknown_command(error: ErrorReply) -> bool:
    return error.text.startswith("unknown command")


def _is_bad_setting(error: ErrorReply) -> bool:
    """Whether the node rejects what the application has configured, such as its database."""
    return error.code in {"ERR", "NOPROTO"} and error.text != "max number of clients reached"
