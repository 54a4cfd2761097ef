"""Sends resuming subscribers the messages that they have missed, from the node's `History`.

After a failover, thousands of subscribers resume from similar positions. So they share a *pass*,
which reads the history once. A subscriber whose buffer fills up drops out, and continues in a later
pass. The others hand over to `MessageDelivery` when the pass reaches the end of the history.
"""

from collections.abc import Callable, Iterator
from typing import Final

from quorate.kv.data.events.records import Published
from quorate.kv.data.events.subscribers import PATTERN, SubscriberCounts
from quorate.kv.data.packing import Ledger
from quorate.kv.work import STEPS_PER_MS
from quorate.node.features.pubsub.delivery import (
    ENCODED_BYTES_PER_PUSH,
    PUSHES_AT_A_TIME,
    Subscriber,
    encode_messages,
)
from quorate.node.features.pubsub.history import History
from quorate.wire.resp_reply import RespVersion

_PASS_INTERVAL_US: Final = 10_000
_STEPS_PER_PUSH: Final = 10
_MAX_MATCHING_STEPS: Final = 100 * STEPS_PER_MS
"""Matching cannot pause here. A message that needs more is a gap for subscribers of patterns."""


class _SlowMatchError(Exception):
    """Matching one message against the patterns would stall the node."""


class Replayer:
    """Runs the passes of one node.

    Args:
        on_end: called with a subscriber, and whether it has all messages in the history.
    """

    def __init__(
        self, history: History, buffer_bytes: int, on_end: Callable[[Subscriber, bool], None]
    ) -> None:
        self.waiting: dict[Subscriber, None] = {}
        """The subscribers to replay messages to. Others may only add to it."""
        self.due_at = 0
        """When `advance` has work, if any subscriber is waiting; read-only."""
        self._history = history
        self._buffer_bytes = buffer_bytes
        self._on_end = on_end
        self._pass = self._run_pass()
        self._work = 0

    def advance(self, now: int) -> None:
        """Does the next part of the work."""
        self._work = 0
        while now >= self.due_at and self._work < PUSHES_AT_A_TIME:
            cost = next(self._pass, 0)
            self._work += cost
            if not cost:
                self._pass, self.due_at = self._run_pass(), now + _PASS_INTERVAL_US

    def _run_pass(self) -> Iterator[int]:
        """Yields the cost of each part, which is not 0. A pass may give up between messages."""
        history, table = self._history, SubscriberCounts(Ledger())
        group: dict[Subscriber, None] = {}
        by_topic: dict[bytes, list[Subscriber]] = {}
        for subscriber in [*self.waiting]:
            if subscriber.has_ended or not history.covers(subscriber.position):
                self._end(subscriber, is_complete=False)
            elif not subscriber.connection.push_bytes:
                group[subscriber] = None
                for topic in [*subscriber.topics]:
                    by_topic.setdefault(topic, []).append(subscriber)
                    table.set_count(0, topic, 1, index=0)
                    yield 2
            yield 1
        position = min([each.position for each in group], default=0)
        while group and history.covers(position):
            messages = history.after(position)
            if not messages:  # must not yield, or the next message could pass some subscribers
                for subscriber in group:
                    self._end(subscriber, is_complete=not subscriber.to_skip)
                return
            for position, kind, channel, payload in messages:
                try:
                    topics = table.topics_of(kind, channel, self._spend)
                except _SlowMatchError:
                    for subscriber in [each for each in group if each.names(PATTERN)]:
                        self._end(subscriber, is_complete=False)
                    return
                message = Published(channel, payload, topics, kind, position)
                yield from self._send(message, by_topic, group)
                if not group:
                    return
                yield 2

    def _send(
        self,
        message: Published,
        by_topic: dict[bytes, list[Subscriber]],
        group: dict[Subscriber, None],
    ) -> Iterator[int]:
        """Pushes a message to the group, and removes the subscribers that have no room for it.

        An overflow would close the connection, and then do so again after each attempt to resume.
        """
        position, room = message.position, max(0, self._buffer_bytes - message.size)
        copies: dict[Subscriber, int] = {}  # one for each matching subscription
        for topic in message.topics:
            encoded: dict[RespVersion, bytes] = {}
            for subscriber in by_topic[topic]:
                yield 1
                if (
                    subscriber.has_ended
                    or subscriber.position >= position
                    or subscriber not in group
                ):
                    continue
                if subscriber.connection.push_bytes > room:
                    del group[subscriber]
                    subscriber.to_skip += copies.pop(subscriber, 0)
                    continue
                copies[subscriber] = copies.get(subscriber, 0) + 1
                if subscriber.to_skip:
                    subscriber.to_skip -= 1
                    continue
                protocol = subscriber.connection.state.protocol
                if protocol not in encoded:
                    encoded[protocol] = encode_messages([message], topic, protocol)
                    self._work += len(encoded[protocol]) // ENCODED_BYTES_PER_PUSH
                subscriber.connection.push(encoded[protocol])
        for subscriber in copies:
            subscriber.position = position

    def _spend(self, steps: int) -> None:
        if steps > _MAX_MATCHING_STEPS:
            raise _SlowMatchError
        self._work += steps // _STEPS_PER_PUSH

    def _end(self, subscriber: Subscriber, *, is_complete: bool) -> None:
        del self.waiting[subscriber]
        self._on_end(subscriber, is_complete)
