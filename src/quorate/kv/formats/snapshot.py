"""Saves a keyspace as snapshot sections, restores it, and computes its digest (since level 2).

`section` defines the format.
"""

import hashlib
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from quorate.kv.acl.users import Users
from quorate.kv.data.database import Database
from quorate.kv.data.database_walk import DatabaseWalk
from quorate.kv.data.feeds import FeedTable
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.packing import Encoded, value_of, with_deadline
from quorate.kv.data.script_records import Library, Overrun, SavedScript
from quorate.kv.data.settings import DEFAULT_SETTINGS, ClusterSettings
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.packed import Packed
from quorate.kv.data.use_counters import CountersPart
from quorate.kv.data.values import LastChanges, String, encodable, frozen
from quorate.kv.errors import MalformedError
from quorate.kv.formats.section import (
    END_OF_STRING,
    MORE_OF_STRING,
    Section,
    decode_section,
    encode_section,
    is_string_part,
    kind_of,
    packed_in,
    packed_part,
)
from quorate.kv.formats.subscriptions import (
    SavedNames,
    SavedRows,
    restore_names,
    restore_rows,
    saved_names,
    saved_rows,
)

SECTION_BYTES: Final = 64 * 1024
"""A section ends after the value that brings it to this size."""

STRING_PART_BYTES: Final = 1024 * 1024
"""Since level 7, longer strings are split, so that no section holds a full copy of one."""

_ITEM_BYTES: Final = 12
"""The approximate overhead of an item in a section, excluding its key and value."""

_NO_CHANGES: Final = LastChanges()
_encoder: Final = msgspec.msgpack.Encoder()


def _changed_settings(keyspace: Keyspace) -> ClusterSettings | None:
    """Returns the settings without `max_memory`, which has had its own section since level 5."""
    settings = replace(keyspace.settings, max_memory=0)
    return None if settings == DEFAULT_SETTINGS else settings


def snapshot(keyspace: Keyspace, users: Users, *, cuts_strings: bool) -> Iterator[bytes]:
    """Captures the current state, and returns an iterator over its encoded sections."""
    walks = [
        (number, database.walk(), database.changes.copy())
        for number, database in enumerate(keyspace.databases)
        if number == 0 or not database.is_unused or database.changes != _NO_CHANGES
    ]
    head = (keyspace.max_value_bytes, keyspace.clock.now_ms)
    rest = _sections_without_keys(
        head,
        users,
        max_memory=keyspace.max_memory,
        settings=_changed_settings(keyspace),
        use_counters=keyspace.use_counters.saved(),
        scripts=keyspace.scripts.saved(),
        subscribers=saved_rows(keyspace),
        names=saved_names(keyspace),
    )
    small: list[bytes] = []
    if keyspace.tokens.last:
        small.append(encode_section(Section(*head, 0, [], last_token=keyspace.tokens.last)))
    if keyspace.has_feeds:
        feeds = [*keyspace.feeds.table.by_stream.values()]
        small.append(encode_section(Section(*head, 0, [], feeds=feeds)))
    if (reserve := keyspace.reserve.saved()) is not None:
        small.append(encode_section(Section(*head, 0, [], reserve=reserve)))
    if (position := keyspace.packing_position) is not None:
        small.append(encode_section(Section(*head, 0, [], packing_position=position)))
    return chain(rest, small, _sections_with_keys(head, walks, cuts_strings=cuts_strings))


def _sections_without_keys(
    head: tuple[int, int],
    users: Users,
    *,
    max_memory: int,
    settings: ClusterSettings | None,
    use_counters: Iterator[CountersPart],
    scripts: list[SavedScript | Library | Overrun],
    subscribers: Iterator[SavedRows],
    names: Iterator[SavedNames],
) -> Iterator[bytes]:
    if users.index:
        yield _encoder.encode((*head, 0, [], None, users))
    if max_memory:
        yield _encoder.encode((*head, 0, [], None, None, max_memory))
    if settings is not None:
        yield _encoder.encode((*head, 0, [], None, None, 0, None, settings))
    for part in use_counters:
        yield encode_section(Section(*head, 0, [], use_counters=part))
    for script in scripts:
        yield _encoder.encode((*head, 0, [], None, None, 0, script))
    for rows in subscribers:
        yield encode_section(Section(*head, 0, [], subscribers=rows))
    for named in names:
        yield encode_section(Section(*head, 0, [], named_subscribers=named))


def _sections_with_keys(
    head: tuple[int, int], walks: list[tuple[int, DatabaseWalk, LastChanges]], *, cuts_strings: bool
) -> Iterator[bytes]:
    for database, walk, changes in walks:
        items: list[object] = []
        size = 0
        for item_bytes in _add_items(items, walk, cuts_strings=cuts_strings):
            size += item_bytes
            if size >= SECTION_BYTES:
                section = _encoder.encode((*head, database, items))
                items.clear()  # so that values can grow before the next section
                size = 0
                yield section
        # Database 0 always has a section, which carries the limit and the time.
        if items or changes.of_all or changes.of_some or database == 0:
            section = _encoder.encode((*head, database, items, changes))
            items.clear()
            yield section


