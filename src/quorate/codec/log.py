"""The records of the log on the disk, as bytes. `storage.frames` puts each into a frame."""

from typing import final

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.snapshot import LogStart


class SegmentHeader(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """The first record of each segment file. It repeats what would be lost with older segments.

    Attributes:
        format_version: the version of the log's format.
        term: the current term when the segment was created.
        voted_for: the vote in that term.
        start: the entry after which the log began.
        last_index: the index of the log's last entry, or of `start` if it was empty. Shows whether
            removed segments held an entry that is still needed.
    """

    format_version: int
    term: int
    voted_for: NodeId | None
    start: LogStart
    last_index: int


class WriteRecord(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """One `LogWrite`: term, vote, and entries that replace all from the first one's index on."""

    term: int
    voted_for: NodeId | None
    entries: tuple[Entry, ...]


@final
class StartRecord(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A `LogWrite` that first moves the beginning of the log, and then adds its entries.

    Attributes:
        start: the entry after which the log begins from now on.
        last_index: the index of the log's last entry after the move; that of `start` if no entry
            stayed. It is stored because the entries that determine it may be in removed segments.
        write: the rest of the write.
    """

    start: LogStart
    last_index: int
    write: WriteRecord


LogRecord = SegmentHeader | WriteRecord | StartRecord

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[LogRecord] = msgspec.msgpack.Decoder(LogRecord)


def encode_record(record: LogRecord) -> bytes:
    return _encoder.encode(record)


def decode_record(data: bytes | memoryview) -> LogRecord:
    """Decodes a record.

    Raises:
        DecodeError: the bytes are not a record.
    """
    try:
        return _decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not a log record: {error}") from error
