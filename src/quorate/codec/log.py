"""Encodes and decodes the write-ahead log's records. `storage.frames` wraps each in a frame."""

from collections.abc import Callable
from typing import Final, final

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.snapshot import LogStart


class SegmentHeader(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """The first record of each segment file.

    It repeats the state that would otherwise be lost when older segments are deleted.
    """

    format_version: int
    term: int
    """The current term when the segment was created."""
    voted_for: NodeId | None
    start: LogStart
    """The entry just before the start of the log when the segment was created."""
    last_index: int
    """The index of the log's last entry, or of `start` if it was empty. Shows whether removed
    segments held an entry that is still needed."""


class WriteRecord(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """One `LogWrite`: the term, the vote and new entries.

    The new entries replace all existing entries at or after the first new index.
    """

    term: int
    voted_for: NodeId | None
    entries: tuple[Entry, ...]


@final
class StartRecord(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A `LogWrite` that moves the start of the log before it appends its entries."""

    start: LogStart
    """The entry just before the new start of the log."""
    last_index: int
    """The index of the log's last entry after the move, or of `start` if no entry remains.

    It is stored because the entries that determine it may be in deleted segments.
    """
    write: WriteRecord


LogRecord = SegmentHeader | WriteRecord | StartRecord

encode_record: Final[Callable[[LogRecord], bytes]] = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[LogRecord] = msgspec.msgpack.Decoder(LogRecord)


def decode_record(data: bytes | memoryview) -> LogRecord:
    """Decodes a record, or raises `DecodeError`."""
    try:
        return _decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not a log record: {error}") from error
