"""Simulates a busy cluster whose servers apply entries at different speeds.

The bound on the majority's apply lag (`replica.flow`) holds only while a majority is connected and
advancing. So it is checked in a cluster of its own, without other faults. The check compares the
servers' actual states instead of trusting the leader's estimate.
"""

import random
from collections import Counter, deque
from collections.abc import Callable
from typing import Final

from quorate.simulator.cluster import SECOND_US, ManualClient, SentCommand, SimulatedCluster
from quorate.simulator.machines.server import Hardware, SimulatedServer
from quorate.simulator.machines.timing import Slices
from quorate.simulator.settings import HEALTHY, ServerSettings, fork
from quorate.simulator.violations import InvariantError, LivenessError
from quorate.wire.announcement import LEVELS, Levels

STEP_NS: Final = 300_000
"""The speed of a healthy server: about 50 entries a second, which keeps the simulation short."""
MAX_LAG_US: Final = 1_500_000
"""The bound on the majority's lag, once flow control has settled."""
_SETTLING_US: Final = 10 * SECOND_US
"""The slowest followers need up to 8 s for the backlog from before the leader noticed them."""
_CHECKED_US: Final = 3 * SECOND_US
_FAILOVER_US: Final = 3 * SECOND_US
_POLL_US: Final = 5_000
_SLOWDOWNS: Final = (1, 3, 3, 4, 5)


class BusyCluster(SimulatedCluster):
    """A cluster whose servers need time to apply entries, with clients that write continuously."""

    def __init__(
        self,
        size: int = 3,
        *,
        seed: int = 1,
        settings: ServerSettings = HEALTHY,
        step_ns: int = STEP_NS,
        new_slices: Callable[[], Slices] | None = None,
    ) -> None:
        rng = random.Random(f"busy cluster of {seed}")
        super().__init__(
            size,
            rng=rng,
            settings=settings,
            handshakes=True,
            draw_hardware=lambda _: Hardware(
                clock_start_us=SECOND_US,
                rng=fork(rng),
                slices=None if new_slices is None else new_slices(),
                step_ns=step_ns,
            ),
        )
        self.pause_us = 0
        """How long a client waits between a reply and its next write."""
        self.answered: list[SentCommand] = []
        self._writers: dict[ManualClient, SentCommand] = {}
        self._ahead: deque[tuple[int, int]] = deque()  # the highest applied index, and when

    def add_writer(self, server: SimulatedServer) -> None:
        self._write(self.client(server))

    def stop_writers(self) -> None:
        self._writers.clear()

    def work(self, duration_us: int) -> int:
        """Lets the clients write, and returns the majority's greatest lag in that time."""
        greatest_us = 0
        for _ in range(duration_us // _POLL_US):
            self.run(_POLL_US)
            for client, sent in self._writers.items():
                if sent.ended is not None and self.now >= sent.ended + self.pause_us:
                    self.answered.append(sent)
                    self._write(client)
            greatest_us = max(greatest_us, self._measure_lag())
        return greatest_us

    def _write(self, client: ManualClient) -> None:
        self._writers[client] = client.send("APPEND", "writes", "x")

    def _measure_lag(self) -> int:
        applied = sorted(each.node.state.last_applied if each.node else 0 for each in self.in_use)
        ahead = self._ahead
        ahead.append((applied[-1], self.now))
        while ahead and ahead[0][0] <= applied[(len(applied) - 1) // 2]:
            ahead.popleft()
        return self.now - ahead[0][1] if ahead else 0


def simulate_unequal_speeds(seed: int) -> Counter[str]:
    """Slows down random followers, and checks the lag, the replies and a failover.

    Returns:
        How often each event happened, by name.
    """
    rng = random.Random(f"unequal speeds of {seed}")
    cluster = BusyCluster(rng.choice((3, 3, 5)), seed=seed)
    earlier = rng.sample(cluster.in_use, rng.choice((0, 0, 1, 2)))
    for server in earlier:
        server.levels = Levels(1, rng.randrange(1, LEVELS.highest))
    cluster.start()
    leader = cluster.leader
    followers = cluster.followers
    rng.shuffle(followers)
    for server, slowdown in zip(
        followers, sorted(rng.choices(_SLOWDOWNS, k=len(followers))), strict=True
    ):
        server.set_speed(step_ns=slowdown * STEP_NS)
    for _ in range(rng.randint(1, 6)):
        cluster.add_writer(rng.choice((leader, followers[0])))
    cluster.work(_SETTLING_US)
    earlier_writes = len(cluster.answered)
    if (lag_us := cluster.work(_CHECKED_US)) > MAX_LAG_US:
        raise InvariantError(f"the leader ran {lag_us // 1000} ms ahead of the majority")
    replies = [each.reply for each in cluster.answered]
    if len(replies) == earlier_writes or not all(isinstance(each, int) for each in replies):
        raise LivenessError("slow followers made writes fail or stop")
    was_limited = leader.node is not None and leader.node.replica.flow.is_limiting
    cluster.stop_writers()
    leader.kill(power=False)
    cluster.call(followers[0], "SET", "after", "failover", within_us=_FAILOVER_US)
    return Counter(
        {
            "unequal speeds": 1,
            "unequal speeds: writes limited": was_limited,
            "unequal speeds: mixed levels": bool(earlier),
        }
    )
