"""Snapshots and digests at level 1, which has one database, only strings, and no expiry."""

import hashlib
from collections.abc import Iterator

import msgspec

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.values import String, encodable
from quorate.kv.errors import MalformedError

SECTION_BYTES = 64 * 1024
"""A snapshot section ends after the value that brings it to this size."""

_ITEM_BYTES = 8
"""The approximate overhead of an item in a section, excluding its key and value."""


class _Section(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A snapshot section. A snapshot has one or more, in any order."""

    max_value_bytes: int
    values: dict[bytes, bytes]


_encoder = msgspec.msgpack.Encoder()
_section_decoder = msgspec.msgpack.Decoder(_Section)


def snapshot(keyspace: Keyspace) -> Iterator[bytes]:
    """Captures the current state, and returns an iterator over its encoded sections."""
    max_value_bytes, walk = keyspace.max_value_bytes, keyspace.databases[0].walk()

    def sections() -> Iterator[bytes]:
        values: dict[bytes, object] = {}
        size, is_first = 0, True
        for part in walk:
            for key, value, _ in part:
                assert isinstance(value, String)
                values[key] = encodable(value)
                size += len(key) + len(value) + _ITEM_BYTES
                if size >= SECTION_BYTES:
                    section = _encoder.encode((max_value_bytes, values))
                    values.clear()  # so that the values can grow before the next section
                    size, is_first = 0, False
                    yield section
        if values or is_first:
            section = _encoder.encode((max_value_bytes, values))
            values.clear()
            yield section

    return sections()


def restore(section: bytes, keyspace: Keyspace) -> None:
    """Adds one section of a snapshot to a new keyspace.

    Raises:
        MalformedError: the bytes are not a section. Nothing was added.
    """
    try:
        contents = _section_decoder.decode(section)
    except msgspec.DecodeError as error:
        raise MalformedError(f"not a section of a table: {error}") from error
    keyspace.max_value_bytes = contents.max_value_bytes
    for key, value in contents.values.items():
        keyspace.databases[0].set(key, value)


def digest(keyspace: Keyspace) -> bytes:
    """Returns a checksum of the whole state, including `max_value_bytes`."""
    checksum = hashlib.sha256(_encoder.encode(keyspace.max_value_bytes))
    for key, value in sorted((key, value) for _, key, value in keyspace.databases[0].items()):
        assert isinstance(value, String)
        checksum.update(_encoder.encode((key, encodable(value))))
    return checksum.digest()
