"""The `--queues` workload: builds this package's clients, and shuts them down after the faults."""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial

from quorate.client.core.engine.heartbeats import SharedHeartbeats
from quorate.client.core.engine.route import KnownCluster
from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.simulator.checks.history import NEVER
from quorate.simulator.client_drivers import Client
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.verification.swarm.workloads.base import Script
from quorate.verification.swarm.workloads.queues.base import (
    PAUSE_US,
    RECONNECTS,
    DrawnCall,
    QueueRun,
)
from quorate.verification.swarm.workloads.queues.caches import (
    CACHED_KEYS,
    Counters,
    TrackingClient,
    fill_cache,
    new_pool,
)
from quorate.verification.swarm.workloads.queues.counts import SubscriberCounting
from quorate.verification.swarm.workloads.queues.jobs import JobQueues, PlainWorker, jobs_in
from quorate.verification.swarm.workloads.queues.messages import (
    CHANNELS,
    PATTERN,
    Messages,
    logged_messages,
)
from quorate.verification.swarm.workloads.queues.sessions import SessionClient, SessionWorker
from quorate.verification.swarm.workloads.queues.streams import Streams
from quorate.verification.swarm.workloads.queues.subscribers import (
    ProxiedSubscriber,
    SessionSubscriber,
    Subscriber,
)

_WORKERS = 5
_EVICTS = 0.5
"""The fraction of runs with eviction, among those that may reach `maxmemory`."""
_MEMORY_IN_KEYS = 200 + 2 * CACHED_KEYS

Members = list[SimulatedServer]


class QueueWorkload(QueueRun):
    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options)
        self._jobs, self._messages = jobs, messages = JobQueues(self), Messages(self)
        self._streams, self._counters = streams, counters = Streams(self), Counters(self)
        addresses = cluster.addresses
        known = KnownCluster(tuple(addresses))
        self._workers = [PlainWorker(self, jobs) for _ in range(_WORKERS)]
        self._session_workers = [
            SessionWorker(f"session-{number}", self, known, jobs, streams) for number in range(2)
        ]
        known.heartbeats = SharedHeartbeats(few=1)  # so that these subscribers rest and spread
        self._counting = SubscriberCounting(self)
        self._subscribers = [
            *(SessionSubscriber(self, messages.history, known) for _ in range(2)),
            ProxiedSubscriber(self, messages.history, known),
            *(Subscriber(self, messages.history, [address]) for address in addresses),
        ]
        self._trackers = [TrackingClient(self, counters) for _ in range(2)]
        self._pool = new_pool(self, self.rng.choice(addresses))
        self._has_written_last = False
        evicts = self.rng.random() < _EVICTS and options.may_fill_memory
        kinds: dict[str, list[Client]] = {
            "producer": [self.scripted(self._produce) for _ in range(2)],
            "session-producer": [SessionClient(self, known, self._draw_write)],
            "worker": [*self._workers],
            "session-worker": [*self._session_workers],
            "subscriber": [*self._subscribers],
            "counter": [self.scripted(self._counting.count)],
            "consumer": [self.scripted(partial(streams.consume, name)) for name in ("a", "b")],
            "follower": [self.scripted(streams.follow)],
            "tracker": [*self._trackers],
            "pooled": [*self._pool],
            "cache": [self.scripted(partial(fill_cache, self))] * evicts,
        }
        self.clients = {
            f"{kind}-{number}": client
            for kind, clients in kinds.items()
            for number, client in enumerate(clients)
        }

    def _draw_write(self) -> DrawnCall:
        push, publish = self._jobs.draw_push, self._messages.draw_message
        others = (self._streams.draw_write, self._counters.draw_increment)
        draws: tuple[Callable[[], DrawnCall], ...] = (push, push, push, publish, publish, *others)
        return self.rng.choice(draws)()

    def _produce(self, _address: str) -> Script:
        while self.rng.random() > RECONNECTS:
            calls = [self._draw_write() for _ in range(self.rng.choice((1, 2, 4, 8)))]
            replies = yield [call.line for call in calls]
            for call, reply in zip(calls, replies, strict=True):
                call.end(reply)
            yield PAUSE_US

    def after_event(self) -> None:
        self._jobs.after_event()

    # ------------------------------------------------------------------ after the faults

    def wind_down(self, members: Members) -> Iterator[Callable[[], str]]:
        """Serves and then stops the subscribers, and the workers that block without a timeout."""
        writer = self.scripted(self._write_last, members)
        writer.start()
        yield lambda: "" if self._has_written_last else "the last jobs and messages are refused"
        writer.stop()
        yield lambda: self._describe_sleeper(members) or self._describe_subscriptions(members)
        for client in (*self._workers, *self._trackers, *self._pool):
            client.break_connection()
        for worker in self._session_workers:
            worker.cancel()
        for subscriber in self._subscribers:
            subscriber.close()
        yield lambda: self._describe_leftovers(members)

    def _write_last(self, _address: str) -> Script:
        """Gives each queue a job, and each channel a message, unless that has succeeded."""
        if self._has_written_last:
            return
        calls = [*map(self._jobs.draw_push, self._jobs.queues)]
        calls += map(self._messages.draw_message, CHANNELS)
        _, *replies = yield ["CONFIG SET maxmemory 0", *(call.line for call in calls)]
        for call, reply in zip(calls, replies, strict=True):
            call.end(reply)
        self._has_written_last = not any(map(self.has_failed, replies))

    def _describe_sleeper(self, members: Members) -> str:
        query = _first_node(members).state.query
        workers: list[PlainWorker | SessionWorker] = [*self._workers, *self._session_workers]
        for worker in workers:
            if worker.sleeps_on is not None and jobs_in(worker.sleeps_on, query):
                return f"a worker sleeps while {worker.sleeps_on.key} has jobs"
        return ""

    def _describe_subscriptions(self, members: Members) -> str:
        """Compares the open subscriptions with the messages, and with the cluster's counts."""
        subscriptions = [each for one in self._subscribers for each in one.subscriptions.values()]
        for subscription in subscriptions:
            if missed := self._messages.history.lacks(subscription, NEVER):
                return f"{subscription} has a gap: it lacks {missed}"
        topics = Counter(subscription.topic for subscription in subscriptions)
        expected = [[name.encode(), topics[name]] for name in CHANNELS], min(1, topics[PATTERN])
        query = _first_node(members).state.query
        counted = (
            [query(read(b"PUBSUB", b"NUMSUB", name.encode())) for name in CHANNELS],
            query(read(b"PUBSUB", b"NUMPAT")),
        )
        return "" if counted == expected else f"the cluster counts {counted}, not {expected}"

    def _describe_leftovers(self, members: Members) -> str:
        if any(watched.server in members for watched in self._jobs.watched):
            return "a node still works for a closed connection"
        return self._describe_subscriptions(members)

    def check(self, node: Node) -> None:
        self._jobs.check(node.state.query)
        self._messages.history.check([*logged_messages(self.cluster)])
        self._counting.check(self._messages.history.subscriptions)
        self._streams.check(node.state.query)

    @property
    def memory_in_keys(self) -> int:
        """The memory allowance for the data and a Lua state, as an equivalent number of keys."""
        return _MEMORY_IN_KEYS + self.writes


def _first_node(members: Members) -> Node:
    assert members[0].node is not None
    return members[0].node
