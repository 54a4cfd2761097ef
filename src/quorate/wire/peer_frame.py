"""Frames between nodes: their boundaries and their checksums.

A frame is a header (length of the body, CRC32C over kind and body, kind; big-endian) and a body.
This module does not know what a body means.
"""

import enum
import struct
from typing import Final

from quorate.codec import crc32c

_HEADER: Final = struct.Struct(">IIB")


class FrameError(ValueError):
    """The bytes are not a valid frame; the error text says why."""


class FrameKind(enum.IntEnum):
    """What the body of a frame holds."""

    HELLO = 1
    """A `Hello`, which identifies the sender."""
    REFUSAL = 2
    """A `PeerRefusal`, with the reason why the sender does not talk to the receiver."""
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


def encode_frame(kind: FrameKind, body: bytes) -> bytes:
    crc = crc32c.extend(_CRC_OF_KIND[kind], body)
    return _HEADER.pack(len(body), crc, kind) + body


def _copy(buffer: bytes | bytearray, start: int, end: int) -> bytes:
    """Copies a part of a buffer, once."""
    return buffer[start:end] if isinstance(buffer, bytes) else bytes(memoryview(buffer)[start:end])


class FrameReader:
    """Splits a stream of bytes into frames: `feed`, then `next_frame` until it returns None."""

    def __init__(self) -> None:
        # The bytes fed last, uncopied, or a bytearray that collects an incomplete frame.
        self._buffer: bytes | bytearray = b""
        self._position = 0  # of the next frame

    @property
    def pending_bytes(self) -> int:
        """How many bytes were fed and not returned yet."""
        return len(self._buffer) - self._position

    def feed(self, data: bytes) -> None:
        if not self._buffer:
            self._buffer = data
            return
        if isinstance(self._buffer, bytes):
            self._buffer = bytearray(self._buffer)
        self._buffer += data

    def next_frame(self, max_body_bytes: int) -> tuple[FrameKind, bytes] | None:
        """Returns the next frame's kind and body, or None if the frame is incomplete.

        Args:
            max_body_bytes: the longest body allowed; checked as soon as the header has arrived.

        Raises:
            FrameError: the next bytes are not a valid frame.
        """
        start = self._position + _HEADER.size
        available = len(self._buffer)
        if available < start:
            self._drop_returned()
            return None
        length, crc, number = _HEADER.unpack_from(self._buffer, self._position)
        kind = _KINDS.get(number)
        if kind is None:
            raise FrameError(f"frame of an unknown kind, {number}")
        if length > max_body_bytes:
            raise FrameError(f"frame of {length} bytes, the limit is {max_body_bytes}")
        end = start + length
        if available < end:
            self._drop_returned()
            return None
        body = _copy(self._buffer, start, end)
        if crc32c.extend(_CRC_OF_KIND[kind], body) != crc:
            raise FrameError("frame with a wrong checksum")
        self._position = end
        return kind, body

    @property
    def partial_piece_bytes(self) -> int:
        """How many bytes of an incomplete piece have been received."""
        body = self.pending_bytes - _HEADER.size
        if body <= 0:
            return 0
        _, _, number = _HEADER.unpack_from(self._buffer, self._position)
        return body if number in (FrameKind.PIECE, FrameKind.LAST_PIECE) else 0

    def _drop_returned(self) -> None:
        if self._position:
            self._buffer = _copy(self._buffer, self._position, len(self._buffer))
            self._position = 0
