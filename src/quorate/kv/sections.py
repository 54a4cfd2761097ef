"""Snapshots of a keyspace from level 2 on, in sections."""

import hashlib
from collections.abc import Iterator

import msgspec

from quorate.kv.changes import Changes
from quorate.kv.database import DatabaseWalk
from quorate.kv.errors import MalformedError
from quorate.kv.keyspace import Keyspace
from quorate.kv.users import Users
from quorate.kv.values import LargeHash, String, encodable, with_deadline

SECTION_BYTES = 64 * 1024
"""A section ends with the value that reaches this."""

_ITEM_BYTES = 12
"""About how many bytes an item takes in a section beside its key and value."""

_LargePart = tuple[dict[bytes, bytes]]
"""Some fields of a large hash. The parts of a hash follow each other."""
_Item = tuple[bytes, bytes | dict[bytes, bytes] | _LargePart, int]
"""Key, value and deadline, or 0 if the key does not expire."""


class Section(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of a snapshot. Each snapshot has at least one.

    Attributes:
        max_value_bytes: the longest value of the keyspace.
        time_ms: by which keys expire.
        database: whose keys these are.
        items: in the order of their hashes.
        changes: when the keys changed; only in the last section of each database.
        users: in a section of their own, if they have ever changed.
    """

    max_value_bytes: int
    time_ms: int
    database: int
    items: list[_Item]
    changes: Changes | None = None
    users: Users | None = None


_NO_CHANGES = Changes()
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Section)


def snapshot(keyspace: Keyspace, users: Users) -> Iterator[bytes]:
    """Returns the state as of now, in sections."""
    walks = [
        (number, database.walk(), database.changes.copy())
        for number, database in enumerate(keyspace.databases)
        if number == 0 or not database.is_unused or database.changes != _NO_CHANGES
    ]
    head = (keyspace.max_value_bytes, keyspace.clock.now_ms)

    def sections() -> Iterator[bytes]:
        if users.index:
            yield _encoder.encode((*head, 0, [], None, users))
        for database, walk, changes in walks:
            items: list[object] = []
            size = 0
            for item, item_bytes in _parts(walk):
                items.append(item)
                size += item_bytes
                del item
                if size >= SECTION_BYTES:
                    section = _encoder.encode((*head, database, items))
                    items.clear()  # so that values can grow before the next section
                    size = 0
                    yield section
            # Database 0 tells the limit and the time; of others there may be nothing to tell.
            if items or changes.of_all or changes.of_some or database == 0:
                section = _encoder.encode((*head, database, items, changes))
                items.clear()
                yield section

    return sections()


def _parts(walk: DatabaseWalk) -> Iterator[tuple[object, int]]:
    """Yields items as they are encoded, with their sizes in bytes."""
    for some in walk:
        for key, value, deadline_ms in some:
            size = len(key) + _ITEM_BYTES
            if isinstance(value, String):
                yield (key, encodable(value), deadline_ms), size + len(value)
            elif isinstance(value, dict):
                for fields, fields_bytes in _split(value):
                    yield (key, fields, deadline_ms), size + fields_bytes
            else:
                for bucket in value:
                    for fields, fields_bytes in _split(bucket):
                        yield (key, (fields,), deadline_ms), size + fields_bytes


def _split(fields: dict[bytes, bytes]) -> Iterator[tuple[dict[bytes, bytes], int]]:
    """Yields the fields in parts that are no longer than a section, with their sizes."""
    part: dict[bytes, bytes] = {}
    size = 0
    for field, value in fields.items():
        part[field] = value
        size += len(field) + len(value) + _ITEM_BYTES
        if size >= SECTION_BYTES:
            yield part, size
            part, size = {}, 0
    if part:
        yield part, size


def restore(section: bytes, keyspace: Keyspace) -> Users | None:
    """Adds one section of a snapshot to a new keyspace; returns the users if it has them.

    Raises:
        MalformedError: the bytes are not a section. Nothing was added.
    """
    try:
        contents = _decoder.decode(section)
        database = keyspace.databases[contents.database]
    except (msgspec.DecodeError, IndexError) as error:
        raise MalformedError(f"not a section of a keyspace: {error}") from error
    keyspace.max_value_bytes = contents.max_value_bytes
    keyspace.clock.now_ms = contents.time_ms
    for key, value, deadline_ms in contents.items:
        if isinstance(value, bytes):
            database.set(key, value, deadline_ms or None)
        elif isinstance(value, dict):
            database.restore_hash(key, value, deadline_ms, new=dict)
        else:
            database.restore_hash(key, value[0], deadline_ms, new=LargeHash)
    if contents.changes is not None:
        database.changes = contents.changes
    return contents.users


def digest(keyspace: Keyspace, users: Users) -> bytes:
    """Returns a checksum of the whole state."""
    checksum = hashlib.sha256(_encoder.encode((keyspace.max_value_bytes, keyspace.clock.now_ms)))
    if users.index:
        checksum.update(_encoder.encode(users))
    for number, database in enumerate(keyspace.databases):
        changes = database.changes.copy()
        checksum.update(_encoder.encode((changes.of_all, sorted(changes.of_some.items()))))
        for key_hash, key, stored in database.items():
            value, deadline_ms = with_deadline(stored)
            head = (number, key_hash, key, deadline_ms)
            if isinstance(value, String):
                checksum.update(_encoder.encode((*head, encodable(value))))
                continue
            checksum.update(_encoder.encode((*head, len(value), isinstance(value, dict))))
            for item in value.items():
                checksum.update(_encoder.encode(item))
    return checksum.digest()
