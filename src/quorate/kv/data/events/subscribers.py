"""The replicated Pub/Sub subscriber table, and message publishing.

The table has one row for each node and topic, with the number of subscribers. Because the table is
replicated, all nodes compute the same receiver count for a message. The message itself leaves the
state machine as an event.

A *topic* is a channel, a pattern or a shard channel, encoded as one byte for the kind followed by
the name. Only a node itself knows which of its connections are subscribed, except for the
`named_subscribers`. Scripts and transactions never change the table, so it needs no rollback.
"""

import re
from collections.abc import Callable
from typing import Final

from quorate.kv.data.deadlines import Clock
from quorate.kv.data.events.records import MessagesMarked, Published
from quorate.kv.data.events.stream import EventStream
from quorate.kv.data.packing import Ledger
from quorate.kv.glob import glob_matches, steps_to_match
from quorate.slices import PART_ITEMS, pause_point

CHANNEL: Final = b"c"
PATTERN: Final = b"p"
SHARD_CHANNEL: Final = b"s"

NAMED: Final = 0
"""Stands in for a node id. Its rows count the named subscribers, wherever they are."""

KEPT_MESSAGE_BYTES: Final = 32 * 1024 * 1024
"""The most that a node keeps of the latest messages, for subscribers that resume."""

_ROW_BYTES: Final = 400
_PATTERN_ROW_BYTES: Final = 800
_SUBSCRIPTION_BYTES: Final = 100
"""The computed memory of a row, a pattern's row and a subscription. Fixed by level 7.

The sizes exclude topic names, but include what the row's own node keeps outside the table.
"""

_find_wildcard: Final = re.compile(rb"[*?[\\]").search

_MESSAGE_STEPS: Final = 10
_PREFIX_STEPS: Final = 2
_PATTERN_STEPS: Final = 10


def row_bytes(topic: bytes, count: int) -> int:
    """Returns the computed memory of a row with this many subscribers."""
    if not count:
        return 0
    fixed = _PATTERN_ROW_BYTES if topic.startswith(PATTERN) else _ROW_BYTES
    return fixed + 2 * len(topic) + _SUBSCRIPTION_BYTES * count


def position_before(index: int) -> int:
    """Returns the position at the start of an entry. Each message in the entry adds 1 to it."""
    return index << 32


def _literal_prefix(pattern: bytes) -> bytes:
    wildcard = _find_wildcard(pattern)
    end = len(pattern) if wildcard is None else wildcard.start()
    return pattern[:end]


class NodeRows:
    """The rows of one node."""

    def __init__(self, since: int, counts: dict[bytes, int]) -> None:
        self.since = since
        """The index of the entry that added the first row.

        It distinguishes these rows from the node's earlier and later sets of rows.
        """
        self.counts = counts
        """The subscriber counts by topic, in the same order on all nodes."""


