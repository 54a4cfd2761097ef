"""The key/value table of level 1, as commit 1ef8e93 has it: its commands, replies and snapshots.

A cluster has this level until all of its members know a later one, and old entries keep their old
meaning for ever. So no result of this module ever changes. There is one database, and no key
expires.

At later levels, these commands are still encoded in this way.
"""

import hashlib
from collections.abc import Iterator
from typing import final

import msgspec

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.values import String, encodable, wrong_type
from quorate.kv.errors import MalformedError
from quorate.kv.formats.entries import OK_REPLY, Failure
from quorate.slices import in_parts

SECTION_BYTES = 64 * 1024
"""A section of a snapshot ends with the value that reaches this."""

_ITEM_BYTES = 8
"""About how many bytes an item takes in a section beside its key and value."""
_KEYS_PER_PAUSE = 256


@final
class Put(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1, gc=False
):
    """Replaces the value of `key`."""

    key: bytes
    value: bytes


class Append(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2, gc=False
):
    """Appends to the value of `key`; the reply is the new length."""

    key: bytes
    arg: bytes


class Delete(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=3, gc=False
):
    """Removes the keys; the reply is how many existed."""

    keys: tuple[bytes, ...]


class PutMany(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=4, gc=False
):
    """Replaces the values of several keys, all of them or none."""

    pairs: tuple[tuple[bytes, bytes], ...]


class _Section(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of a snapshot, in any order. Each snapshot has at least one."""

    max_value_bytes: int
    values: dict[bytes, bytes]


_encoder = msgspec.msgpack.Encoder()
_section_decoder = msgspec.msgpack.Decoder(_Section)

MALFORMED = _encoder.encode(Failure(2, "ERR malformed command"))
"""The reply to bytes that are not a command."""


def encode_command(arguments: list[bytes]) -> bytes:
    """Encodes a write: name in capitals, and arguments."""
    if arguments[0] == b"SET":  # by far the most frequent
        return _encoder.encode(Put(arguments[1], arguments[2]))
    match arguments:
        case [b"APPEND", key, value]:
            return _encoder.encode(Append(key, value))
        case [b"DEL", *keys]:
            return _encoder.encode(Delete(tuple(keys)))
        case [b"MSET", *rest]:
            return _encoder.encode(PutMany(tuple(zip(rest[::2], rest[1::2], strict=True))))
        case _:
            raise AssertionError(f"level 1 has no {arguments[0]!r}")


def apply(command: Put | Append | Delete | PutMany, keyspace: Keyspace) -> bytes:
    """Executes a command and returns its encoded reply."""
    database, limit = keyspace.databases[0], keyspace.max_value_bytes
    match command:
        case Put(key, value):
            if len(value) > limit:
                return _too_large(limit)
            database.set(key, value)
            return OK_REPLY
        case Append(key, arg):
            old = database.get(key)
            if not (old is None or isinstance(old, String)):  # from a later level
                return _encoder.encode(Failure(3, str(wrong_type())))
            if len(old or b"") + len(arg) > limit:
                return _too_large(limit)
            return _encoder.encode(database.append(key, arg))
        case Delete(keys):
            if len(keys) == 1:
                return _encoder.encode(int(database.delete(keys[0])))
            existed = 0
            for some_keys in in_parts(keys, _KEYS_PER_PAUSE):
                existed += sum([database.delete(key) for key in some_keys])
            return _encoder.encode(existed)
        case PutMany(pairs):
            if any(len(value) > limit for _, value in pairs):
                return _too_large(limit)
            for some_pairs in in_parts(pairs, _KEYS_PER_PAUSE):
                for key, value in some_pairs:
                    database.set(key, value)
            return OK_REPLY


def _too_large(limit: int) -> bytes:
    text = f"ERR string exceeds maximum allowed size ({limit} bytes)"
    return _encoder.encode(Failure(1, text))


def snapshot(keyspace: Keyspace) -> Iterator[bytes]:
    """Returns the state as of now, in sections."""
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
                    values.clear()  # so that they can grow before the next section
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
    """Returns a checksum of the whole state, the limit included."""
    checksum = hashlib.sha256(_encoder.encode(keyspace.max_value_bytes))
    for key, value in sorted((key, value) for _, key, value in keyspace.databases[0].items()):
        assert isinstance(value, String)
        checksum.update(_encoder.encode((key, encodable(value))))
    return checksum.digest()
