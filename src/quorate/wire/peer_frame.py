"""Encodes and decodes the checksummed frames that nodes send to each other.

A frame is a header followed by a body. The header has three big-endian fields: the body's length, a
CRC32C over the kind and the body, and the kind. This module does not interpret bodies.
"""

import enum
import struct
from typing import Final

from quorate.codec import crc32c

_HEADER: Final = struct.Struct(">IIB")
_HEADER_BYTES: Final[int] = _HEADER.size
_pack_header: Final = _HEADER.pack
_unpack_header: Final = _HEADER.unpack_from
_extend_crc: Final = crc32c.extend


class FrameError(ValueError):
    """The bytes are not a valid frame; the error text says why."""


class FrameKind(enum.IntEnum):
    """What the body of a frame holds."""

    HELLO = 1
    """A `Hello`, which identifies the sender."""
    REFUSAL = 2
    """A `PeerRefusal`, which says why the sender rejects the receiver."""
    MESSAGE = 3
    """A message of Raft, as `codec.peer` encodes it."""
    PIECE = 4
    """A piece of a large message; more pieces follow."""
    LAST_PIECE = 5
    """The last piece of a large message."""
    RECEIPT = 6
    """How many bytes of pieces have been received on this connection."""
    CLOCK = 7
    """A question about the receiver's clock, or its answer (`wire.clock_message`)."""


_KINDS: Final = {int(kind): kind for kind in FrameKind}
_CRC_OF_KIND: Final = {kind: crc32c.value(bytes([kind])) for kind in FrameKind}


def add_frame(output: list[bytes], kind: FrameKind, body: list[bytes]) -> None:
    """Appends a frame to `output`, without copying the parts of its body."""
    length, crc = 0, _CRC_OF_KIND[kind]
    for part in body:
        length += len(part)
        crc = _extend_crc(crc, part)
    output.append(_pack_header(length, crc, kind))
    output.extend(body)


def encode_frame(kind: FrameKind, body: bytes) -> bytes:
    output: list[bytes] = []
    add_frame(output, kind, [body])
    return b"".join(output)


class FrameReader:
    """Splits a stream of bytes into frames: `feed`, then `next_frame` until it returns None.

    Attributes:
        pending_bytes: how many bytes were fed and not returned yet; read-only.
    """

    def __init__(self) -> None:
        self.pending_bytes = 0
        self._buffer = b""
        self._position = 0  # where the next frame starts
        self._later: list[bytes] = []  # what follows the buffer; joined when a frame needs it

    def feed(self, data: bytes) -> None:
        if not self.pending_bytes:
            self._buffer, self._position = data, 0
        elif data:
            self._later.append(data)
        self.pending_bytes += len(data)

    def next_frame(self, max_body_bytes: int) -> tuple[FrameKind, bytes] | None:
        """Returns the next frame's kind and body, or None if the frame is incomplete.

        Args:
            max_body_bytes: the longest body allowed; checked as soon as the header has arrived.

        Raises:
            FrameError: the next bytes are not a valid frame.
        """
        if not self._gather(_HEADER_BYTES):
            return None
        length: int
        length, crc, number = _unpack_header(self._buffer, self._position)
        kind = _KINDS.get(number)
        if kind is None:
            raise FrameError(f"frame of an unknown kind, {number}")
        if length > max_body_bytes:
            raise FrameError(f"frame of {length} bytes, the limit is {max_body_bytes}")
        size = _HEADER_BYTES + length
        if not self._gather(size):
            return None
        body = self._buffer[self._position + _HEADER_BYTES : self._position + size]
        if _extend_crc(_CRC_OF_KIND[kind], body) != crc:
            raise FrameError("frame with a wrong checksum")
        self._position += size
        self.pending_bytes -= size
        if not self.pending_bytes:
            self._buffer, self._position = b"", 0
        return kind, body

    @property
    def partial_piece_bytes(self) -> int:
        """How many bytes of an incomplete piece have been received."""
        if not self._gather(_HEADER_BYTES):
            return 0
        _, _, number = _unpack_header(self._buffer, self._position)
        is_piece = number in (FrameKind.PIECE, FrameKind.LAST_PIECE)
        return self.pending_bytes - _HEADER_BYTES if is_piece else 0

    def _gather(self, size: int) -> bool:
        """Brings the next `size` bytes into the buffer; returns False if some have not arrived."""
        if self.pending_bytes < size:
            return False
        if len(self._buffer) - self._position < size:
            parts: list[bytes | memoryview] = [memoryview(self._buffer)[self._position :]]
            parts.extend(self._later)
            self._buffer, self._position, self._later = b"".join(parts), 0, []
        return True
