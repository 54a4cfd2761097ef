"""Decides when the driver delays work in order to batch it. This module does no I/O.

**`Batcher` holds requests briefly, so that other clients' requests can join the batch.**
On three nodes, even the smallest batch costs about 1.5 ms for messages, fsyncs and above all waking
each process. Clients that got their replies together send their next requests in quick succession.
If the first request did not wait for the last, the clients would split into alternating groups,
each with its own batch. Measured with 50 connections, waiting gives 1.3 to 1.5 times the write
throughput and reduces the median latency by a quarter.

Requests are submitted as soon as no client has sent anything between two turns, or after
`MAX_WAIT_US`. With few clients, requests never wait.

**`Postponer` lets a follower apply several entries together.**
The leader waits only for the follower's log write. The rest of a turn (applying committed entries
and serving clients) doubles the cost, mostly because the CPU caches are cold after a sleep. So a
follower without active clients only stores and acknowledges most of the leader's requests, and runs
a full turn when a later request arrives.

No timer is needed, because a heartbeat follows. Without that heartbeat the follower would not learn
of the last commit anyway. Any other input triggers a turn immediately.
"""

from typing import Final

from quorate.raft.messages import AppendEntries, PeerMessage
from quorate.raft.server_state import ServerState

MAX_WAIT_US: Final = 500
"""The maximum time that a request waits for other clients' requests."""
FEW_CLIENTS: Final = 3
"""After a turn with at most this many replies, requests do not wait."""

MAX_PERIOD_US: Final = 10_000
"""A message that reaches a follower this long after its last turn always triggers a turn."""
TURN_US: Final = 500
"""The target duration of a postponed turn, which the next entry may have to wait for.

The period between turns shrinks until this target is met.
"""
CLIENT_PAUSE_US: Final = 200_000
"""No turn is postponed for this time after a client has sent something."""


class Batcher:
    """Tracks whether clients are still sending."""

    def __init__(self) -> None:
        self.has_many_clients = False
        """Whether the last turn that sent replies sent more than `FEW_CLIENTS`. Read-only."""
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
    """Tracks how long a node's next turn may be postponed."""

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
        # The peer links must learn immediately of the first entry and of a committed configuration.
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