class SubscriberCounts:
    """The subscriber table for the whole cluster. The attributes are read-only."""

    def __init__(self, ledger: Ledger) -> None:
        self.nodes: dict[int, NodeRows] = {}
        """The rows by node id. Nodes without rows are omitted."""
        self.totals: dict[bytes, int] = {}
        """The subscribers of all nodes by topic, in an order that differs between nodes."""
        self.topic_counts = {CHANNEL: 0, PATTERN: 0, SHARD_CHANNEL: 0}
        """How many topics there are, by kind."""
        self.size = 0
        """The computed memory of the rows in bytes, which the ledger counts with the keys."""
        self._ledger = ledger
        # The patterns, indexed by the length of their literal prefix and then by that prefix.
        self._patterns: dict[int, dict[bytes, set[bytes]]] = {}

    def count(self, node: int, topic: bytes) -> int:
        rows = self.nodes.get(node)
        return 0 if rows is None else rows.counts.get(topic, 0)

    def since(self, node: int) -> int:
        """Returns `NodeRows.since`; 0 if the node has no rows."""
        rows = self.nodes.get(node)
        return 0 if rows is None else rows.since

    def set_count(self, node: int, topic: bytes, count: int, *, index: int) -> None:
        """Changes a row in the entry with this index; a count of 0 removes it."""
        old = self.count(node, topic)
        if count == old:
            return
        rows = self.nodes.get(node)
        if rows is None:
            rows = self.nodes[node] = NodeRows(index, {})
        if count:
            rows.counts[topic] = count
        else:
            del rows.counts[topic]
            if not rows.counts:
                del self.nodes[node]
        self._account(topic, old, count)

    def drop(self, node: int) -> int:
        """Removes the rows of a node, with pause points; returns how many there were."""
        rows = self.nodes.pop(node, None)
        if rows is None:
            return 0
        dropped = len(rows.counts)
        while rows.counts:
            topic, count = rows.counts.popitem()
            self._account(topic, count, 0)
            if len(rows.counts) % (PART_ITEMS // 4) == 0:
                pause_point()
        return dropped

    def topics_of(self, kind: bytes, channel: bytes, spend: Callable[[int], None]) -> list[bytes]:
        """Returns the topics whose subscribers receive a message on a channel. It may pause."""
        topics = [kind + channel] if kind + channel in self.totals else []
        if kind == CHANNEL and self._patterns:
            topics += self._matching_patterns(channel, spend)
        return topics

    def _matching_patterns(self, channel: bytes, spend: Callable[[int], None]) -> list[bytes]:
        """Returns the topics of the matching patterns, in the same order on all nodes.

        The order of the candidates differs between nodes, so each cost is charged for all
        candidates at once.
        """
        spend(_PREFIX_STEPS * len(self._patterns))
        candidates = self._candidates(channel)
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

    def _candidates(self, channel: bytes) -> list[tuple[int, set[bytes]]]:
        """Returns the patterns whose literal prefix matches a channel, by prefix length."""
        found: list[tuple[int, set[bytes]]] = []
        for length, by_prefix in self._patterns.items():
            patterns = by_prefix.get(channel[:length])
            if patterns is not None:
                found.append((length, patterns))
        return found

    def add_size(self, growth: int) -> None:
        self.size += growth
        self._ledger.size += growth

    def _account(self, topic: bytes, old: int, new: int) -> None:
        self.add_size(row_bytes(topic, new) - row_bytes(topic, old))
        before = self.totals.get(topic, 0)
        total = before + new - old
        if total:
            self.totals[topic] = total
        else:
            del self.totals[topic]
        if not (before and total):
            self.topic_counts[topic[:1]] += 1 if total else -1
            if topic.startswith(PATTERN):
                (self._add_pattern if total else self._remove_pattern)(topic[1:])

    def _add_pattern(self, pattern: bytes) -> None:
        prefix = _literal_prefix(pattern)
        self._patterns.setdefault(len(prefix), {}).setdefault(prefix, set()).add(pattern)

    def _remove_pattern(self, pattern: bytes) -> None:
        prefix = _literal_prefix(pattern)
        by_prefix = self._patterns[len(prefix)]
        by_prefix[prefix].remove(pattern)
        if not by_prefix[prefix]:
            del by_prefix[prefix]
            if not by_prefix:
                del self._patterns[len(prefix)]


class Publisher:
    """Publishes messages from commands, and keyspace events.

    A subscriber that moves between nodes may be missing from the table for a while. So messages
    without subscribers become events too, for the node's history. Once the table is empty, that
    continues only until they have displaced every position that a subscriber could resume from.
    """

    def __init__(self, subscribers: SubscriberCounts, events: EventStream, clock: Clock) -> None:
        self._subscribers = subscribers
        self._events = events
        self._clock = clock
        self._position = 0
        self._last_omitted = 0
        self._bytes_to_keep = 0  # while the table is empty
        self._unheard_bytes = 0  # of this entry's messages without subscribers

    def mark(self) -> None:
        """Reports the current position. Call it before each change of the table."""
        self._bytes_to_keep = KEPT_MESSAGE_BYTES
        self._events.add(MessagesMarked(self._next_position(), self._last_omitted))

    def omit(self) -> None:
        """Notes a message that gets no event, so that no subscriber resumes across it."""
        self._last_omitted = self._next_position()

    def _next_position(self) -> int:
        start = position_before(self._clock.index)
        if self._position < start:
            self._position, self._unheard_bytes = start, 0
        self._position += 1
        return self._position

    def publish(
        self, channel: bytes, message: bytes, spend: Callable[[int], None], kind: bytes = CHANNEL
    ) -> int:
        """Publishes a message, and returns how many subscriptions receive it. It may pause.

        In a script or transaction, `Context.check_memory` limits the messages that are held back.

        Args:
            spend: gets the steps before they are taken. If it raises, nothing is published.
            kind: `CHANNEL`, or `SHARD_CHANNEL`, which no pattern matches.
        """
        totals = self._subscribers.totals
        if totals:
            spend(_MESSAGE_STEPS)
        elif self._bytes_to_keep <= 0:
            self.omit()
            return 0
        topics = self._subscribers.topics_of(kind, channel, spend)
        event = Published(channel, message, topics, kind, self._next_position())
        if topics:
            self._events.add_message(event)
        elif self._unheard_bytes < KEPT_MESSAGE_BYTES:  # no replicated limit may count these
            self._unheard_bytes += event.size
            self._events.add(event)
        else:
            self._last_omitted = self._position
        if not totals:
            self._bytes_to_keep -= event.size
        return sum([totals[topic] for topic in topics])
