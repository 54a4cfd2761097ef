"""A core's connection parameters (`Route`), and the state that cores share (`KnownCluster`).

The cores in a process share their cluster's addresses and a pool of idle sessions. Each batch of
writes borrows a session from that pool. A process therefore needs only as many sessions as it has
concurrent batches, however many clients it creates.

The shared state needs no lock, because each change is a single assignment or deque operation.
"""

from collections import deque
from collections.abc import Callable, Iterable
from itertools import chain
from typing import NamedTuple

import msgspec

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.heartbeats import SharedHeartbeats
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.nearest import NearestNode
from quorate.client.core.outages import OutageWatch
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.addresses import parse_address
from quorate.wire.cluster_identity import ClusterIdentity

MAX_IDLE_SESSIONS = 10_000
MAX_IDLE_US = 50_000_000
"""A session that was idle for longer is not reused, because the cluster may expire it after a
minute. Together with a lost reply, that would leave the outcome of a write unknown.
"""
MAX_CLOSED_AT_ONCE = 256
"""The requests to close this many sessions fit into a socket buffer, so closing never blocks."""
CLOSING_INTERVAL_US = 10_000_000
"""Idle sessions are closed at most once in this interval. A process that closes a client after
each task can therefore reuse its sessions.
"""
_DEFAULT_LOGIN = (b"AUTH", b"default", b"")
"""Returns to the default user, if that user needs no password."""


class BatchSession(msgspec.Struct):
    """A session for batches of writes, opened with `QUORATE.OPEN`.

    Attributes:
        id: the id that the cluster assigned. Both the id and the token are stored as decimal
            digits.
        token: a random number, needed because a cluster that is bootstrapped again reuses the ids.
        used_at: when the session's last batch started, in microseconds.
        next_seq: the lowest sequence number that no batch has used or skipped.
        is_lent: whether a batch is using the session.
        has_doubt: whether a write that its caller has stopped waiting for may still be executed.
    """

    id: bytes
    token: bytes
    used_at: int
    next_seq: int = 1
    is_lent: bool = False
    has_doubt: bool = False

    def retire(self) -> None:
        """Keeps batches from borrowing the session."""
        self.used_at -= MAX_IDLE_US + 1


class IdleSessions(deque[BatchSession]):
    """The pool of one user's idle sessions. The most recently returned session is last."""

    def borrow(self, now: int) -> BatchSession | None:
        try:
            while now - (session := self.pop()).used_at > MAX_IDLE_US:
                pass
        except IndexError:
            return None
        return session


class MemberList(NamedTuple):
    """The members' addresses, as a node has sent them."""

    addresses: tuple[str, ...] = ()
    as_of: int = 0
    """A log index, which grows with each change of the members."""


