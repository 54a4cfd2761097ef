"""Takes a majority away under steady writes, and checks that few of the writes end in doubt.

A write that enters a log during an outage gets `UNKNOWN`, and may be executed long afterwards. So
once the outage is known, nodes, links and Clerks must withhold new writes. A normal failover is
no such outage, and must fail no write.
"""

import enum
import random
from collections import Counter
from functools import partial
from typing import Final

from quorate.simulator.cluster import SECOND_US
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.throttled_locks import NOT_EXECUTED, Routes
from quorate.verification.swarm.unequal_speeds import BusyCluster
from quorate.verification.swarm.workloads.direct_clients import DirectClients, Outcome, UniqueWrite

_OUTAGE_US: Final = 9 * SECOND_US
_PAUSE_US: Final = 50_000
"""The average time between two writes on each route."""
_TIMEOUT_US: Final = 3 * SECOND_US
"""A write that begins this close to the end of the outage may be sent in the recovery."""
_MAX_LATE_DOUBTS: Final = 3
"""A write may reach its deadline just while a node is returning it. A node may also shed the link
just while a batch is on its way. All writes of that batch count as one."""
_RECOVERY_US: Final = 5 * SECOND_US


class Loss(enum.Enum):
    """What fails. The value also says from when on hardly a write may end in doubt."""

    FOLLOWERS_KILLED = ("both followers are killed", 300_000)
    """The leader knows at once. But a reply may wait for that of a write which was in flight."""
    FOLLOWERS_FROZEN = ("both followers are frozen", 1_500_000)
    """The leader appends writes until it steps down."""
    LEADER_AND_FOLLOWER_KILLED = ("the leader and a follower are killed", 300_000)
    LEADER_KILLED = ("the leader is killed", 0)
    LEADER_FROZEN = ("the leader is frozen", 0)

    def __init__(self, text: str, known_after_us: int) -> None:
        self.text = text
        self.known_after_us = known_after_us


class LostMajority:
    """One cluster that suffers one loss. The seed determines everything that happens."""

    def __init__(self, seed: int, loss: Loss) -> None:
        self.counts = Counter[tuple[str, Outcome]]()
        """The writes that have ended, by route and outcome."""
        self._loss = loss
        self._rng = rng = random.Random(f"{loss.text} in {seed}")
        self._cluster = cluster = BusyCluster(seed=rng.getrandbits(64), step_ns=0)
        cluster.start()
        self._routes = Routes(cluster)
        self._clients = DirectClients(cluster, rng)
        self._lost_at = cluster.now + SECOND_US + rng.randrange(SECOND_US)
        self._ends_at = self._lost_at + _OUTAGE_US
        self._doubtful: set[int] = set()  # when a write began, or its batch was interrupted

    def run(self) -> None:
        """Raises `HistoryError` if a reply is false, or a write has failed without need."""
        cluster = self._cluster
        leader, (follower, other) = cluster.leader, cluster.followers
        is_failover = self._loss in (Loss.LEADER_KILLED, Loss.LEADER_FROZEN)
        victims = {
            Loss.FOLLOWERS_KILLED: [follower, other],
            Loss.FOLLOWERS_FROZEN: [follower, other],
            Loss.LEADER_AND_FOLLOWER_KILLED: [leader, other],
        }.get(self._loss, [leader])
        for route in ("link", "clerk", "follower" if leader in victims else "leader"):
            self._write(route)
        cluster.scheduler.at(self._lost_at, partial(self._strike, victims))
        self._routes.run(self._ends_at - cluster.now)
        for server in victims:
            if not server.is_up:
                server.start()
        self._routes.run(_RECOVERY_US)
        cluster.wait_for_agreement()
        assert cluster.leader.node is not None
        self._clients.check(cluster.leader.node)
        if is_failover and any(outcome is not Outcome.ACKNOWLEDGED for _, outcome in self.counts):
            raise HistoryError(f"writes have failed although only {self._loss.text}")
        known_at = self._lost_at + self._loss.known_after_us
        late = [each for each in self._doubtful if known_at <= each < self._ends_at - _TIMEOUT_US]
        if len(late) > _MAX_LATE_DOUBTS:
            raise HistoryError(
                f"{len(late)} writes have ended in doubt, although it was known that "
                f"{self._loss.text}"
            )

    def _strike(self, victims: list[SimulatedServer]) -> None:
        for server in victims:
            if self._loss in (Loss.FOLLOWERS_FROZEN, Loss.LEADER_FROZEN):
                server.pause(_OUTAGE_US)
            else:
                server.kill(power=False)

    def _write(self, route: str) -> None:
        cluster = self._cluster
        if cluster.now < self._ends_at:
            write = self._clients.new_write(None)
            self._routes.send(route, write.words, partial(self._ended, route, write, cluster.now))
            cluster.scheduler.after(self._rng.randrange(2 * _PAUSE_US), partial(self._write, route))

    def _ended(self, route: str, write: UniqueWrite, began_at: int, result: object) -> None:
        if isinstance(result, int):
            write.outcome = Outcome.ACKNOWLEDGED
        elif result == NOT_EXECUTED:
            write.outcome = Outcome.NOT_EXECUTED
        elif route == "link":
            self._doubtful.add(max(began_at, self._routes.link.interrupted_at))
        else:
            self._doubtful.add(began_at)
        self.counts[route, write.outcome] += 1


def simulate_lost_majority(seed: int) -> Counter[str]:
    """Simulates one kind of loss; returns how often each event happened, by name."""
    loss = random.Random(f"loss of {seed}").choice(list(Loss))
    LostMajority(seed, loss).run()
    return Counter({f"steady writes while {loss.text}": 1})
