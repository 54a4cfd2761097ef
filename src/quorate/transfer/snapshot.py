"""Reads a Quorate snapshot's keys, libraries and scripts as records, without loading all of it.

At any time, memory holds a few sections, and one hash's field deadlines or one stream's groups.
Users, sessions, `maxmemory`, and change feeds with their streams are skipped. A feed's ids would
mean nothing in another cluster.
"""

from collections.abc import Generator, Iterable, Iterator
from io import BytesIO
from itertools import chain, groupby
from typing import NamedTuple

import msgspec

from quorate.kv.commands.dumps.stream_items import entry_items, items_after_entries
from quorate.kv.data.deadlines import shifted
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.script_records import Library, SavedScript
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.formats.section import Section, is_string_part, kind_of, packed_in
from quorate.kv.old_levels import level1
from quorate.protocol.levels import Since
from quorate.protocol.stream_ids import MIN_ID
from quorate.rdb.values import (
    CollectionValue,
    Field,
    HashValue,
    ListValue,
    SetValue,
    SortedSetValue,
    StreamItem,
    StreamValue,
)
from quorate.replica.records import StateSection
from quorate.transfer.records import (
    CLOCK_SCRIPT,
    KeyRecord,
    LibraryRecord,
    Record,
    ScriptRecord,
    SourceError,
    StringRecord,
    value_records,
)
from quorate.transfer.spool import OpenSpool, spooled
from quorate.wire.announcement import LEVELS

_state_decoder = msgspec.msgpack.Decoder(StateSection)
_section_decoder = msgspec.msgpack.Decoder(Section)


class _Part(NamedTuple):
    """A part of the collection or long string in a key, and the `Clock` of its snapshot."""

    head: KeyRecord
    content: object
    time_ms: int
    shift_ms: int


def records_of(sections: Iterator[bytes], open_spool: OpenSpool = BytesIO) -> Generator[Record]:
    """Yields the data that existed when a snapshot was taken, without expired keys and fields.

    Args:
        sections: the sections of a file (`read_sections`) or of `ReplicatedState.snapshot`. The
            iterator is exhausted, so any check at its end runs. Its errors propagate.
        open_spool: provides the buffer for a large hash, whose deadlines follow all its fields.

    Raises:
        SourceError: the sections are not one complete snapshot, or need a later release.
    """
    try:
        for head, items in groupby(_items(sections), _collection_of):
            if head is None:
                yield from (item for item in items if not isinstance(item, _Part))
            else:
                parts = (item for item in items if isinstance(item, _Part))
                yield from _collection_records(parts, open_spool)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise _unreadable(str(error)) from error


def _collection_of(item: Record | _Part) -> KeyRecord | None:
    return item.head if isinstance(item, _Part) else None


def _unreadable(reason: str) -> SourceError:
    return SourceError(
        f"the snapshot cannot be read ({reason}): use the release that wrote it, or a later one"
    )


def _items(sections: Iterator[bytes]) -> Iterator[Record | _Part]:
    is_whole = False
    feed_streams: set[bytes] = set()
    for number, data in enumerate(filter(None, sections), start=1):
        state = _state_decoder.decode(data)
        if is_whole or state.number != number:
            raise _unreadable(f"section {state.number} is out of place")
        if state.head.level > LEVELS.highest:
            raise _unreadable(f"it has level {state.head.level}")
        for section in state.machine:
            if state.head.level < Since.LOGGED_COMMANDS:
                yield from _level1_items(section)
            else:
                yield from _section_items(section, state.head.date_shift_ms, feed_streams)
        is_whole = state.is_last
    if not is_whole:
        raise SourceError("the snapshot ends too early: take another one")


def _level1_items(section: bytes) -> Iterator[Record]:
    keyspace = Keyspace()
    level1.restore(section, keyspace)
    for _, key, value in keyspace.databases[0].items():
        assert isinstance(value, bytes)
        yield StringRecord(database=0, key=key, value=value)


