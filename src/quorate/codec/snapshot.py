"""Encodes and decodes the first and last records of a snapshot file.

The state machine encodes the sections between them.
"""

import msgspec

from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.raft.snapshot import SnapshotMetadata


class SnapshotHeader(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The first record of a snapshot file."""

    format_version: int
    metadata: SnapshotMetadata


class SnapshotEnd(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """The last record of a snapshot file. A file without it is truncated."""

    sections: int
    checksum: int
    """CRC32C of all records before this one. It proves that all sections belong to one snapshot:
    chunks from two nodes' snapshots could each be valid alone."""


_encoder = msgspec.msgpack.Encoder()
_header_decoder = msgspec.msgpack.Decoder(SnapshotHeader)
_end_decoder = msgspec.msgpack.Decoder(SnapshotEnd)


def encode_snapshot_record(record: SnapshotHeader | SnapshotEnd) -> bytes:
    return _encoder.encode(record)


def decode_snapshot_header(data: bytes) -> SnapshotHeader:
    """Decodes the first record, or raises `DecodeError`."""
    try:
        return _header_decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not the header of a snapshot: {error}") from error


def decode_snapshot_end(data: bytes) -> SnapshotEnd:
    """Decodes the last record, or raises `DecodeError`."""
    try:
        return _end_decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(f"not the end of a snapshot: {error}") from error
