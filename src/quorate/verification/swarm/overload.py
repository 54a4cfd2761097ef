"""Overloads clusters, to test how long a node lets requests wait, and which ones it rejects.

An overload needs several seconds with a stable leader, which the other faults rarely leave. So each
`Bottleneck` gets a cluster of its own. The servers are made slow, because a high load would cost
more CPU time. A further fault may strike during the overload. Afterwards every request must
be answered, and the replies must match the final state (`workloads.direct_clients`).
"""

import enum
import random
from collections import Counter
from functools import partial
from typing import Final

from msgspec.structs import replace

from quorate.kv.work import LEAST_MAX_WORK_MS
from quorate.node.limits import NodeLimits
from quorate.raft.entry import LARGE_DATA_BYTES
from quorate.simulator.cluster import SECOND_US
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.machines.timing import EvenSlices
from quorate.simulator.settings import HEALTHY, ServerSettings, fork
from quorate.verification.swarm.throttled_locks import NOT_EXECUTED, Routes
from quorate.verification.swarm.unequal_speeds import BusyCluster
from quorate.verification.swarm.workloads.direct_clients import DirectClients, Outcome, UniqueWrite

_APPEND: Final = b"return redis.call('APPEND', KEYS[1], ARGV[1])"
_COMPARE: Final = (
    b"local a, b = ('a'):rep(1e3):rep(100), ('b'):rep(1e3):rep(100) "
    b"for i = 1, %d do local _ = a < b end " + _APPEND
)
"""This counts as slow but runs quickly, because comparing strings is charged by their length."""
_SLOW_SCRIPT: Final = _COMPARE % 4
_EXCESSIVE_SCRIPT: Final = _COMPARE % 10
"""This exceeds the lowest `max-work-ms`."""
_LONG_SCRIPT: Final = b"for i = 1, %d do redis.call('PING') end " + _APPEND
_SLICE_US: Final = 25_000
_POINTS_PER_SLICE: Final = 12
_CALLS_PER_SECOND: Final = _POINTS_PER_SLICE * SECOND_US // _SLICE_US
"""The iterations of `_LONG_SCRIPT` that take a second."""
_OVERLOAD_US: Final = 10 * SECOND_US
_HEALING_US: Final = 30 * SECOND_US
_FURTHER_FAULTS: Final = 0.7
"""The fraction of overloads during which a further fault strikes."""
_IN_SESSION: Final = 0.1
"""The fraction of calls that a link or a Clerk makes."""


class Bottleneck(enum.Enum):
    """What keeps a cluster from serving its load."""

    PROCESSORS = "slow processors"
    """Plain writes arrive faster than the servers apply them."""
    DISKS = "slow disks"
    """Few writes may be in flight, and each waits long for its fsync."""
    SLOW_SCRIPTS = "slow scripts"
    """Scripts fill their lane. If the followers are slower than the leader, it runs into debt."""
    LONG_SCRIPTS = "long scripts"
    """Single scripts stall the cluster for seconds."""


