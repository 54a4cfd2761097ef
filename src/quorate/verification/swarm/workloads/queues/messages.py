"""Tests Pub/Sub with plain subscribers, publishing directly, in transactions and from scripts.

All subscribers must see the messages in the same order, without gaps or duplicates.
"""

from collections import deque
from functools import partial
from itertools import pairwise

import msgspec

from quorate.simulator.checks.history import NEVER, NumberedWrite, find_overtaken
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.queues.base import (
    PAUSE_US,
    DrawnCall,
    ListeningClient,
    QueueRun,
    error_code,
)
from quorate.wire.resp_client import ReceivedReply

CHANNELS = ("news-a", "news-b")
PATTERN = "news-*"
"""Matches all of `CHANNELS`."""


# ---------------------------------------------------------------------- the check


class RecordedSubscription(msgspec.Struct, eq=False):
    """One subscription on one connection."""

    topic: str
    """One of `CHANNELS`, or `PATTERN`."""
    begun: int
    confirmed: int = NEVER
    messages: list[int] = []
    """The numbers of its messages, in the order of their arrival."""
    complete_at: int = 0
    """The send time of the last answered `PING` or `UNSUBSCRIBE`."""

    def __str__(self) -> str:
        return f"the subscription to {self.topic} of {self.begun} us"


class MessageHistory:
    """All messages and subscriptions of a run."""

    def __init__(self) -> None:
        self._messages: dict[int, NumberedWrite] = {}
        self._channels: dict[int, str] = {}
        self._subscriptions: list[RecordedSubscription] = []

    def add_message(self, channel: str, message: NumberedWrite) -> None:
        self._messages[message.number], self._channels[message.number] = message, channel

    def subscribe(self, topic: str, now: int) -> RecordedSubscription:
        self._subscriptions.append(RecordedSubscription(topic, now))
        return self._subscriptions[-1]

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

    def check(self) -> None:
        """Raises `HistoryError` if a subscription has a gap, or saw a different order."""
        for subscription in self._subscriptions:
            messages = [self._messages[number] for number in subscription.messages]
            if refused := [message.number for message in messages if message.is_refused]:
                raise HistoryError(f"{subscription} got {refused}, which were refused or undone")
            if pair := find_overtaken(messages):
                raise HistoryError(f"{subscription} got {pair[1].number} before {pair[0].number}")
            until = max([subscription.complete_at, *(message.begun for message in messages)])
            if missed := self.lacks(subscription, until):
                raise HistoryError(f"{subscription} has a gap: it lacks {missed}")
        for topic in (*CHANNELS, PATTERN):
            self._check_neighbours(topic)

    def _check_neighbours(self, topic: str) -> None:
        """Checks that each message of a topic has the same neighbours in all subscriptions."""
        successors: dict[int, int] = {}
        predecessors: dict[int, int] = {}
        for subscription in self._subscriptions:
            if subscription.topic not in {topic, PATTERN}:
                continue
            numbers = [each for each in subscription.messages if self._matches(each, topic)]
            for first, second in pairwise(numbers):
                known = predecessors.setdefault(second, first), successors.setdefault(first, second)
                if known != (first, second):
                    raise HistoryError(
                        f"there is a gap or a second order: {subscription} got {second} right "
                        f"after {first}, and another one did not"
                    )

    def _matches(self, number: int, topic: str) -> bool:
        return topic in {PATTERN, self._channels[number]}


# ---------------------------------------------------------------------- the clients

_IN_SCRIPT = "EVAL redis.call('PUBLISH','{0}',{1})"
_WAYS = (
    *["PUBLISH {0} {1}"] * 4,
    "QUORATE.EXEC 0 3 PUBLISH {0} {1} 2 INCR published",
    f"{_IN_SCRIPT} 0",
)
_UNDONE = f"{_IN_SCRIPT}pcall(string.rep,'x',2e9) 0"
_UNDONE_SHARE = 0.1
_ACTION_PAUSES_US = (2 * PAUSE_US, 10 * PAUSE_US)
"""The longest time between two commands of a subscriber; each subscriber draws one."""


