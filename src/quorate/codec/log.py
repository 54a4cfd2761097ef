"""The records of the log on the disk, as bytes. `storage.frames` puts each into a frame."""

from collections.abc import Callable
from typing import Final, final

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.snapshot import LogStart


class SegmentHeader(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """The first record of each segment file. It repeats what would be lost with older segments."""

    format_version: int
    term: int
    """The current term when the segment was created."""
    voted_for: NodeId | None
    start: LogStart
    """The entry after which the log began."""
    last_index: int
    """The index of the log's last entry, or of `start` if it was empty. Shows whether removed
    segments held an entry that is still needed."""


class WriteRecord(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """One `LogWrite`: term, vote, and entries that replace all from the first one's index on."""

    term: int
    voted_for: NodeId | None
    entries: tuple[Entry, ...]


@final
class StartRecord(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A `LogWrite` that first moves the beginning of the log, and then adds its entries."""

    start: LogStart
    """The entry after which the log begins from now on."""
    last_index: int
    """The index of the log's last entry after the move; that of `start` if no entry stayed. It is
    stored because the entries that determine it may be in removed segments."""
    write: WriteRecord


LogRecord = SegmentHeader | WriteRecord | StartRecord

encode_record: Final[Callable[[LogRecord], bytes]] = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[LogRecord] = msgspec.msgpack.Decoder(LogRecord)


def decode_record(data: bytes | memoryview) -> LogRecord:
    """Raises `DecodeError` if the bytes are not a record."""
    try:
        return _decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not a log record: {error}") from error