class Overload:
    """One cluster under overload. The seed and the bottleneck determine everything that happens."""

    def __init__(self, seed: int, bottleneck: Bottleneck) -> None:
        self._bottleneck = bottleneck
        self._rng = rng = random.Random(f"overload by {bottleneck.value} of {seed}")
        has_slices = bottleneck is Bottleneck.LONG_SCRIPTS or (
            bottleneck is Bottleneck.DISKS and rng.random() < 0.4
        )
        self.cluster = cluster = BusyCluster(
            seed=rng.getrandbits(64),
            settings=_draw_settings(rng, bottleneck),
            step_ns=0,
            new_slices=partial(EvenSlices, _POINTS_PER_SLICE, _SLICE_US) if has_slices else None,
        )
        cluster.start()
        self._clients = DirectClients(cluster, fork(rng))
        self._sessions = Routes(cluster)
        self._session_calls = 0  # unanswered
        self._targets = rng.sample(cluster.in_use, rng.choice((1, 1, 2)))
        self._ends_at = 0

    def run(self) -> Counter[str]:
        """Overloads the cluster, lets it recover, and checks it. Returns the events by name."""
        cluster, rng = self.cluster, self._rng
        for script in (_APPEND, _SLOW_SCRIPT) * rng.choice((0, 1, 1)):  # so that costs are known
            self._clients.call(cluster.leader, [script])
        cluster.run(SECOND_US // 4)
        self._ends_at = cluster.now + _OVERLOAD_US
        self._begin_overload()
        faults = (self._partition, self._starve, self._shut_down, self._send_large_value)
        if rng.random() < _FURTHER_FAULTS:
            cluster.scheduler.after(rng.randrange(_OVERLOAD_US * 2 // 3), rng.choice(faults))
        cluster.run(_OVERLOAD_US + rng.choice((0, 4 * SECOND_US)))
        self._recover()
        return self._clients.counts + Counter([self._bottleneck.value])

    # ------------------------------------------------------------------ the load

    def _begin_overload(self) -> None:
        rng = self._rng
        plain: list[bytes | None] = [None] * rng.choice((3, 20))
        match self._bottleneck:
            case Bottleneck.PROCESSORS:
                self._slow_down(rng.choice((150_000, 300_000)), (1, 1, 2))
                self._offer(25, (1, 5, 20, 60), [None])
            case Bottleneck.DISKS:
                self._offer(rng.choice((30, 60)), (1, 1, 2, 6), [*plain, _APPEND])
            case Bottleneck.SLOW_SCRIPTS:
                self._slow_down(rng.choice((1_000, 4_000, 12_000)), (1, 1, 4, 10))
                scripts = [None, _APPEND, *[_SLOW_SCRIPT] * 3]
                if rng.random() < 0.2:
                    leader = self.cluster.client(self.cluster.leader)
                    leader.send("CONFIG", "SET", "max-work-ms", LEAST_MAX_WORK_MS)
                    scripts.append(_EXCESSIVE_SCRIPT)
                self._offer(rng.choice((5, 20)), (1, 1, 1, 3), scripts)
            case Bottleneck.LONG_SCRIPTS:
                self._slow_down(rng.choice((0, 0, 2_000)), (1, 4))
                self._offer(rng.choice((5, 15)), (1, 1, 2, 6), [*plain, _APPEND, _SLOW_SCRIPT])
                seconds, times = rng.choice(
                    ((0.3, 20), (0.3, 30), (1, 10), (2, 5), (4.5, 2), (5, 2), (9, 1), (9, 1))
                )
                script = _LONG_SCRIPT % round(seconds * _CALLS_PER_SECOND)
                for _ in range(times):
                    call = partial(self._clients.call, rng.choice(self._targets), [script])
                    self.cluster.scheduler.after(rng.randrange(_OVERLOAD_US // 2), call)

    def _slow_down(self, step_ns: int, slowdowns: tuple[int, ...]) -> None:
        """Sets the leader's speed. The followers are slower by one of the `slowdowns`."""
        slowdown = self._rng.choice(slowdowns)
        self.cluster.leader.set_speed(step_ns=step_ns)
        for server in self.cluster.followers:
            server.set_speed(step_ns=slowdown * step_ns)

    def _offer(
        self, calls_per_s: int, lengths: tuple[int, ...], scripts: list[bytes | None]
    ) -> None:
        """Starts pipelines with these lengths and scripts until the overload ends."""
        rng = self._rng
        if self.cluster.now >= self._ends_at:
            return
        if rng.random() < _IN_SESSION:
            write = self._clients.new_write(rng.choice(scripts))
            self._session_calls += 1
            route = rng.choice(("link", "clerk"))
            self._sessions.send(route, write.words, partial(self._take_result, write))
        else:
            pipeline = rng.choices(scripts, k=rng.choice(lengths))
            self._clients.call(rng.choice(self._targets), pipeline)
        again = partial(self._offer, calls_per_s, lengths, scripts)
        self.cluster.scheduler.after(rng.randrange(1, 2 * SECOND_US // calls_per_s), again)

    def _take_result(self, write: UniqueWrite, result: object) -> None:
        self._session_calls -= 1
        if isinstance(result, int):
            write.outcome = Outcome.ACKNOWLEDGED
        elif result == NOT_EXECUTED:
            write.outcome = Outcome.NOT_EXECUTED

    # ------------------------------------------------------------------ further faults

    def _partition(self) -> None:
        cluster = self.cluster
        links = cluster.links_of(self._rng.choice((self._targets[0], *cluster.leaders)))
        cluster.network.cut(links)
        duration_us = self._rng.randrange(SECOND_US, _OVERLOAD_US)
        cluster.scheduler.after(duration_us, partial(cluster.network.restore, links))

    def _starve(self) -> None:
        """Lets a follower with clients fall behind: it gets heartbeats, but no entries."""
        cluster = self.cluster
        for server in [each for each in self._targets if each not in cluster.leaders][:1]:
            cluster.network.congest(
                link for link in cluster.links_of(server) if link[1] == server.id
            )

    def _shut_down(self) -> None:
        server = self._targets[0]
        server.leave()
        if self._rng.random() < 0.3:
            self._partition()
        self.cluster.scheduler.after(_OVERLOAD_US // 3, partial(server.kill, power=False))

    def _send_large_value(self) -> None:
        """Sends a value that takes seconds to replicate."""
        cluster, server = self.cluster, self._targets[0]
        size = LARGE_DATA_BYTES + 1
        cluster.network.limit_speed(cluster.links_of(server), size // self._rng.choice((1, 4)))
        self._clients.call(server, [None], value=bytes(size))

    # ------------------------------------------------------------------ afterwards

    def _recover(self) -> None:
        cluster = self.cluster
        cluster.network.heal()
        for server in cluster.in_use:
            _repair(server)
        cluster.run_until(
            lambda: self._clients.is_idle and not self._session_calls,
            f"all calls are answered after an overload by {self._bottleneck.value}",
            within_us=_HEALING_US,
        )
        cluster.run(SECOND_US)  # for the writes that no client waits for
        cluster.wait_for_agreement(within_us=_HEALING_US)
        assert cluster.leader.node is not None
        self._clients.check(cluster.leader.node)


def _repair(server: SimulatedServer) -> None:
    server.set_speed(step_ns=0)
    server.disk.sync_us = HEALTHY.sync_us
    if not server.is_up:
        server.start()


def _draw_settings(rng: random.Random, bottleneck: Bottleneck) -> ServerSettings:
    usual = NodeLimits()
    has_slow_disks = bottleneck is Bottleneck.DISKS or (
        bottleneck is Bottleneck.LONG_SCRIPTS and rng.random() < 0.4
    )
    limits = NodeLimits(
        command_timeout_us=rng.choice((SECOND_US, *[usual.command_timeout_us] * 2)),
        connection_pending=rng.choice((4, *[usual.connection_pending] * 3)),
        own_window=rng.choice((2, 8)) if has_slow_disks else usual.own_window,
    )
    sync_us = rng.choice((100_000, 400_000)) if has_slow_disks else HEALTHY.sync_us
    node = HEALTHY.node
    # With the lower limit, Raft allows extra time for the entry of `_send_large_value`.
    append_bytes = rng.choice((1, 2)) * LARGE_DATA_BYTES // node.raft.max_appends_in_flight
    raft = replace(node.raft, max_append_bytes=append_bytes)
    max_lag_us = rng.choice((SECOND_US, node.replica.max_lag_us))
    replica = replace(node.replica, max_lag_us=max_lag_us)
    node = replace(node, limits=limits, raft=raft, replica=replica)
    return replace(HEALTHY, node=node, sync_us=sync_us)


def simulate_overloads(seed: int) -> Counter[str]:
    """Overloads a cluster with each kind of bottleneck, and checks the replies.

    Returns:
        How often each event happened, by name.
    """
    counts = sum((Overload(seed, each).run() for each in Bottleneck), Counter[str]())
    return Counter({f"overload: {event}": times for event, times in counts.items()})
