"""Reads that bring a node's users up to date before it authorizes a request."""

from functools import partial

from quorate.node.connections.connection import Connection
from quorate.node.connections.wait import Wait, WaitReason
from quorate.node.connections.wait_list import WaitList
from quorate.node.requests.pending import PendingRequests
from quorate.raft.server_state import ServerState


class UserReads:
    """The reads for which connections of one node wait.

    Attributes:
        waiting: the connections, by the ticket of their read; read-only.
    """

    def __init__(self, pending: PendingRequests, waits: WaitList, raft: ServerState) -> None:
        self.waiting: dict[int, Connection] = {}
        self._pending = pending
        self._waits = waits
        self._raft = raft

    def wait(self, connection: Connection, deadline: int) -> Wait:
        """Requests a read; returns the wait for it, which the caller has to begin."""
        ticket = self._pending.request_read_index()
        self.waiting[ticket] = connection
        return Wait(WaitReason.USERS, deadline, partial(self._cancel, ticket))

    def should_outwait(self, connection: Connection, now: int) -> bool:
        """Whether a long command delays the read, and the client can safely wait for its end."""
        return (
            self._pending.waits_for_long_command(now)
            and not connection.has_input_ended
            and not (
                connection.may_resend
                and (connection.has_begun_write or connection.input_room() <= 0)
            )
        )

    def read_ready(self, ticket: int) -> None:
        """Wakes the connection of a read in `waiting`.

        Only the second entry of a cluster shows whether it has users at all
        (`ClusterLevel.for_clients`). Until then, the connection has to ask again.
        """
        connection = self.waiting.pop(ticket)
        if self._raft.last_index > 1:
            connection.auth.present_for = connection.auth.asked_for
        self._waits.wake(connection, WaitReason.USERS)

    def _cancel(self, ticket: int, _now: int) -> None:
        if self.waiting.pop(ticket, None) is not None:
            self._pending.cancel_read(ticket)
