"""The log and snapshot formats of the Pub/Sub subscriber table (since level 7).

Each row counts one node's subscribers to one topic (a channel, pattern or shard channel). Only
nodes send the writes defined here, which need no permission and never fail. The affected node
learns the outcome from a `SubscribersCounted` event.
"""

from collections.abc import Iterator
from typing import Annotated, Final

import msgspec

from quorate.kv.data.events.records import SubscribersCounted
from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL, row_bytes
from quorate.kv.data.keyspace import Keyspace
from quorate.protocol.levels import Since
from quorate.slices import pause_point

MAX_PATTERN_BYTES: Final = 1024
"""Limits matching time, which grows with the pattern's length times the channel's length."""
_MOST_TABLE_BYTES: Final = 256 * 1024 * 1024
_LEAST_TABLE_BYTES: Final = 4 * 1024 * 1024
_RESERVE_FRACTION: Final = 4
"""The table may exceed its limit by a quarter while nodes disconnect their largest subscribers."""
_ROW_STEPS: Final = 20
_ROWS_PER_PAUSE: Final = 256
_SAVED_BYTES: Final = 64 * 1024

Counts = dict[bytes, Annotated[int, msgspec.Meta(ge=0, lt=2**32)]]
"""Numbers of subscribers, by topic."""


def _check_kinds(counts: Counts) -> None:
    if not all(topic.startswith((CHANNEL, PATTERN, SHARD_CHANNEL)) for topic in counts):
        raise ValueError("a topic is of no known kind")


class CountSubscribers(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=40
):
    """Sets some of a node's rows. A row that would grow beyond the table's limit stays as it is."""

    node: int
    token: bytes
    """Identifies this write among all of the node's writes, even across restarts."""
    replaces: bool
    """Whether the node's other rows are dropped first."""
    counts: Counts
    """The new subscriber counts; 0 removes a row."""

    def __post_init__(self) -> None:
        _check_kinds(self.counts)


class DropSubscribers(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=41
):
    """Drops an absent node's rows, unless it has replaced them since; see `NodeRows.since`."""

    node: int
    since: int


SubscriberChange = CountSubscribers | DropSubscribers


class SavedRows(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Some rows of one node, in a snapshot."""

    node: int
    since: int
    counts: Counts

    def __post_init__(self) -> None:
        _check_kinds(self.counts)


def max_table_bytes(max_memory: int) -> int:
    """Returns the limit on the computed memory of the table."""
    if not max_memory:
        return _MOST_TABLE_BYTES
    return min(_MOST_TABLE_BYTES, max(_LEAST_TABLE_BYTES, max_memory // 4))


def change_subscribers(change: SubscriberChange, keyspace: Keyspace, level: int) -> int:
    """Applies a change, with pause points. Returns the work done, in steps."""
    table, node = keyspace.subscribers, change.node
    keyspace.publisher.mark()
    if isinstance(change, DropSubscribers):
        dropped = table.drop(node) if table.since(node) == change.since else 0
        if dropped:
            keyspace.events.add(SubscribersCounted(node, since=0, has_dropped=True))
        return _ROW_STEPS * (1 + dropped)
    dropped = table.drop(node) if change.replaces else 0
    limit = max_table_bytes(keyspace.max_memory)
    reserve = limit // _RESERVE_FRACTION if level >= Since.SUBSCRIPTION_RESERVE else 0
    refused: list[bytes] = []
    for number, (topic, count) in enumerate(change.counts.items(), 1):
        growth = row_bytes(topic, count) - row_bytes(topic, table.count(node, topic))
        if growth > 0 and table.size + growth > limit + reserve:
            refused.append(topic)
        else:
            table.set_count(node, topic, count, index=keyspace.clock.index)
        if number % _ROWS_PER_PAUSE == 0:
            pause_point()
    exceeded = limit if reserve and table.size > limit else 0
    keyspace.events.add(
        SubscribersCounted(
            node, table.since(node), dropped > 0, change.token, frozenset(refused), exceeded
        )
    )
    return _ROW_STEPS * (1 + dropped + len(change.counts))


def saved_rows(keyspace: Keyspace) -> Iterator[SavedRows]:
    """Captures the current table, and returns it in parts that are identical on all nodes."""
    nodes = sorted(keyspace.subscribers.nodes.items())
    return _in_parts([SavedRows(node, rows.since, rows.counts.copy()) for node, rows in nodes])


def _in_parts(nodes: list[SavedRows]) -> Iterator[SavedRows]:
    for rows in nodes:
        part: Counts = {}
        size = 0
        for topic, count in rows.counts.items():
            if size >= _SAVED_BYTES:
                yield SavedRows(rows.node, rows.since, part)
                part, size = {}, 0
            part[topic] = count
            size += row_bytes(topic, 1)
        yield SavedRows(rows.node, rows.since, part)


def restore_rows(saved: SavedRows, keyspace: Keyspace) -> None:
    """Adds a part that `saved_rows` has returned."""
    for topic, count in saved.counts.items():
        keyspace.subscribers.set_count(saved.node, topic, count, index=saved.since)
    keyspace.events.add(SubscribersCounted(saved.node, saved.since))