class KnownCluster:
    """What this process knows about the cluster at the addresses given by the application."""

    def __init__(
        self,
        given: tuple[str, ...],
        *,
        outages: OutageWatch | None = None,
        nearest: NearestNode | None = None,
        read_date_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        assert given, "parse_servers refuses an empty list"
        self.read_date_ms = read_date_ms
        """Returns the Unix time, which only `late_replies` needs."""
        self.outages = outages or OutageWatch()
        self.nearest = nearest or NearestNode()
        self.given = given
        self.members = MemberList()
        self.preferred = given[0]
        """The node most recently chosen, unless a core has chosen it to follow the leader."""
        self.leader: str | None = None
        """The node most recently chosen by a core that follows the leader."""
        self.missed_leader: str | None = None
        """The leader that a core has waited for in vain, until any core reaches a leader."""
        self.last_silent = ("", 0)
        """The last silent node that a hedged connection has replaced, and when."""
        self.timed_out_at: dict[str, int] = {}
        """When an attempt to connect to a node last timed out, until a core chooses that node."""
        self.heartbeats = SharedHeartbeats()
        self.identity: ClusterIdentity | None = None
        """The cluster that was used last; None before a node has served."""
        self.found_at: tuple[str, ...] = ()
        """That cluster's addresses: the address used last, and those of the members."""
        self._idle: dict[bytes, IdleSessions] = {}
        self._process = 0
        self._closes_from = 0

    def learn(self, address: str, cluster: ClusterIdentity, members: MemberList) -> None:
        """Records the cluster identity and the members that a node in use has reported."""
        known = self.identity
        if known is None or not known.matches(cluster) or members.as_of > self.members.as_of:
            self.members = members
        self.identity, self.found_at = cluster, (address, *self.members.addresses)

    def pass_over(self, failed: str, servers: tuple[str, ...]) -> None:
        """Makes new cores start at another of the servers.

        A partitioned node still completes handshakes, and a core may end before it has chosen
        another node. An application that retries on a new core must not meet that node each time.
        """
        if self.leader == failed:
            self.leader = None
        if self.preferred == failed:
            self.preferred = round_from(servers, failed, skip=1)[0]

    def idle_sessions(self, user: bytes) -> IdleSessions:
        """Returns a user's idle sessions. No other user can write in these sessions."""
        idle = self._idle
        return idle.get(user) or idle.setdefault(user, IdleSessions(maxlen=MAX_IDLE_SESSIONS))

    def close_sessions(self, now: int, user: bytes) -> list[tuple[bytes, ...]]:
        """Removes the idle sessions of a user; returns the requests that end them."""
        requests: list[tuple[bytes, ...]] = []
        if now < self._closes_from:
            return requests
        idle = self.idle_sessions(user)
        while len(requests) < MAX_CLOSED_AT_ONCE and (session := idle.borrow(now)):
            requests.append((b"QUORATE.CLOSE", session.id, session.token))
            self._closes_from = now + CLOSING_INTERVAL_US
        return requests

    def enter_process(self, process: int) -> None:
        """Forgets all sessions and subscribers after a fork, because they belong to the parent."""
        if process != self._process:
            self._idle = {}  # first, because another thread may check `_process` at any time
            self.heartbeats.clear()
            self._process, self._closes_from = process, 0


class Profile(NamedTuple):
    """The state that the handshake gives each connection."""

    login: Arguments = ()
    """The `AUTH` command; empty for no login."""
    database: int = 0
    protocol: int = 2
    name: bytes = b""
    library: tuple[bytes, ...] = ()
    """The name and version for `CLIENT SETINFO`, which a node may reject."""
    selecting_login: Arguments = ()
    """The earlier login that selected the database, if the user of `login` may not `SELECT`."""

    def __repr__(self) -> str:
        return f"Profile(database={self.database}, protocol={self.protocol})"  # no password

    def with_database(self, database: int) -> Profile:
        """Returns the profile after a successful `SELECT`."""
        return Profile(self.login, database, self.protocol, self.name, self.library)

    def with_login(self, login: Arguments, *, may_select: bool = True) -> Profile:
        """Returns the profile after a successful `AUTH`, which keeps the selected database."""
        earlier = () if may_select else self.selecting_login or self.login or _DEFAULT_LOGIN
        return Profile(login, self.database, self.protocol, self.name, self.library, earlier)

    def commands(self) -> list[Arguments]:
        """Returns the commands that follow the login."""
        commands: list[Arguments] = []
        if self.protocol != 2:
            commands.append((b"HELLO", b"%d" % self.protocol))
        if self.name:
            commands.append((b"CLIENT", b"SETNAME", self.name))
        if self.database:
            select = (b"SELECT", b"%d" % self.database)
            earlier = self.selecting_login
            commands += [earlier, select, self.login] if earlier else [select]
        fields = zip((b"LIB-NAME", b"LIB-VER"), self.library, strict=False)
        return commands + [(b"CLIENT", b"SETINFO", name, text) for name, text in fields if text]


class Route(NamedTuple):
    """A core's connection parameters. All cores of a client share `cluster` and `pin`."""

    cluster: KnownCluster
    pin: ClusterPin
    settings: ClerkSettings = ClerkSettings()
    profile: Profile = Profile()
    follows_leader: bool = False
    """Whether to prefer the leader or the near node, or to use the first node that answers."""
    may_move: bool = True
    """Whether a leader that answers late takes over, and a replaced connection drains.

    If False, use only `send_alone`.
    """
    hedges: bool = True
    """Whether a hedged connection may replace a silent node before the reply timeout."""
    first: str | None = None
    """The node to try first; by default the one that another core has chosen last."""
    required: bytes = b""
    """A command for the handshake. A node that rejects it is not used, even if it leads."""


def joined(*lists: Iterable[str]) -> tuple[str, ...]:
    """Concatenates address lists in order, and removes duplicates."""
    return tuple(dict.fromkeys(chain(*lists)))


def round_from(servers: tuple[str, ...], server: str, *, skip: int = 0) -> tuple[str, ...]:
    """Rotates `servers` to start `skip` places after `server`, if `server` is in the list."""
    first = servers.index(server) + skip if server in servers else 0
    return servers[first:] + servers[:first]


def addresses_in(items: Iterable[object]) -> tuple[str, ...]:
    """Returns the valid addresses in a node's reply, without duplicates."""
    texts = [item.decode(errors="replace") for item in items if isinstance(item, bytes)]
    return joined(filter(address_or_none, texts))


def address_or_none(text: str) -> str | None:
    try:
        parse_address(text)
    except ValueError:
        return None
    return text
