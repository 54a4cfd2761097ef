"""Decides when the driver delays work, in order to do more of it at once. There is no I/O here.

**`Batcher`: requests wait for those of other clients.**
A batch costs three nodes about 1.5 ms, however small it is: messages, syncs, and above all waking
each process. Clients that got their replies together send their next requests one after the other.
If the first request did not wait for the last, the clients would split into groups that take turns,
and each group would cost a batch. Measured with 50 connections, waiting gives 1.3 to 1.5 times as
many writes per second and reduces the median latency by a quarter.

Requests are submitted as soon as no client has sent anything between two turns, or after
`MAX_WAIT_US`. With few clients nothing waits.

**`Postponer`: a follower applies entries later, several together.**
The leader waits only for a follower's write to its log. The rest of a turn, which applies what is
committed and looks after clients, costs as much again, mostly because a process that has slept
finds little in the processor's caches. So a follower that no client uses only stores and
acknowledges most requests of its leader, and runs a whole turn with one of the later ones.

That needs no timer: a heartbeat follows, and without one the follower would not learn of the last
commit either. Any other input gets its turn at once.
"""

from typing import Final

from quorate.raft.messages import AppendEntries, PeerMessage
from quorate.raft.server_state import ServerState

MAX_WAIT_US: Final = 500
"""The longest time that a request waits for those of other clients."""
FEW_CLIENTS: Final = 3
"""After a turn with at most this many replies, requests do not wait."""

MAX_PERIOD_US: Final = 10_000
"""Messages that reach a follower this long after its last turn always get a turn."""
TURN_US: Final = 500
"""The period shrinks until a turn takes this long, since the next entry may have to wait for it."""
CLIENT_PAUSE_US: Final = 200_000
"""No turn is postponed for this time after a client has sent something."""


class Batcher:
    """Tracks whether clients are still sending."""

    def __init__(self) -> None:
        self.has_many_clients = False
        """Judged by the last turn with replies; read-only."""
        self._has_data = False
        self._until: int | None = None

    def data_arrived(self) -> None:
        """Notes that a client has sent data."""
        self._has_data = True

    def replies_sent(self, replies: int) -> None:
        """Notes how many replies this turn has sent. Their clients will soon send again."""
        if replies > 0:
            self.has_many_clients = replies > FEW_CLIENTS
            self._has_data |= self.has_many_clients

    @property
    def needs_check(self) -> bool:
        """Whether to call `should_wait` again soon, even if nothing arrives."""
        return self._has_data or self._until is not None

    def should_wait(self, now: int) -> bool:
        """Returns whether requests wait for more. Call it once in each turn of the event loop."""
        has_data, self._has_data = self._has_data, False
        if not has_data or not self.has_many_clients:
            self._until = None
        elif self._until is None:
            self._until = now + MAX_WAIT_US
        elif now >= self._until:
            self._until = None
        return self._until is not None


class Postponer:
    """Tracks until when the turns of one node may be postponed."""

    def __init__(self, raft: ServerState) -> None:
        self._raft = raft
        self._term = raft.current_term  # as of the last turn, like the next two
        self._leader = raft.leader
        self._configuration = raft.configuration
        self._ended_at = 0
        self._until = 0
        self._has_client_data = False
        self._paused_until = 0

    def data_arrived(self) -> None:
        """Notes that a client has sent data."""
        self._has_client_data = True

    def turn_ended(self, began_at: int, now: int, *, awaits_commits: bool) -> None:
        """Begins a period without turns, unless something on this node waits for commits."""
        raft = self._raft
        self._term, self._leader = raft.current_term, raft.leader
        self._configuration = raft.configuration
        if self._has_client_data:
            self._has_client_data, self._paused_until = False, now + CLIENT_PAUSE_US
        period_us = min(began_at - self._ended_at, MAX_PERIOD_US)
        self._ended_at = self._until = now
        is_needed = raft.is_leader or awaits_commits or now < self._paused_until
        # The links have to learn at once of the first entry, and of a committed configuration.
        is_settled = raft.last_index > 0 and raft.configuration_is_committed
        if is_settled and not is_needed:
            self._until += min(period_us * TURN_US // max(now - began_at, 1), MAX_PERIOD_US)

    def may_postpone(self, messages: list[PeerMessage], now: int) -> bool:
        """Whether it suffices to store and acknowledge these messages, which Raft has handled."""
        raft = self._raft
        return (
            now < self._until
            and all(type(message) is AppendEntries for message in messages)
            and raft.current_term == self._term
            and raft.leader == self._leader
            and raft.configuration is self._configuration
        )
