"""Encodes and executes the four writes of level 1: `SET`, `APPEND`, `DEL` and `MSET`.

Each has its own compact encoding. All later levels still use it for calls on database 0 that have
no options and no user, so this module's results must never change.
"""

from typing import final

import msgspec

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.values import String, wrong_type
from quorate.kv.formats.entries import OK_REPLY, Failure
from quorate.slices import in_parts

_KEYS_PER_PAUSE = 256


@final
class Put(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1, gc=False
):
    """Replaces the value of `key`."""

    key: bytes
    value: bytes


@final
class Append(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2, gc=False
):
    """Appends to the value of `key`; the reply is the new length."""

    key: bytes
    arg: bytes


@final
class Delete(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=3, gc=False
):
    """Removes the keys; the reply is how many existed."""

    keys: tuple[bytes, ...]


@final
class PutMany(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=4, gc=False
):
    """Replaces the values of several keys, all of them or none."""

    pairs: tuple[tuple[bytes, bytes], ...]


ShortWrite = Put | Append | Delete | PutMany

_encoder = msgspec.msgpack.Encoder()


def encode_command(arguments: list[bytes]) -> bytes:
    """Encodes a write, given as its upper-case name followed by its arguments."""
    match arguments:
        case [b"SET", key, value]:
            return _encoder.encode(Put(key, value))
        case [b"APPEND", key, value]:
            return _encoder.encode(Append(key, value))
        case [b"DEL", *keys]:
            return _encoder.encode(Delete(tuple(keys)))
        case [b"MSET", *rest]:
            return _encoder.encode(PutMany(tuple(zip(rest[::2], rest[1::2], strict=True))))
        case _:
            raise AssertionError(f"level 1 has no {arguments[0]!r}")


def apply(command: ShortWrite, keyspace: Keyspace) -> bytes:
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
            if not (old is None or isinstance(old, String)):  # a type from a later level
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
