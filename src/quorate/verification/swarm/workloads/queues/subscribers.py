"""The subscribers: plain ones, those of the Python clients' core, and those behind a proxy.

A plain subscriber's subscriptions end with its connection to a node. The other two kinds resume on
another node, so their subscriptions end only if they are told of a gap.
"""

from functools import partial
from itertools import takewhile

from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.pipelines.subscriber import MessageGap, SubscriberCore, SubscriberRequest
from quorate.node.limits import NodeLimits
from quorate.proxy.core.links.pinned import PING_PATIENCE_US
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.simulator.checks.history import NEVER
from quorate.simulator.client_drivers import SimulatedClientLinks, SimulatedDriver, draw_route
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.proxy_host import ProxiedSocket, SimulatedProxyHost
from quorate.verification.swarm.workloads.queues.base import PAUSE_US, ListeningClient, QueueRun
from quorate.verification.swarm.workloads.queues.messages import (
    COUNTED_CHANNEL,
    TOPICS,
    MessageHistory,
    RecordedSubscription,
)
from quorate.wire.resp_client import ReplyParser, encode_command

_ACTION_PAUSES_US = (2 * PAUSE_US, 10 * PAUSE_US)
"""The longest time between two commands of a subscriber; each subscriber draws one."""
_ACTIONS = ("ping", "ping", "ping", "change", "change", "change", "break")

Subscriptions = dict[str, RecordedSubscription]


class Subscriber(ListeningClient):
    """A plain subscriber, which pings, changes one of its subscriptions, or disconnects."""

    _ping_patience_us = NEVER
    """A pong after this time may come from a proxy, so it says nothing about the messages."""
    _is_counted = False

    def __init__(self, run: QueueRun, history: MessageHistory, servers: list[str]) -> None:
        super().__init__(run, servers)
        self.subscriptions: Subscriptions = {}
        """The subscriptions by topic, each from its request until its unsubscribe is confirmed."""
        self._history = history
        self._pause_us = run.rng.choice(_ACTION_PAUSES_US)
        self._sent_at: int | None = None  # of the unanswered command

    @property
    def is_idle(self) -> bool:
        return self._sent_at is None

    def close(self) -> None:
        self.break_connection()

    def connected(self) -> None:
        self._draw_action(self.subscriptions)

    def _draw_action(self, subscriptions: Subscriptions) -> None:
        if subscriptions is not self.subscriptions or self._stopped:
            return
        topic, now = self._rng.choice([*TOPICS]), self._run.now
        action = self._rng.choice(_ACTIONS) if subscriptions else "change"
        if self._is_counted and COUNTED_CHANNEL not in subscriptions:
            topic, action = COUNTED_CHANNEL, "change"
        if action == "break":
            self.break_connection()
        self._sent_at = now
        if action != "change":
            self._send("PING")
        elif topic in subscriptions:
            self._send(f"{TOPICS[topic]}UNSUBSCRIBE {topic}")
        else:
            subscriptions[topic] = self._history.subscribe(topic, now)
            self._send(f"{TOPICS.get(topic, '')}SUBSCRIBE {topic}")

    def _receive(self, reply: object) -> None:
        subscriptions, sent_at = self.subscriptions, self._sent_at
        match reply:
            case [b"message" | b"pmessage" | b"smessage", bytes(topic), *_, bytes(number)]:
                if topic.decode() not in subscriptions:
                    raise HistoryError(f"message {number!r} has arrived without a subscription")
                self._history.receive(subscriptions[topic.decode()], int(number), self._run.now)
                self._history.arrivals[self].append(int(number))
                self._run.counts["messages received"] += 1
                return
            case [b"pong", b""] if sent_at is not None:
                if self._run.now - sent_at < self._ping_patience_us:
                    for each in subscriptions.values():
                        each.complete_at = sent_at
            case [bytes(kind), bytes(topic), int()] if sent_at is not None:
                if kind.endswith(b"unsubscribe"):
                    subscriptions.pop(topic.decode()).complete_at = sent_at
                else:
                    subscriptions[topic.decode()].confirmed = self._run.now
            case _ if self._run.has_failed(reply):
                self.close()
                return
            case _:
                raise HistoryError(f"a subscriber has got {reply!r}")
        counted = subscriptions.get(COUNTED_CHANNEL)
        if counted is not None and self._run.now - sent_at < self._ping_patience_us:
            counted.round_trips.append((sent_at, self._run.now))
        has_several = len(subscriptions) - self._is_counted > 1
        self._sent_at, pause_us = None, self._pause_us if has_several else PAUSE_US
        self._later(partial(self._draw_action, subscriptions), pause_us)

    def _forget_connection(self) -> None:
        self.subscriptions, self._sent_at = {}, None