def _add_items(items: list[object], walk: DatabaseWalk, *, cuts_strings: bool) -> Iterator[int]:
    """Appends one encodable item at a time to `items`, and yields its size in bytes."""
    for some in walk:
        for key, value, deadline_ms in some:
            size = len(key) + _ITEM_BYTES
            if type(value) is bytes and len(value) <= STRING_PART_BYTES:
                items.append((key, value, deadline_ms))
                yield size + len(value)
            elif isinstance(value, Packed):
                items.append((key, packed_part(value), deadline_ms))
                yield size + len(value.data)
            elif isinstance(value, Encoded):
                items.append((key, msgspec.Raw(value.data), deadline_ms))
                yield size + len(value.data)
            elif not isinstance(value, String):
                for part, part_bytes in value:
                    items.append((key, part, deadline_ms))
                    yield size + part_bytes
            elif cuts_strings and len(value) > STRING_PART_BYTES:
                for start in range(0, len(value), STRING_PART_BYTES):
                    end = start + STRING_PART_BYTES
                    tag = MORE_OF_STRING if end < len(value) else END_OF_STRING
                    items.append((key, [tag, value[start:end]], deadline_ms))
                    yield size + STRING_PART_BYTES
            else:
                items.append((key, encodable(value), deadline_ms))
                yield size + len(value)


def restore(section: bytes, keyspace: Keyspace) -> Users | None:
    """Adds one section of a snapshot to a new keyspace; returns the users if it has them.

    Raises:
        MalformedError: the bytes are not a section.
    """
    try:
        contents = decode_section(section)
        database = keyspace.databases[contents.database]
    except (msgspec.DecodeError, UnicodeDecodeError, IndexError) as error:
        raise MalformedError(f"not a section of a keyspace: {error}") from error
    keyspace.max_value_bytes = contents.max_value_bytes
    keyspace.clock.now_ms = contents.time_ms
    for key, value, deadline_ms in contents.items:
        if isinstance(value, bytes):
            database.restore(key, value, deadline_ms)
            continue
        try:
            if (packed := packed_in(value)) is not None:
                database.restore(key, packed, deadline_ms)
            elif is_string_part(value):
                assert isinstance(value, list)
                _restore_string_part(database, key, value, deadline_ms)
            else:
                database.restore_part(key, kind_of(value), value, deadline_ms or None)
        except (ValueError, OverflowError) as error:
            raise MalformedError(f"not a part of a collection: {error}") from error
    if contents.feeds is not None:
        keyspace.set_feeds(FeedTable(contents.feeds))
    if contents.changes is not None:
        database.changes = contents.changes
    _restore_all_but_keys(contents, keyspace)
    return contents.users


def _restore_all_but_keys(contents: Section, keyspace: Keyspace) -> None:
    if contents.max_memory:
        keyspace.configure(replace(keyspace.settings, max_memory=contents.max_memory))
    if contents.settings is not None:
        keyspace.configure(replace(contents.settings, max_memory=keyspace.max_memory))
    if contents.use_counters is not None:
        try:
            keyspace.use_counters.restore(contents.use_counters)
        except ValueError as error:
            raise MalformedError(f"not a part of the use counters: {error}") from error
    if contents.script is not None:
        keyspace.scripts.restore(contents.script)
    if contents.subscribers is not None:
        restore_rows(contents.subscribers, keyspace)
    if contents.named_subscribers is not None:
        restore_names(contents.named_subscribers, keyspace)
    if contents.reserve is not None:
        keyspace.reserve.restore(contents.reserve)
    if contents.packing_position is not None:
        keyspace.packing_position = contents.packing_position
    if contents.last_token:
        keyspace.tokens.last = contents.last_token


def _restore_string_part(database: Database, key: bytes, part: list[Any], deadline_ms: int) -> None:
    if isinstance(database.get(key), Collection):
        raise MalformedError("a part of a string follows one of a collection")
    database.append(key, part[1])
    if part[0] == END_OF_STRING:
        whole = database.get(key)
        assert isinstance(whole, String)
        # Set the deadline last. If it has passed, the key would otherwise vanish between two parts.
        database.set(key, frozen(whole), deadline_ms or None)


def digest(keyspace: Keyspace, users: Users) -> bytes:
    """Returns a checksum of the whole state."""
    checksum = hashlib.sha256(_encoder.encode((keyspace.max_value_bytes, keyspace.clock.now_ms)))
    if users.index:
        checksum.update(_encoder.encode(users))
    if keyspace.max_memory:
        checksum.update(_encoder.encode((keyspace.max_memory, keyspace.size)))
    if (settings := _changed_settings(keyspace)) is not None:
        checksum.update(_encoder.encode(settings))
    for part in keyspace.use_counters.saved():
        checksum.update(_encoder.encode(part))
    for script in keyspace.scripts.saved():
        checksum.update(_encoder.encode(script))
    for rows in chain(saved_rows(keyspace), saved_names(keyspace)):
        checksum.update(_encoder.encode(rows))
    if keyspace.tokens.last:
        checksum.update(_encoder.encode(keyspace.tokens.last))
    if (reserve := keyspace.reserve.saved()) is not None:
        checksum.update(_encoder.encode(reserve))
    for feed in keyspace.feeds.table.by_stream.values():
        checksum.update(_encoder.encode(feed))
    if keyspace.packing_position is not None:
        checksum.update(_encoder.encode(keyspace.packing_position))
    _add_databases(checksum.update, keyspace)
    return checksum.digest()


def _add_databases(update: Callable[[bytes], None], keyspace: Keyspace) -> None:
    for number, database in enumerate(keyspace.databases):
        changes = database.changes.copy()
        update(_encoder.encode((changes.of_all, sorted(changes.of_some.items()))))
        for key_hash, key, stored in database.items():
            kept, deadline_ms = with_deadline(stored)
            head = (number, key_hash, key, deadline_ms)
            if isinstance(kept, Packed):
                update(_encoder.encode((*head, packed_part(kept))))
                continue
            value = value_of(kept)
            if isinstance(value, String):
                update(_encoder.encode((*head, encodable(value))))
                continue
            update(_encoder.encode((*head, *value.digest_head())))
            for item in value.digest_items():
                update(_encoder.encode(item))
