"""Ambushes: faults that wait until a server becomes leader, commits, or works on a snapshot.

Some bugs appear only if a fault occurs in such a window, which is too short to hit by chance.
"""

import random
from collections.abc import Callable, Sequence

from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.machines.server import SimulatedServer

Inject = Callable[[SimulatedServer], None]
"""Injects a fault into a server."""

_MAX_SKIPPED_EVENTS = 16
"""A snapshot ambush waits for up to this many events, so that the snapshot work has started."""
_MAX_PAUSE_US = 4_000
"""The longest pause between two hits of a `SnapshotAmbush`."""


class LeaderAmbush:
    """Injects a fault into each of the next few leaders, at its election or its first commit.

    This leaves several logs that end in different terms, as in Figure 8 of the Raft paper.

    Args:
        hits: the number of leaders to hit.
    """

    def __init__(
        self,
        servers: Sequence[SimulatedServer],
        *,
        hits: int,
        inject: Inject,
        rng: random.Random,
    ) -> None:
        self._servers = servers
        self._hits_left = hits
        self._inject = inject
        self._rng = rng
        self._term = max((s.node.raft.current_term for s in servers if s.node), default=0)
        self._watched: tuple[SimulatedServer, int, int] | None = None

    @property
    def is_over(self) -> bool:
        return not self._hits_left and self._watched is None

    def check(self) -> None:
        """Injects the fault if the trigger has occurred; called after each event."""
        if self._watched is not None:
            self._check_commit(*self._watched)
        if not self._hits_left:
            return
        for server in self._servers:
            node = server.node
            if node is not None and node.raft.is_leader and node.raft.current_term > self._term:
                self._term = node.raft.current_term
                self._hits_left -= 1
                if self._rng.random() < 0.5:
                    self._inject(server)
                else:
                    self._watched = server, self._term, node.raft.commit_index
                return

    def _check_commit(self, server: SimulatedServer, term: int, commit_index: int) -> None:
        raft = None if server.node is None else server.node.raft
        if raft is None or not raft.is_leader or raft.current_term != term:
            self._watched = None
        elif raft.commit_index > commit_index:
            self._watched = None
            self._inject(server)


class SnapshotAmbush:
    """Injects a fault into servers that take, send, receive or restore a snapshot.

    Args:
        hits: how many times a server is hit.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        servers: Sequence[SimulatedServer],
        *,
        hits: int,
        inject: Inject,
        rng: random.Random,
    ) -> None:
        self._scheduler = scheduler
        self._servers = servers
        self._hits_left = hits
        self._inject = inject
        self._rng = rng
        self._paused_until = 0
        self._events_to_skip = rng.randrange(_MAX_SKIPPED_EVENTS)

    @property
    def is_over(self) -> bool:
        return not self._hits_left

    def check(self) -> None:
        """Injects the fault if the trigger has occurred; called after each event."""
        if self._scheduler.now < self._paused_until or not self._hits_left:
            return
        busy = [server for server in self._servers if server.works_on_snapshots]
        if not busy:
            return
        if self._events_to_skip:
            self._events_to_skip -= 1
            return
        self._hits_left -= 1
        self._paused_until = self._scheduler.now + self._rng.randrange(1, _MAX_PAUSE_US)
        self._events_to_skip = self._rng.randrange(_MAX_SKIPPED_EVENTS)
        self._inject(self._rng.choice(busy))
