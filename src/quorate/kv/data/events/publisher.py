"""Publishes a message: counts its receivers in the whole cluster, and leaves an event."""

from collections.abc import Callable
from typing import Final

from quorate.kv.data.events.records import Published
from quorate.kv.data.events.stream import EventStream
from quorate.kv.data.events.subscriber_counts import CHANNEL, PATTERN, SubscriberCounts
from quorate.kv.glob import glob_matches, steps_to_match
from quorate.slices import pause_point

_MESSAGE_STEPS: Final = 10
_PREFIX_STEPS: Final = 2
_PATTERN_STEPS: Final = 10


class Publisher:
    """Publishes the messages of commands, and key-space events."""

    def __init__(self, subscribers: SubscriberCounts, events: EventStream) -> None:
        self._subscribers = subscribers
        self._events = events

    def publish(
        self, channel: bytes, message: bytes, spend: Callable[[int], None], kind: bytes = CHANNEL
    ) -> int:
        """Publishes a message, and returns how many subscriptions receive it. It may pause.

        In a script or transaction, `Context.check_memory` limits the messages that are held back.

        Args:
            channel: the name of the channel.
            message: any bytes.
            spend: gets the steps before they are taken. If it raises, nothing is published.
            kind: `CHANNEL`, or `SHARD_CHANNEL`, which no pattern matches.
        """
        totals = self._subscribers.totals
        if not totals:
            return 0
        spend(_MESSAGE_STEPS)
        topics = [kind + channel] if kind + channel in totals else []
        if kind == CHANNEL and self._subscribers.prefix_lengths:
            topics += self._matching_patterns(channel, spend)
        if topics:
            self._events.add_message(Published(channel, message, topics))
        return sum([totals[topic] for topic in topics])

    def _matching_patterns(self, channel: bytes, spend: Callable[[int], None]) -> list[bytes]:
        """Returns the topics of the patterns that match, in an order that is equal on all nodes.

        The order of the candidates differs between nodes, so each price is paid for all at once.
        """
        spend(_PREFIX_STEPS * self._subscribers.prefix_lengths)
        candidates = self._subscribers.candidates(channel)
        spend(_PATTERN_STEPS * sum([len(patterns) for _, patterns in candidates]))
        steps = 0
        for length, patterns in candidates:
            for pattern in patterns:
                steps += steps_to_match(pattern[length:], 1, len(channel) - length)
                pause_point(may_vary=True)
        spend(steps)
        topics: list[bytes] = []
        for length, patterns in candidates:
            rest = channel[length:]
            for pattern in patterns:
                # In Redis not even a star matches the empty name.
                if glob_matches(pattern[length:], rest) and (channel or not pattern):
                    topics.append(PATTERN + pattern)
                pause_point(may_vary=True)
        return sorted(topics)