class _MovingSubscriber(Subscriber):
    """Has links instead of a connection to a node. A fault breaks only the links."""

    _is_counted = True

    def __init__(self, run: QueueRun, history: MessageHistory, cluster: KnownCluster) -> None:
        super().__init__(run, history, [])
        self._route = route = draw_route(cluster, run.rng)
        self._links = SimulatedClientLinks(
            route, dial=run.place_client(), timers=run.scheduler, rng=run.rng
        )
        self._linked_at = 0

    @property
    def is_idle(self) -> bool:
        return super().is_idle and not self._links.late

    def stop(self) -> None:
        super().stop()
        self._links.mishaps = 0.0

    def break_connection(self) -> None:
        self._links.break_connections()

    def _count_move(self, event: str) -> list[str]:
        """Counts a change of node if there are confirmed subscriptions; returns their topics."""
        topics = [topic for topic, each in self.subscriptions.items() if each.confirmed != NEVER]
        self._run.counts[event] += bool(topics)
        self._linked_at = self._links.dialed_at
        return topics

    def _note_gap(self) -> list[str]:
        """Fails if every node has all messages. Returns the topics that were confirmed."""
        topics, cluster = self._count_move("gaps reported"), self._run.cluster
        may_lack_messages = (
            cluster.settings.node.limits.kept_message_bytes < NodeLimits().kept_message_bytes
            or self._run.options.upgrade
            or any(server.happened["states restored"] for server in cluster.servers.values())
        )
        if topics and not may_lack_messages:
            raise HistoryError(f"a subscriber to {topics} was not resumed, without a reason")
        return topics

    def _receive(self, reply: object) -> None:
        if self._links.dialed_at > self._linked_at:
            self._count_move("subscribers resumed")
        super()._receive(reply)


class SessionSubscriber(_MovingSubscriber):
    """Uses the core of `quorate.Redis` and the Clerks. A `MessageGap` begins new records."""

    _driver: SimulatedDriver[SubscriberCore] | None = None
    _request: SubscriberRequest | None = None

    def close(self) -> None:
        driver, self._driver, self._request = self._driver, None, None
        if driver is not None:
            driver.post(SubscriberCore.close)
            self.connection_lost()

    def _connect(self) -> None:
        self._driver = driver = self._links.new_subscriber()
        wake = partial(driver.post, SubscriberCore.wake)
        driver.core.heartbeat.wake = partial(self._scheduler.after, 0, wake)
        self._driver.on_turn = self._read
        self.connected()

    def _send(self, *lines: str) -> None:
        assert self._driver is not None
        self._request = request = SubscriberRequest.of(lines[0].encode().split())
        self._driver.post(lambda core, now: core.submit(request, now))

    def _read(self) -> None:
        while self._driver is not None and self._driver.core.has_unread:
            if isinstance(reply := self._driver.core.take(), MessageGap):
                for topic in self._note_gap():
                    self.subscriptions[topic] = self._history.subscribe(topic, self._linked_at)
                    self.subscriptions[topic].confirmed = self._run.now
            else:
                self._receive(reply)
        if self._request is not None and self._request.failure is not None:
            self.close()  # the cluster's level may still be too low


class ProxiedSubscriber(_MovingSubscriber):
    """Has a proxy of its own, which reports a gap by closing the connection."""

    _ping_patience_us = PING_PATIENCE_US
    _socket: ProxiedSocket | None = None

    def close(self) -> None:
        socket, self._socket = self._socket, None
        if socket is not None:
            socket.leave()
            self._proxy.close()
            self.connection_lost()

    def _connect(self) -> None:
        host = SimulatedProxyHost(self._links, self._scheduler)
        self._proxy = RedisProxy(host, self._route, self._rng, ProxySettings())
        self._socket = ProxiedSocket(self._proxy, self._scheduler, self._read)
        self.connected()

    def _send(self, *lines: str) -> None:
        assert self._socket is not None
        self._socket.write(encode_command(*lines[0].split()))

    def _read(self) -> None:
        if (socket := self._socket) is not None:
            replies = ReplyParser().receive(socket.take())
            served = [*takewhile(lambda reply: not self._run.has_failed(reply), replies)]
            for reply in served:
                self._receive(reply)
            if socket.is_closed or served != replies:
                self._note_gap()
                self.close()
