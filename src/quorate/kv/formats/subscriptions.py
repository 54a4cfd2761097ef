"""The log and snapshot formats of the Pub/Sub subscriber table (since level 7).

Each row counts one node's subscribers to one topic (a channel, pattern or shard channel). Only
nodes send the writes defined here, which need no permission and never fail. The affected node
learns the outcome from a `SubscribersCounted` event.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from quorate.kv.data.events.named_subscribers import NamedSubscriber
from quorate.kv.data.events.records import SubscribersCounted
from quorate.kv.data.events.subscribers import CHANNEL, NAMED, PATTERN, SHARD_CHANNEL, row_bytes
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


def _check_kinds(topics: Iterable[bytes]) -> None:
    if not all(topic.startswith((CHANNEL, PATTERN, SHARD_CHANNEL)) for topic in topics):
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


class NamedChange(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A named subscriber joins or leaves a topic."""

    name: bytes
    serial: int
    topic: bytes
    joins: bool


class CountNamedSubscribers(CountSubscribers, frozen=True, tag=42):
    """Also changes named subscribers, which the node's rows do not count (since level 12)."""

    changes: list[NamedChange]
    gone: list[bytes]
    """The names of subscribers that have left all topics, on whichever node."""

    def __post_init__(self) -> None:
        _check_kinds([*self.counts, *[change.topic for change in self.changes]])


class DropSubscribers(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=41
):
    """Drops an absent node's rows, unless it has replaced them since; see `NodeRows.since`."""

    node: int
    """`NAMED` stands for the subscriptions that have been moving since `since`, or longer."""
    since: int


SubscriberChange = CountSubscribers | CountNamedSubscribers | DropSubscribers


class SavedRows(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Some rows of one node, in a snapshot."""

    node: int
    since: int
    counts: Counts

    def __post_init__(self) -> None:
        _check_kinds(self.counts)


class SavedNames(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of the `NamedSubscribers`, in a snapshot. A record may continue in the next part."""

    since: dict[int, int]
    subscribers: list[NamedSubscriber]

    def __post_init__(self) -> None:
        _check_kinds([topic for each in self.subscribers for topic in each.topics])


def max_table_bytes(max_memory: int) -> int:
    """Returns the limit on the computed memory of the table."""
    if not max_memory:
        return _MOST_TABLE_BYTES
    return min(_MOST_TABLE_BYTES, max(_LEAST_TABLE_BYTES, max_memory // 4))


def change_subscribers(change: SubscriberChange, keyspace: Keyspace, level: int) -> int:
    """Applies a change, with pause points. Returns the work done, in steps."""
    named = keyspace.named_subscribers
    moved_at = named.since.get(NAMED, 0)
    keyspace.publisher.mark()
    if isinstance(change, DropSubscribers) and change.node == NAMED:
        rows = named.end_moves(change.since)
    elif isinstance(change, DropSubscribers):
        is_current = change.since > 0 and _since(change.node, keyspace) == change.since
        rows = _drop(change.node, keyspace) if is_current else 0
        if is_current:
            keyspace.events.add(SubscribersCounted(change.node, since=0, has_dropped=rows > 0))
    else:
        rows = _count(change, keyspace, level)
    if named.since.get(NAMED, 0) != moved_at:
        keyspace.events.add(SubscribersCounted(NAMED, named.since.get(NAMED, 0)))
    return _ROW_STEPS * (1 + rows)


def _since(node: int, keyspace: Keyspace) -> int:
    return keyspace.subscribers.since(node) or keyspace.named_subscribers.since.get(node, 0)


def _drop(node: int, keyspace: Keyspace) -> int:
    dropped = keyspace.named_subscribers.drop(node, index=keyspace.clock.index)
    return dropped + keyspace.subscribers.drop(node)


def _count(write: CountSubscribers, keyspace: Keyspace, level: int) -> int:
    """Returns how many rows and named subscriptions it has dropped or changed."""
    table, node, index = keyspace.subscribers, write.node, keyspace.clock.index
    rows = dropped = _drop(node, keyspace) if write.replaces else 0
    limit = max_table_bytes(keyspace.max_memory)
    reserve = limit // _RESERVE_FRACTION if level >= Since.SUBSCRIPTION_RESERVE else 0
    refused: list[bytes] = []
    for number, (topic, count) in enumerate(write.counts.items(), 1):
        growth = row_bytes(topic, count) - row_bytes(topic, table.count(node, topic))
        if growth > 0 and table.size + growth > limit + reserve:
            refused.append(topic)
        else:
            table.set_count(node, topic, count, index=index)
        if number % _ROWS_PER_PAUSE == 0:
            pause_point()
    if isinstance(write, CountNamedSubscribers):
        named = keyspace.named_subscribers
        for each in write.changes:
            if not each.joins:
                named.leave(each.name, each.serial, each.topic)
            elif named.growth(each.name, each.topic) > max(0, limit + reserve - table.size):
                refused.append(each.topic)
            else:
                named.join(each.name, each.serial, each.topic, node=node, index=index)
        rows += len(write.changes) + sum([1 + named.forget(name) for name in write.gone])
    exceeded = limit if reserve and table.size > limit else 0
    since, displaced = _since(node, keyspace), (*keyspace.named_subscribers.take_displaced(),)
    keyspace.events.add(
        SubscribersCounted(
            node, since, dropped > 0, write.token, frozenset(refused), exceeded, displaced
        )
    )
    return rows + len(write.counts)


def saved_rows(keyspace: Keyspace) -> Iterator[SavedRows]:
    """Captures the current table, and returns it in parts that are identical on all nodes."""
    nodes = sorted(each for each in keyspace.subscribers.nodes.items() if each[0] != NAMED)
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


def saved_names(keyspace: Keyspace) -> Iterator[SavedNames]:
    """Like `saved_rows`, for the named subscribers."""
    named = keyspace.named_subscribers
    copies = [replace(each, topics=each.topics.copy()) for each in named.by_name.values()]
    return _names_in_parts(named.since.copy(), copies)


def _names_in_parts(since: dict[int, int], copies: list[NamedSubscriber]) -> Iterator[SavedNames]:
    part: list[NamedSubscriber] = []
    size = 0
    for each in copies:
        for topic, is_held in each.topics.items():
            if size >= _SAVED_BYTES:
                yield SavedNames({}, part)
                part, size = [], 0
            if not part or part[-1].name != each.name:
                part.append(replace(each, topics={}))
            part[-1].topics[topic] = is_held
            size += row_bytes(topic, 1)
    if since:
        yield SavedNames(since, part)


def restore_names(saved: SavedNames, keyspace: Keyspace) -> None:
    """Adds a part that `saved_names` has returned. The rows must have been restored."""
    for part in saved.subscribers:
        keyspace.named_subscribers.add(part)
    keyspace.named_subscribers.since.update(saved.since)
    for node in saved.since:
        keyspace.events.add(SubscribersCounted(node, _since(node, keyspace)))
