"""How many subscribers each node has, by topic. It is replicated, so all nodes count alike.

A *topic* is a channel, a pattern or a shard channel: one byte for its kind, then its name. Only a
node knows which of its connections are subscribed. No script or transaction changes this table, so
it needs no undo.
"""

import re
from typing import Final

from quorate.kv.data.ledger import Ledger
from quorate.slices import PART_ITEMS, pause_point

CHANNEL: Final = b"c"
PATTERN: Final = b"p"
SHARD_CHANNEL: Final = b"s"

_ROW_BYTES: Final = 400
_PATTERN_ROW_BYTES: Final = 800
_SUBSCRIPTION_BYTES: Final = 100
"""Computed memory, without names and with what the row's own node keeps. Level 7 fixes it."""

_find_wildcard: Final = re.compile(rb"[*?[\\]").search


def row_bytes(topic: bytes, count: int) -> int:
    """Returns the computed memory of a row with this many subscribers."""
    if not count:
        return 0
    fixed = _PATTERN_ROW_BYTES if topic.startswith(PATTERN) else _ROW_BYTES
    return fixed + 2 * len(topic) + _SUBSCRIPTION_BYTES * count


def _literal_prefix(pattern: bytes) -> bytes:
    wildcard = _find_wildcard(pattern)
    end = len(pattern) if wildcard is None else wildcard.start()
    return pattern[:end]


class NodeRows:
    """The rows of one node.

    Attributes:
        since: the index of the entry that added the first of them. It tells them from earlier and
            later rows of the node.
        counts: by topic, in an order that is equal on all nodes.
    """

    def __init__(self, since: int, counts: dict[bytes, int]) -> None:
        self.since = since
        self.counts = counts


class SubscriberCounts:
    """The table of all nodes. The attributes are read-only.

    Args:
        ledger: counts the table's memory together with the keys.

    Attributes:
        nodes: the rows by node id, of the nodes that have any.
        totals: the subscribers of all nodes by topic, in an order that differs between nodes.
        topic_counts: how many topics there are, by kind.
        size: the computed memory of the rows, in bytes.
    """

    def __init__(self, ledger: Ledger) -> None:
        self.nodes: dict[int, NodeRows] = {}
        self.totals: dict[bytes, int] = {}
        self.topic_counts = {CHANNEL: 0, PATTERN: 0, SHARD_CHANNEL: 0}
        self.size = 0
        self._ledger = ledger
        # By the length of their literal prefix, then by that prefix.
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

    @property
    def prefix_lengths(self) -> int:
        """How many look-ups `candidates` makes."""
        return len(self._patterns)

    def candidates(self, channel: bytes) -> list[tuple[int, set[bytes]]]:
        """Returns the patterns whose literal prefix begins a channel, by that prefix's length."""
        found: list[tuple[int, set[bytes]]] = []
        for length, by_prefix in self._patterns.items():
            patterns = by_prefix.get(channel[:length])
            if patterns is not None:
                found.append((length, patterns))
        return found

    def _account(self, topic: bytes, old: int, new: int) -> None:
        growth = row_bytes(topic, new) - row_bytes(topic, old)
        self.size += growth
        self._ledger.size += growth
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
