"""Converts `RESTORE` to its log format, in which the decoded value replaces the RDB payload.

If parsing an untrusted payload raised an exception in `apply`, every node would crash, and crash
again at each restart. The node that receives the command therefore decodes the payload, and logs

    RESTORE key ttl type count part... [option ...]

A string has a single part. Each part of a collection is a MessagePack list of members. A corrupt
payload is logged with a `Defect` as its type and no parts, because Redis reports corruption only
after its other checks.

The logged arguments depend only on the client's arguments, so a session recognises a `RESTORE` that
is retried on another node. A node's limits can reject the command, but never alter it.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from quorate.kv.errors import RefusedError
from quorate.protocol.integers import MAX_INTEGER
from quorate.rdb import values
from quorate.rdb.reader import Payload
from quorate.rdb.scanner import ChecksumError, LongStringError, RdbError
from quorate.rdb.values import Field, StreamItem, parts_of
from quorate.slices import pause_point

STRING: Final = b"string"
LIST: Final = b"list"
SET: Final = b"set"
SORTED_SET: Final = b"zset"
HASH: Final = b"hash"
STREAM: Final = b"stream"


class Defect:
    """What can be wrong with a payload."""

    FOOTER: Final = b"footer"
    """The payload's version or checksum is invalid."""
    CONTENT: Final = b"content"


_encode: Final = msgspec.msgpack.Encoder().encode
decode_strings: Final = msgspec.msgpack.Decoder(list[bytes]).decode
decode_scored: Final = msgspec.msgpack.Decoder(list[tuple[bytes, float]]).decode
decode_fields: Final = msgspec.msgpack.Decoder(list[Field]).decode
decode_items: Final = msgspec.msgpack.Decoder(list[StreamItem]).decode


def with_plain_value(
    arguments: list[bytes], max_string_bytes: int, count_bytes: Callable[[int], None]
) -> list[bytes]:
    """Converts a client's `RESTORE` to the log format. It may pause.

    Args:
        arguments: the name and at least three arguments.
        max_string_bytes: the maximum size of each string after decompression.
        count_bytes: called with the size of each part; raises `RefusedError` to reject it.

    Raises:
        RefusedError: the value is too large for this node.
    """
    parts: list[bytes] = []
    try:
        payload = Payload(arguments[3], needs_checksum=True, max_string_bytes=max_string_bytes)
        kind: bytes = Defect.FOOTER
        if payload.encodings.is_restorable:
            kind, encoded = _encoded(payload.value())
            for part in encoded:
                count_bytes(len(part))
                parts.append(part)
                pause_point()
            payload.check_end()
    except LongStringError:
        raise RefusedError(
            f"string exceeds maximum allowed size ({max_string_bytes} bytes)"
        ) from None
    except RdbError as error:
        kind, parts = Defect.FOOTER if isinstance(error, ChecksumError) else Defect.CONTENT, []
    return [*arguments[:3], kind, b"%d" % len(parts), *parts, *arguments[4:]]


def _encoded(value: values.RdbValue) -> tuple[bytes, Iterable[bytes]]:
    """Returns the type and the parts."""
    match value:
        case values.StringValue(data):
            return STRING, [data]
        case values.ListValue(elements):
            return LIST, _parts(elements, len)
        case values.SetValue(members):
            return SET, _parts(members, len)
        case values.SortedSetValue(scored):
            return SORTED_SET, _parts(scored, values.scored_bytes)
        case values.HashValue(fields):
            return HASH, _parts(map(_within_64_bits, fields), values.field_bytes)
        case values.StreamValue(items):
            return STREAM, _parts(items, values.item_bytes)
        case values.UnsupportedValue():
            return Defect.CONTENT, []


def _parts[MemberT](
    members: Iterable[MemberT], size_of: Callable[[MemberT], int]
) -> Iterator[bytes]:
    return map(_encode, parts_of(members, size_of))


def _within_64_bits(field: Field) -> Field:
    name, value, deadline_ms = field
    return field if deadline_ms is None else (name, value, min(max(0, deadline_ms), MAX_INTEGER))