class Messages:
    """The messages of one run."""

    def __init__(self, run: QueueRun) -> None:
        self.history = MessageHistory()
        self._run = run

    def draw_message(self, channel: str = "") -> DrawnCall:
        """Returns a plain `PUBLISH` to `channel`; by default, a random method and channel."""
        rng, message = self._run.rng, self._run.begin_write()
        way = _UNDONE if rng.random() < _UNDONE_SHARE else rng.choice(_WAYS)
        way, channel = (_WAYS[0], channel) if channel else (way, rng.choice(CHANNELS))
        self.history.add_message(channel, message)
        message.is_refused = way is _UNDONE
        end = self._end_undone if way is _UNDONE else partial(self._run.end_write, message)
        return DrawnCall(way.format(channel, message.number), end)

    def _end_undone(self, reply: object) -> None:
        if not error_code(reply):
            raise HistoryError(f"a script beyond its limit has answered {reply!r}")
        self._run.counts["messages undone"] += "undone" in str(reply)

    def draw_topic(self) -> tuple[str, str]:
        """Returns a random topic, and its command prefix: `P` for the pattern, or else empty."""
        topic = self._run.rng.choice((*CHANNELS, PATTERN))
        return topic, "P" if topic == PATTERN else ""

    def receive(self, subscription: RecordedSubscription | None, number: bytes) -> None:
        if subscription is None:
            raise HistoryError(f"message {number!r} has arrived without a subscription")
        self.history.receive(subscription, int(number), self._run.now)
        self._run.counts["messages received"] += 1


class PlainSubscriber(ListeningClient):
    """Keeps one subscription at a time on one server. It pings, changes topic, or disconnects."""

    def __init__(self, run: QueueRun, messages: Messages, address: str) -> None:
        super().__init__(run, [address])
        self.subscription: RecordedSubscription | None = None
        """The current subscription, from its request until the unsubscribe is confirmed."""
        self._messages = messages
        self._pause_us = run.rng.choice(_ACTION_PAUSES_US)
        self._prefix = ""
        self._sent_at: deque[int] = deque()  # the send time of each unanswered command

    @property
    def is_idle(self) -> bool:
        return not self._sent_at

    def connected(self) -> None:
        self._later(self._subscribe, 2)

    def _subscribe(self) -> None:
        topic, self._prefix = self._messages.draw_topic()
        self.subscription = self._messages.history.subscribe(topic, self._run.now)
        self._request(f"{self._prefix}SUBSCRIBE {topic}")

    def _request(self, line: str) -> None:
        self._sent_at.append(self._run.now)
        self._send(line)

    def _draw_action(self) -> None:
        line = self._run.rng.choice(("PING", "PING", "PING", f"{self._prefix}UNSUBSCRIBE", ""))
        if line:
            self._request(line)
        else:
            self.break_connection()

    def _receive(self, reply: ReceivedReply) -> None:
        subscription = self.subscription
        match reply:
            case [b"message" | b"pmessage", *_, bytes(number)]:
                self._messages.receive(subscription, number)
            case [b"subscribe" | b"psubscribe", _, 1] if subscription is not None:
                self._sent_at.popleft()
                subscription.confirmed = self._run.now
                self._later(self._draw_action, self._pause_us)
            case [b"pong", b""] if subscription is not None:
                subscription.complete_at = self._sent_at.popleft()
                self._later(self._draw_action, self._pause_us)
            case [b"unsubscribe" | b"punsubscribe", _, 0] if subscription is not None:
                subscription.complete_at, self.subscription = self._sent_at.popleft(), None
                self._later(self._subscribe)
            case _ if self._run.has_failed(reply):
                self.break_connection()
            case _:
                raise HistoryError(f"a subscriber has got {reply!r}")

    def _forget_connection(self) -> None:
        self.subscription = None
        self._sent_at.clear()
