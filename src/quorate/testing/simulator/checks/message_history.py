"""Messages and subscriptions, and the check that all subscribers see one order without a gap."""

from itertools import pairwise

import msgspec

from quorate.testing.simulator.checks.numbered_write import NEVER, NumberedWrite, find_overtaken
from quorate.testing.simulator.errors import HistoryError

CHANNELS = ("news-a", "news-b")
PATTERN = "news-*"
"""Matches all of `CHANNELS`."""


class RecordedSubscription(msgspec.Struct, eq=False):
    """One subscription on one connection.

    Attributes:
        topic: one of `CHANNELS`, or `PATTERN`.
        begun: when it was requested.
        confirmed: when its confirmation arrived.
        messages: the numbers of its messages, in the order of their arrival.
        complete_at: when the last `PING` or `UNSUBSCRIBE` that has a reply was sent.
    """

    topic: str
    begun: int
    confirmed: int = NEVER
    messages: list[int] = []
    complete_at: int = 0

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
        """Returns the missing messages that began after the confirmation and ended in time."""
        return [
            number
            for number, message in self._messages.items()
            if subscription.confirmed <= message.begun
            and message.ended < until
            and self._matches(number, subscription.topic)
            and number not in subscription.messages
        ]

    def check(self) -> None:
        """Raises `HistoryError` if a subscription has a gap, or an order of its own."""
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
        """Among the messages of a topic, each has the same neighbours in all subscriptions."""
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