def _section_items(
    data: bytes, shift_ms: int, feed_streams: set[bytes]
) -> Iterator[Record | _Part]:
    """Adds the section's feeds to `feed_streams`, and leaves out the keys in that set."""
    section = _section_decoder.decode(data)
    feed_streams.update(feed.stream for feed in section.feeds or ())
    script = section.script
    if isinstance(script, Library):
        yield LibraryRecord(script.source)
    elif isinstance(script, SavedScript) and (script.is_loaded or script.source != CLOCK_SCRIPT):
        yield ScriptRecord(script.source)
    database = section.database
    for key, value, deadline_ms in section.items:
        if 0 < deadline_ms <= section.time_ms or key in feed_streams:
            continue
        date_ms = shifted(deadline_ms, shift_ms) if deadline_ms else None
        if isinstance(value, bytes):
            yield StringRecord(database=database, key=key, deadline_ms=date_ms, value=value)
        else:
            head = KeyRecord(database=database, key=key, deadline_ms=date_ms)
            yield _Part(head, value, section.time_ms, shift_ms)


def _collection_records(parts: Iterator[_Part], open_spool: OpenSpool) -> Iterator[Record]:
    head, content, time_ms, shift_ms = next(parts)
    contents = chain([content], (part.content for part in parts))
    if is_string_part(content):
        return iter([_string_record(head, contents)])
    value = _collection(kind_of(content), contents, time_ms, shift_ms, open_spool)
    return value_records(head, value)


def _collection(
    kind: type[Collection],
    contents: Iterable[object],
    time_ms: int,
    shift_ms: int,
    open_spool: OpenSpool,
) -> CollectionValue:
    if kind is List:
        lists = (_restored(List, each) for each in contents)
        return ListValue(chain.from_iterable(x.from_end(is_left=True) for x in lists))
    if kind is Set:
        sets = (_restored(Set, each) for each in contents)
        return SetValue(chain.from_iterable(each.names() for each in sets))
    if kind is SortedSet:
        sorted_sets = (_restored(SortedSet, each) for each in contents)
        scores = ((member, each.score(member)) for each in sorted_sets for member in each.names())
        return SortedSetValue(scores)
    if kind is Stream:
        return StreamValue(_stream_items(contents, shift_ms))
    return HashValue(_fields(contents, time_ms, shift_ms, open_spool))


def _string_record(head: KeyRecord, parts: Iterable[object]) -> StringRecord:
    pieces: list[bytes] = []
    for part in parts:
        if not isinstance(part, list) or not is_string_part(part):
            raise ValueError("not a part of a string")
        pieces.append(part[1])
    return StringRecord(
        database=head.database, key=head.key, deadline_ms=head.deadline_ms, value=b"".join(pieces)
    )


def _restored[CollectionT: Collection](kind: type[CollectionT], part: object) -> CollectionT:
    if (packed := packed_in(part)) is not None:
        return kind(packed)
    collection = kind()
    collection.restore(part)
    return collection


def _fields(
    parts: Iterable[object], time_ms: int, shift_ms: int, open_spool: OpenSpool
) -> Iterator[Field]:
    deadlines_ms: dict[bytes, int | None] = {}

    def read(part: object) -> list[bytes]:
        piece = _restored(Hash, part)
        if piece.deadlines is not None:
            deadlines_ms.update((field, piece.deadline(field)) for field in piece.deadlines.names())
        return piece.pairs()

    with spooled(open_spool, map(read, parts)) as pieces:
        strings = chain.from_iterable(pieces)
        for field, value in zip(strings, strings, strict=True):
            deadline_ms = deadlines_ms.get(field)
            if deadline_ms is None:
                yield field, value, None
            elif deadline_ms > time_ms:
                yield field, value, shifted(deadline_ms, shift_ms)


def _stream_items(parts: Iterable[object], shift_ms: int) -> Iterator[StreamItem]:
    """Yields a stream's items. Only the last part with entries is kept, as groups start there."""
    rest = Stream()
    for part in parts:
        piece = _restored(Stream, part)
        if piece.first_id == MIN_ID:
            rest.restore(part)
        else:
            yield from entry_items(piece)
            rest = piece
    yield from items_after_entries(rest, shift_ms)
