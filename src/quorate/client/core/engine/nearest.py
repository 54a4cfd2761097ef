"""Decides whether a process uses a nearby follower instead of the leader.

With three voters, a follower and the leader are a majority. A follower in the client's zone
therefore answers after one round trip between zones, while the leader needs two.

A node's *distance* is the shortest round trip of the last few connections to it, as the driver
reports it. The kernel measures that time, so a busy node or client does not look distant. If the
leader is near, or the driver reports no distances, nothing else happens. Otherwise:

1. A core that has lived for a while connects to each member a few times, only to measure.
2. If a follower is much nearer than the leader, one core opens a *trial* connection to it. The
   handshake asks the follower whether it answers directly (`QUORATE.DIRECT`).
3. If it does, it becomes the *near node*. All cores that follow the leader then treat the near node
   as if it led, and one of them repeats the question regularly. Subscribers and other cores move
   there too, but leave only a node that fails.
4. The near node is dropped if it fails, keeps answering no, or is no longer nearer than the leader.
   The pause before the next trial doubles each time, so that an unsteady node causes few moves.

The cores of a process share this state without a lock. A race can only repeat a measurement or a
trial, or delay a move.
"""

from typing import Final

REVIEW_US: Final = 250_000
"""How often a core with requests consults this module. A shorter-lived core measures nothing."""
MIN_GAIN_US: Final = 500
"""A follower must be this much nearer than the leader, because forwarding costs CPU time."""
MIN_RATIO: Final = 3
"""The leader must also be this many times as far away. A detour through the follower then costs
little, even if the follower lies in the opposite direction."""
MIN_SAMPLES: Final = 3
MAX_SAMPLES: Final = 8
MAX_ADDRESSES: Final = 256
MEASURE_AGAIN_US: Final = 600_000_000
MEASURE_RETRY_US: Final = 10_000_000
PATIENCE_US: Final = 1_000_000
"""The near node may answer no for this long, as it does during an election."""
MIN_PAUSE_US: Final = 1_000_000
MAX_PAUSE_US: Final = 60_000_000
MOVE_INTERVAL_US: Final = 4_000
"""Subscribers move at this pace on average, because thousands at once would stall the process."""


class NearestNode:
    """The distances to a cluster's nodes, and the node that replaces the leader, if any.

    Each `take_` method gives its task to only one of the cores that call it.
    """

    def __init__(self) -> None:
        self.node: str | None = None
        """The near node. It keeps this role if it becomes the leader."""
        self.on_trial: str | None = None
        self._samples: dict[str, tuple[int, ...]] = {}
        self._measure_at: dict[str, int] = {}
        self._trials = 0
        self._trial_at = 0
        self._pause_us = 0
        self._check_at = 0
        self._moved_at = 0
        self._doubted_at: int | None = None
        """Since when the near node has answered no."""

    # ------------------------------------------------------------------ distances

    def note_distance(self, server: str, distance_us: int, now: int) -> None:
        if len(self._samples) >= MAX_ADDRESSES:
            self._samples, self._measure_at = {}, {}
        samples = (*self._samples.get(server, ()), distance_us)[-MAX_SAMPLES:]
        self._samples[server] = samples
        self._measure_at[server] = now + MEASURE_AGAIN_US if len(samples) >= MIN_SAMPLES else now

    def take_measurement(self, server: str, now: int) -> bool:
        """Returns whether to connect to a node in order to measure its distance."""
        if now < self._measure_at.get(server, 0):
            return False
        self._measure_at[server] = now + MEASURE_RETRY_US
        return True

    def is_far(self, server: str) -> bool:
        """Whether another node could be near enough to replace this one."""
        return self._distance_us(server) >= MIN_GAIN_US

    def _distance_us(self, server: str) -> int:
        return min(self._samples.get(server, (0,)))

    def _is_measured(self, server: str) -> bool:
        return len(self._samples.get(server, ())) >= MIN_SAMPLES

    def _is_nearer(self, server: str, leader: str, *, gain_us: int, ratio: int) -> bool:
        near_us = self._distance_us(server)
        return self._distance_us(leader) >= max(near_us + gain_us, near_us * ratio)

    # ------------------------------------------------------------------ the near node

    def take_trial(self, members: tuple[str, ...], leader: str, now: int) -> str | None:
        """Returns the follower to try now. Several near followers take turns."""
        if self.node is not None or now < self._trial_at or not self._is_measured(leader):
            return None
        near = [
            each
            for each in members
            if self._is_measured(each)
            and self._is_nearer(each, leader, gain_us=MIN_GAIN_US, ratio=MIN_RATIO)
        ]
        if not near:
            return None
        self._pause_us = min(max(MIN_PAUSE_US, 2 * self._pause_us), MAX_PAUSE_US)
        self._trial_at, self._trials = now + self._pause_us, self._trials + 1
        self.on_trial = server = near[self._trials % len(near)]
        return server

    def take_check(self, now: int) -> bool:
        """Returns whether to ask the near node again whether it answers directly."""
        if now < self._check_at:
            return False
        self._check_at = now + REVIEW_US
        return True

    def take_move(self, now: int) -> bool:
        """Returns whether one more core may connect to the near node without asking a node."""
        moved_at = max(self._moved_at, now - REVIEW_US) + MOVE_INTERVAL_US
        if moved_at <= now:
            self._moved_at = moved_at
        return moved_at <= now

    def note_answer(self, server: str, now: int, *, is_direct: bool) -> None:
        """Records a node's answer to `QUORATE.DIRECT`."""
        if server == self.on_trial:
            self.node, self.on_trial = server if is_direct else None, None
        if server != self.node:
            return
        doubted_at = self._doubted_at
        if is_direct:
            self._doubted_at = None
        elif doubted_at is None:
            self._doubted_at = now
        elif now >= doubted_at + PATIENCE_US:
            self.drop(server, now)

    def reconsider(self, members: tuple[str, ...], leader: str | None, now: int) -> None:
        """Drops the near node if it was removed, or has lost much of its advantage."""
        node = self.node
        if node is None or leader is None or node == leader or not self._is_measured(leader):
            return
        is_nearer = self._is_nearer(node, leader, gain_us=MIN_GAIN_US // 2, ratio=MIN_RATIO - 1)
        if not is_nearer or (members and node not in members):
            self.drop(node, now)

    def drop(self, server: str, now: int) -> None:
        """Returns to the leader, if this is the near node."""
        if server == self.node:
            if now >= self._trial_at + MAX_PAUSE_US:  # it has been steady for a long time
                self._pause_us = MIN_PAUSE_US
            self.node, self._trial_at = None, now + self._pause_us
