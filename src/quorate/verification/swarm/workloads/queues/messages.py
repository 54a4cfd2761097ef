"""Tests Pub/Sub, with messages from commands, transactions, scripts and keyspace events.

From its confirmation until its end, a subscription must receive exactly the log's messages, in the
log's order. The messages are also compared with the publishers' replies, because replaying the log
uses the code under test.
"""

from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from itertools import pairwise

import msgspec

from quorate.kv.data.events.records import Published
from quorate.kv.machine import KeyValueMachine
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.simulator.checks.history import NEVER, NumberedWrite
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.queues.base import (
    DrawnCall,
    QueueRun,
    error_code,
)

CHANNELS = ("news-a", "news-b")
PATTERN = "news-*"
"""Matches all of `CHANNELS`."""
_SHARD_CHANNEL = "shard-news"
_KEY_EVENTS = "__keyevent@0__:hincrbyfloat"
"""No other workload causes this event. Its message is the key."""
TOPICS = {**dict.fromkeys((*CHANNELS, _KEY_EVENTS), ""), PATTERN: "P", _SHARD_CHANNEL: "S"}
"""The prefix of `SUBSCRIBE` and `UNSUBSCRIBE` for each topic."""
COUNTED_CHANNEL = "counted"
"""Only subscribers that can move use it, and they never leave it; see `counts`."""


# ---------------------------------------------------------------------- the check


class RecordedSubscription(msgspec.Struct, eq=False):
    """One subscription, until it ends or its client is told of a gap."""

    topic: str
    """One of `TOPICS`, or `COUNTED_CHANNEL`."""
    begun: int
    confirmed: int = NEVER
    messages: list[int] = []
    """The numbers of its messages, in the order of their arrival."""
    complete_at: int = 0
    """The send time of the last answered `PING` or `UNSUBSCRIBE`."""
    round_trips: list[tuple[int, int]] = []
    """When each command that a node has answered since the confirmation was sent and answered."""

    def __str__(self) -> str:
        return f"the subscription to {self.topic} of {self.begun} us"


class MessageHistory:
    """All messages and subscriptions of a run."""

    def __init__(self) -> None:
        self._messages: dict[int, NumberedWrite] = {}
        self._channels: dict[int, str] = {}
        self.subscriptions: list[RecordedSubscription] = []
        self.arrivals: defaultdict[object, list[int]] = defaultdict(list)
        """The messages of all of a client's subscriptions, in the order of their arrival."""

    def add_message(self, channel: str, message: NumberedWrite) -> None:
        self._messages[message.number], self._channels[message.number] = message, channel

    def subscribe(self, topic: str, now: int) -> RecordedSubscription:
        self.subscriptions.append(RecordedSubscription(topic, now))
        return self.subscriptions[-1]

    def receive(self, subscription: RecordedSubscription, number: int, now: int) -> None:
        """Notes the arrival of a message, or raises `HistoryError` if it must not arrive."""
        message = self._messages[number]
        if subscription.confirmed == NEVER or not self._matches(number, subscription.topic):
            raise HistoryError(f"{subscription} has not subscribed to message {number}")
        if message.ended <= subscription.begun or number in subscription.messages:
            raise HistoryError(f"message {number} was delivered again, to {subscription}")
        subscription.messages.append(number)
        message.ended = min(message.ended, now)

    def lacks(self, subscription: RecordedSubscription, until: int) -> list[int]:
        """Returns the missed messages that were published between confirmation and `until`."""
        return [
            number
            for number, message in self._messages.items()
            if subscription.confirmed <= message.begun
            and message.ended < until
            and self._matches(number, subscription.topic)
            and number not in subscription.messages
        ]

    def check(self, logged: list[int]) -> None:
        """Raises `HistoryError` if a subscriber's messages are not those of the log."""
        places = {number: place for place, number in enumerate(logged)}
        for subscription in self.subscriptions:
            numbers = subscription.messages
            messages = [self._messages[number] for number in numbers]
            if refused := [m.number for m in messages if m.is_refused or m.number not in places]:
                raise HistoryError(f"{subscription} got {refused}, which were refused or undone")
            until = max([subscription.complete_at, *(message.begun for message in messages)])
            span = logged[places[numbers[0]] : places[numbers[-1]]] if numbers else []
            due = {number for number in span if self._matches(number, subscription.topic)}
            if missed := self.lacks(subscription, until) or sorted(due - set(numbers)):
                raise HistoryError(f"{subscription} has a gap: it lacks {missed}")
        for numbers in self.arrivals.values():
            for first, second in pairwise(numbers):
                if places[second] < places[first]:
                    raise HistoryError(f"message {first} has overtaken message {second}")

    def _matches(self, number: int, topic: str) -> bool:
        return self._channels[number] in (CHANNELS if topic == PATTERN else (topic,))


def logged_messages(cluster: SimulatedCluster) -> Iterator[int]:
    """Replays the committed log, and yields the numbers of the messages that it publishes."""
    machine, settings = KeyValueMachine(), cluster.settings.node
    sessions = SessionTable(settings.sessions)
    state = ReplicatedState(machine, sessions, latest_level=settings.levels.highest)
    machine.listen()
    for entry in cluster.invariants.log:
        state.apply(entry)
        for event in machine.take_events():
            if isinstance(event, Published) and event.channel.decode() in TOPICS:
                yield int(event.message)


# ---------------------------------------------------------------------- the publishers

_IN_SCRIPT = "EVAL redis.call('PUBLISH','{0}',{1})"
_WAYS = (
    *["PUBLISH {0} {1}"] * 4,
    "QUORATE.EXEC 0 3 PUBLISH {0} {1} 2 INCR published",
    f"{_IN_SCRIPT} 0",
)
_UNDONE = f"{_IN_SCRIPT}pcall(string.rep,'x',2e9) 0"
_UNDONE_SHARE = 0.1
_WAYS_BY_CHANNEL = {_SHARD_CHANNEL: "SPUBLISH {0} {1}", _KEY_EVENTS: "HINCRBYFLOAT {1} f 1"}
_DRAWN_CHANNELS = (*CHANNELS, *CHANNELS, *_WAYS_BY_CHANNEL)


class Messages:
    """The messages of one run."""

    def __init__(self, run: QueueRun) -> None:
        self.history = MessageHistory()
        self._run = run
        self._has_key_events = False

    def draw_message(self, channel: str = "") -> DrawnCall:
        """Returns a plain `PUBLISH` to `channel`; by default, a random method and channel."""
        rng, message = self._run.rng, self._run.begin_write()
        way = _UNDONE if rng.random() < _UNDONE_SHARE else rng.choice(_WAYS)
        way, channel = (_WAYS[0], channel) if channel else (way, rng.choice(_DRAWN_CHANNELS))
        if channel == _KEY_EVENTS and not self._has_key_events:
            return DrawnCall("CONFIG SET notify-keyspace-events Eh", self._end_configuration)
        way = _WAYS_BY_CHANNEL.get(channel, way)
        self.history.add_message(channel, message)
        message.is_refused = way is _UNDONE
        end = self._end_undone if way is _UNDONE else partial(self._run.end_write, message)
        return DrawnCall(way.format(channel, message.number), end)

    def _end_configuration(self, reply: object) -> None:
        self._has_key_events |= not self._run.has_failed(reply)

    def _end_undone(self, reply: object) -> None:
        if not error_code(reply):
            raise HistoryError(f"a script beyond its limit has answered {reply!r}")
        self._run.counts["messages undone"] += "undone" in str(reply)
