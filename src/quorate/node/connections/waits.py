"""Connections that wait before their next request: for a time, a read index, or the disk."""

import heapq

from quorate.kv.query import Query
from quorate.node.connections.connection import Connection
from quorate.protocol.replies import Reply
from quorate.replica.replica import Replica

MAX_WAITING_UNAUTHENTICATED = 100
"""Of clients without a login that wait as a penalty. Each one adds to the time of every turn."""
_SPARE_DEADLINES = 1_000
"""Deadlines of released connections are removed when there are this many more than others."""


class Holds:
    """The held connections of one node.

    Args:
        replica: confirms reads. These have negative tickets.
        active: gets the connections that are released, by id.

    Attributes:
        has_new_reads: whether the replica got reads since this was last cleared.
    """

    def __init__(self, replica: Replica[Query, Reply], active: dict[int, Connection]) -> None:
        self.has_new_reads = False
        self._replica = replica
        self._active = active
        self._held: dict[int, Connection] = {}  # by number
        self._deadlines: list[tuple[int, int]] = []  # a heap, with the numbers
        self._last_number = 0
        self._strangers: set[int] = set()  # the numbers of those in `delay`

    def delay(self, connection: Connection, until: int, *, is_unauthenticated: bool) -> bool:
        """Holds a connection until a time; returns False if too many strangers wait already."""
        if is_unauthenticated and len(self._strangers) >= MAX_WAITING_UNAUTHENTICATED:
            return False
        self._hold(connection, until)
        if is_unauthenticated:
            self._strangers.add(connection.hold)
        return True

    def _hold(self, connection: Connection, until: int) -> None:
        connection.hold = self._last_number = self._last_number + 1
        self._held[connection.hold] = connection
        heapq.heappush(self._deadlines, (until, connection.hold))

    def hold_for_users(self, connection: Connection, until: int) -> None:
        """Holds a connection until this node has applied all that is committed now, or a time."""
        self._hold(connection, until)
        self._replica.read(-connection.hold, None)
        self.has_new_reads = True

    def read_ready(self, ticket: int) -> None:
        """Releases the connection that has waited for this read.

        Only the second entry of a cluster tells whether it has users at all
        (`ClusterLevel.for_clients`). Until then, the connection has to ask again.
        """
        connection = self._held.get(-ticket)
        if connection is not None:
            if self._replica.raft.last_index > 1:
                connection.auth.present_for = connection.auth.asked_for
            self.release(connection)

    def deadline(self) -> int | None:
        """Returns when to call `release_due`."""
        return self._deadlines[0][0] if self._deadlines else None

    def release_due(self, now: int) -> None:
        """Releases the connections that have waited until their time."""
        while self._deadlines and self._deadlines[0][0] <= now:
            connection = self._held.get(heapq.heappop(self._deadlines)[1])
            if connection is not None:
                self.release(connection)

    def release(self, connection: Connection) -> None:
        """Lets a connection go on, if it is held."""
        if connection.hold:
            self.forget(connection)
            self._active[connection.id] = connection

    def forget(self, connection: Connection) -> None:
        """Ends the hold of a connection, if it has one."""
        if self._held.pop(connection.hold, None) is None:
            return
        self._replica.cancel_read(-connection.hold)
        self._strangers.discard(connection.hold)
        connection.hold = 0
        if not self._held or len(self._deadlines) > 2 * len(self._held) + _SPARE_DEADLINES:
            self._deadlines = sorted([each for each in self._deadlines if each[1] in self._held])
