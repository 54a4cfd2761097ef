"""What the clients of one process share about a cluster: its addresses, and idle sessions.

A call borrows a session, so a process has as many as it has calls at one time, however many clients
it makes. Threads need no lock: each change is one assignment, or one operation of a deque.
"""

from collections import deque

import msgspec

from quorate.client.core.outages import OutageWatch
from quorate.client.core.server_list import ServerList, joined, round_from
from quorate.wire.cluster_identity import ClusterIdentity

MAX_IDLE_SESSIONS = 10_000
MAX_IDLE_US = 50_000_000
"""A cluster may end a session that was idle for a minute. Together with a lost reply, that would
leave the outcome of a write unknown."""
MAX_CLOSED_AT_ONCE = 256
"""The requests for this number of sessions fit a socket's buffer, so closing never waits."""
CLOSING_INTERVAL_US = 10_000_000
"""A process that closes a client for each task keeps its sessions for this long."""


class BatchSession(msgspec.Struct):
    """A session of `QUORATE.OPEN`.

    Attributes:
        id: the id that the cluster assigned.
        token: a random number, because a cluster that is founded again reuses the ids.
        used_at: when its last batch began, in microseconds.
        next_seq: the number for the next command.
    """

    id: int
    token: int
    used_at: int
    next_seq: int = 1


class IdleSessions(deque[BatchSession]):
    """The sessions of one user that no call uses, the latest last."""

    def borrow(self, now: int) -> BatchSession | None:
        try:
            while now - (session := self.pop()).used_at > MAX_IDLE_US:
                pass
        except IndexError:
            return None
        return session


class KnownCluster:
    """What this process knows of the cluster at one list of addresses.

    Args:
        given: the addresses from the program.
        learns_members: whether to use the addresses that the nodes give, too.
        outages: the watch to report failures to; by default a new one.

    Attributes:
        given: the addresses from the program.
        more_addresses: those that a Clerk has learned on its main connection.
        preferred: the address to try first.
        identity: the cluster that a client has used last; None before a node has answered.
        found_at: the addresses of that cluster: its members', and the one that was used last.
    """

    def __init__(
        self,
        given: tuple[str, ...],
        *,
        learns_members: bool = True,
        outages: OutageWatch | None = None,
    ) -> None:
        self.outages = outages or OutageWatch()
        self.given = given
        self.more_addresses: tuple[str, ...] = ()
        self._learns_members = learns_members
        self.preferred = given[0]
        self.identity: ClusterIdentity | None = None
        self.found_at: tuple[str, ...] = ()
        self._idle: dict[bytes, IdleSessions] = {}
        self._process = 0
        self._closes_from = 0
        self._list = ServerList(given)

    def addresses(self) -> tuple[str, ...]:
        """Returns all addresses in the order in which to try them."""
        members = self._list.members if self._learns_members else ()
        return round_from(joined(self.given, members, self.more_addresses), self.preferred)

    def avoid(self, address: str) -> None:
        """Prefers the next address, if this one was preferred."""
        first, *others = self.addresses()
        if first == address and others:
            self.preferred = others[0]

    def learn(
        self, address: str, cluster: ClusterIdentity, index: int, members: tuple[str, ...]
    ) -> None:
        """Handles the greeting of a node that a client uses."""
        known = self.identity
        if known is None or not known.matches(cluster) or index >= self._list.as_of:
            self._list.set_members(members, as_of=index)
        self.found_at = (address, *self._list.members)
        self.identity, self.preferred = cluster, address

    def idle_sessions(self, user: bytes) -> IdleSessions:
        """Returns the sessions of the user with this name. No other user can write in them."""
        idle = self._idle
        return idle.get(user) or idle.setdefault(user, IdleSessions(maxlen=MAX_IDLE_SESSIONS))

    def close_sessions(self, now: int, user: bytes | None = None) -> list[tuple[bytes, ...]]:
        """Removes the idle sessions of a user, or of all; returns the requests that end them."""
        requests: list[tuple[bytes, ...]] = []
        if now < self._closes_from:
            return requests
        for idle in [*self._idle.values()] if user is None else [self.idle_sessions(user)]:
            while len(requests) < MAX_CLOSED_AT_ONCE and (session := idle.borrow(now)):
                requests.append((b"QUORATE.CLOSE", b"%d" % session.id, b"%d" % session.token))
                self._closes_from = now + CLOSING_INTERVAL_US
        return requests

    def enter_process(self, process: int) -> None:
        """Leaves all sessions to the parent after a fork, borrowed ones included."""
        if process != self._process:
            self._idle = {}  # first, because another thread may compare the process meanwhile
            self._process, self._closes_from = process, 0
