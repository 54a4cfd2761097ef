"""Encodes a message or record that holds a large entry, without copying the entry's data.

A copy of 64 MiB blocks the event loop for up to 0.1 s, and each entry goes to the log and to every
follower.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from quorate.codec.log import StartRecord, WriteRecord, encode_record
from quorate.codec.peer import encode_message
from quorate.raft.entry import Entry
from quorate.raft.messages import AppendEntries, Forward

Parts = tuple[bytes, bytes, bytes]
"""An encoding split into three: the bytes before the data, the data, and the bytes after it."""

UNCOPIED_BYTES: Final = 64 * 1024
"""Data of at least this size is not copied. MessagePack gives it a four-byte length."""
_PLACEHOLDER: Final = b"here is the data"
_ENCODED_PLACEHOLDER: Final = b"\xc4\x10" + _PLACEHOLDER
"""MessagePack for up to 255 bytes: the length in one byte, and the bytes."""


def has_large_entry(entries: tuple[Entry, ...]) -> bool:
    """Whether there is a single entry, with data that should not be copied."""
    return len(entries) == 1 and len(entries[0].data) >= UNCOPIED_BYTES


def is_large_message(message: AppendEntries | Forward) -> bool:
    """Whether a message should be encoded with `encode_message_parts`."""
    if type(message) is Forward:
        return len(message.data) >= UNCOPIED_BYTES
    return has_large_entry(message.entries)


def encode_message_parts(message: AppendEntries | Forward) -> Parts:
    """Encodes a message with a single large entry, or with large data."""
    if isinstance(message, Forward):
        return _split(encode_message, replace(message, data=_PLACEHOLDER), message.data)
    (entry,) = message.entries
    return _split(encode_message, replace(message, entries=_with_placeholder(entry)), entry.data)


def encode_record_parts(record: WriteRecord | StartRecord) -> Parts:
    """Encodes a record with a single large entry."""
    if isinstance(record, StartRecord):
        (entry,) = record.write.entries
        write = replace(record.write, entries=_with_placeholder(entry))
        return _split(encode_record, replace(record, write=write), entry.data)
    (entry,) = record.entries
    return _split(encode_record, replace(record, entries=_with_placeholder(entry)), entry.data)


def record_size(record: WriteRecord) -> int:
    """Returns the length of a record's encoding."""
    if has_large_entry(record.entries):
        return sum(map(len, encode_record_parts(record)))
    return len(encode_record(record))


def _with_placeholder(entry: Entry) -> tuple[Entry]:
    return (replace(entry, data=_PLACEHOLDER),)


def _split[StructT](encode: Callable[[StructT], bytes], struct: StructT, data: bytes) -> Parts:
    """Encodes `struct`, and replaces the placeholder in it with the header for `data`."""
    head, found, tail = encode(struct).partition(_ENCODED_PLACEHOLDER)
    assert found
    return head + b"\xc6" + len(data).to_bytes(4), data, tail
