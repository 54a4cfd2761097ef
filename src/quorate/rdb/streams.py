"""Reads streams from RDB. Layouts 1 to 5 were introduced in Redis 5.0, 7.0, 7.2, 8.6 and 8.8.

Entries are grouped into *nodes*. A node consists of an id and a listpack (`t_stream.c`):

    count deleted n field... 0              the header, with the n usual field names
    flags ms seq value... items             an entry with the usual fields
    flags ms seq m (field value)... items   an entry with m other fields

`ms` and `seq` are relative to the node's id, and `items` is the length of the entry.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import islice
from typing import Final

from quorate.protocol.stream_ids import ID_BYTES, MAX_ID_PART, MIN_ID, make_id, split_id
from quorate.rdb.packed import PackingError, listpack
from quorate.rdb.scanner import Scanner
from quorate.rdb.values import (
    EntryItem,
    GroupItem,
    HistoryItem,
    PendingRow,
    StreamItem,
    consumer_items,
)
from quorate.slices import PART_ITEMS, pause_point

IS_DELETED: Final = 1
HAS_USUAL_FIELDS: Final = 2
UNKNOWN_COUNT: Final = 2**64 - 1
MAX_ENTRY_STRINGS: Final = 2**21
"""The maximum number of fields and values in one entry. No request can have more arguments."""

_MAX_COUNT: Final = 2**63 - 1
_MAX_DIGITS: Final = 20
_ENTRIES_PER_PAUSE: Final = 256


def stream_items(scanner: Scanner, layout: int) -> Iterator[StreamItem]:
    """Yields a stream's items lazily. Raises `RdbError` or `PackingError`."""
    length, first_id, top_id = 0, b"", MIN_ID
    for _ in range(scanner.length()):
        node_id = scanner.string()
        if len(node_id) != ID_BYTES:
            raise scanner.damaged("a node of a stream has no id")
        packed = scanner.packed(listpack)
        for entry in () if scanner.unheld_bytes else _entries(node_id, packed):
            if entry.id <= top_id:
                raise scanner.damaged("the entries of a stream are out of order")
            length, first_id, top_id = length + 1, first_id or entry.id, entry.id
            yield entry
    if scanner.length() != length and not scanner.unheld_bytes:
        raise scanner.damaged("a stream has another length than it says")
    last_id = _id(scanner)
    if layout == 1:
        yield HistoryItem(last_id, length, MIN_ID)
    else:
        _id(scanner)  # skip the first entry's id
        max_deleted_id = _id(scanner)
        yield HistoryItem(last_id, min(scanner.length(), _MAX_COUNT), max_deleted_id)
    for _ in range(scanner.length()):
        group, read_id = scanner.string(), _id(scanner)
        if layout == 1:
            entries_read = _implied_count(read_id, first_id, last_id, length)
        else:
            entries_read = scanner.length()
        yield GroupItem(group, read_id, entries_read if entries_read <= _MAX_COUNT else None)
        yield from _consumers(scanner, group, layout)
    if layout >= 4:
        _skip_producers(scanner)


def _id(scanner: Scanner) -> bytes:
    return make_id(scanner.length(), scanner.length())


# ---------------------------------------------------------------------- entries


def _entries(node_id: bytes, items: Iterator[bytes]) -> Iterator[EntryItem]:
    node_ms, node_sequence = split_id(node_id)
    count = _number(items) + _number(items)
    usual = _take(items, _number(items))
    _number(items)
    for position in range(1, count + 1):
        flags = _number(items)
        entry_id = make_id(
            node_ms + _number(items) & MAX_ID_PART, node_sequence + _number(items) & MAX_ID_PART
        )
        if flags & HAS_USUAL_FIELDS:
            fields = usual * 2
            fields[::2], fields[1::2] = usual, _take(items, len(usual))
        else:
            fields = _take(items, 2 * _number(items))
        _number(items)
        if not flags & IS_DELETED:
            yield EntryItem(entry_id, fields)
        if position % _ENTRIES_PER_PAUSE == 0:
            pause_point()
    if next(items, None) is not None:
        raise PackingError("a node of a stream has more entries than it says")


def _number(items: Iterator[bytes]) -> int:
    item = next(items, b"")
    if len(item) > _MAX_DIGITS or not item.removeprefix(b"-").isdigit():
        raise PackingError("a node of a stream lacks a number")
    return int(item)


def _take(items: Iterator[bytes], count: int) -> list[bytes]:
    if not 0 < count <= MAX_ENTRY_STRINGS:
        raise PackingError(f"an entry of a stream has {count} strings")
    taken: list[bytes] = []
    while len(taken) < count:
        part = [*islice(items, min(PART_ITEMS, count - len(taken)))]
        if not part:
            raise PackingError("a node of a stream lacks its last field")
        taken += part
        if len(part) > _ENTRIES_PER_PAUSE:
            pause_point()
    return taken


# ---------------------------------------------------------------------- groups


def _implied_count(read_id: bytes, first_id: bytes, last_id: bytes, length: int) -> int:
    """Infers a layout 1 group's `entries_read`, which is possible only at the stream's ends."""
    if not length or read_id == last_id:
        return length
    if read_id <= first_id:
        return int(read_id == first_id)
    return UNKNOWN_COUNT


def _consumers(scanner: Scanner, group: bytes, layout: int) -> Iterator[StreamItem]:
    pending = _GroupPending(scanner)
    for _ in range(scanner.length()):
        name, seen_ms = scanner.string(), max(0, scanner.integer(8))
        active_ms = scanner.integer(8) if layout >= 3 else seen_ms
        owned = pending.take(scanner.length())
        yield from consumer_items(group, name, seen_ms, None if active_ms < 0 else active_ms, owned)
    # `XNACK` leaves entries without a consumer. Redis lists them under the empty name.
    if layout >= 5 and (count := scanner.length()):
        yield from consumer_items(group, b"", 0, None, pending.take(count))
    pending.check_all_taken()


class _GroupPending:
    """The pending entries of one group, in 33 bytes each.

    RDB lists their times and counts first, and then the ids that each consumer owns.
    """

    def __init__(self, scanner: Scanner) -> None:
        self._scanner = scanner
        self._id_times, self._sequences = array("Q"), array("Q")
        self._times_ms, self._counts = array("q"), array("q")
        previous = b""
        for position in range(1, scanner.length() + 1):
            entry_id = scanner.take(ID_BYTES)
            if entry_id <= previous:
                raise scanner.damaged("the pending entries of a group are out of order")
            previous = entry_id
            time_ms, sequence = split_id(entry_id)
            self._id_times.append(time_ms)
            self._sequences.append(sequence)
            self._times_ms.append(max(0, scanner.integer(8)))
            self._counts.append(min(scanner.length(), _MAX_COUNT))
            if position % _ENTRIES_PER_PAUSE == 0:
                pause_point()
        self._are_taken = bytearray(len(self._counts))

    def take(self, count: int) -> Iterator[PendingRow]:
        """Reads this many ids, and yields their entries."""
        for _ in range(count):
            entry_id = self._scanner.take(ID_BYTES)
            time_ms, sequence = split_id(entry_id)
            start, end = bisect_left(self._id_times, time_ms), bisect_right(self._id_times, time_ms)
            at = bisect_left(self._sequences, sequence, start, end)
            if at == end or self._sequences[at] != sequence or self._are_taken[at]:
                raise self._scanner.damaged("a consumer owns an entry that is not pending for it")
            self._are_taken[at] = True
            yield entry_id, self._times_ms[at], self._counts[at]

    def check_all_taken(self) -> None:
        if 0 in self._are_taken:
            raise self._scanner.damaged("a pending entry has no consumer")


def _skip_producers(scanner: Scanner) -> None:
    """Skips the producer state of `XADD ... IDMP`."""
    scanner.skip_lengths(2)
    for _ in range(scanner.length()):
        scanner.skipped_producers += 1
        scanner.skip_string()
        for _ in range(scanner.length()):
            scanner.skip_string()
            scanner.skip_lengths(2)
    scanner.skip_lengths(2)
