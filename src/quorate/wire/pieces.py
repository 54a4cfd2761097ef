"""Sends large messages to another node in pieces, so that heartbeats are not delayed.

A megabyte takes 0.8 s on a 10 Mbit/s link. Sent as one frame, it would delay the heartbeats behind
it for longer than an election timeout. So a large message is split into pieces, and small messages
can go between them. A send window limits the unacknowledged bytes to what the link can deliver
quickly. The receiver sends *receipts* for the bytes that arrive, even for incomplete pieces, which
also shows that it is alive.

The window adapts to the receipts' round-trip times. A round trip that is much longer than the
shortest one indicates a queue on the path, for example in a router. Heartbeats would wait in that
queue too, so the window shrinks.
"""

import io
from collections import deque
from typing import Final

from quorate.wire.peer_frame import FrameError, FrameKind, add_frame, encode_frame

LARGE_MESSAGE_BYTES: Final = 16 * 1024
"""A longer message is sent in pieces."""
MIN_WINDOW_BYTES: Final = 4 * 1024
"""The initial and minimum window size."""
MAX_PIECE_BYTES: Final = 256 * 1024
"""The maximum size of a piece."""
MAX_WINDOW_BYTES: Final = 4 * 1024 * 1024
"""The maximum window size."""
SMALLEST_SHARE: Final = 4
"""Every piece but the last of a message fills at least a quarter of the window.

Otherwise a receipt for a few bytes would be followed by a piece of a few bytes, and so on forever.
"""
LONGEST_QUEUEING_US: Final = 50_000
"""The window shrinks when a piece has waited for longer than this in a queue on its way."""
PIECES_BEFORE_NEW_LATENCY: Final = 16
"""After this many consecutive late pieces at the minimum window, the base latency is reset.

The delay is then assumed to come from the link itself, not from our own queued pieces.
"""

_RECEIPT_BYTES: Final = 8


class _Message:
    """A message that has not been sent completely.

    Attributes:
        parts: its bytes. A large part is not copied before it is sent.
        length: the length of all parts.
        sent: how many bytes were sent.
    """

    def __init__(self, parts: tuple[bytes, ...], length: int) -> None:
        self.parts = parts
        self.length = length
        self.sent = 0

    def take(self, length: int) -> list[bytes]:
        """Returns the next bytes, in parts."""
        start, end = self.sent, self.sent + length
        self.sent = end
        taken: list[bytes] = []
        for part in self.parts:
            if start <= 0 and end >= len(part):
                taken.append(part)
            elif start < len(part) and end > 0:
                taken.append(part[max(start, 0) : end])
            start -= len(part)
            end -= len(part)
        return taken


class _SentPiece:
    """A piece without a receipt.

    Attributes:
        end: the total of bytes sent in pieces, this piece included.
        sent_at: when it was sent, in microseconds.
        in_flight_bytes: the unacknowledged bytes at that time, this piece included.
        fills_window: whether the window had no room for another piece after it.
    """

    def __init__(self, *, end: int, sent_at: int, in_flight_bytes: int, fills_window: bool) -> None:
        self.end = end
        self.sent_at = sent_at
        self.in_flight_bytes = in_flight_bytes
        self.fills_window = fills_window


class PieceSender:
    """Sends the large messages to one node, in order. Times are in microseconds.

    Args:
        round_trip_us: the round-trip time of the idle link.

    Attributes:
        waiting_bytes: the bytes of messages that are not sent yet. Read-only.
    """

    def __init__(self, round_trip_us: int) -> None:
        self.waiting_bytes = 0
        self._messages: deque[_Message] = deque()
        self._pieces: deque[_SentPiece] = deque()
        self._sent = 0
        self._received = 0
        self._window = MIN_WINDOW_BYTES
        self._shortest_us = round_trip_us
        self._window_changed_at = 0  # the value of `_sent` at the last window change
        self._late_in_a_row = 0

    @property
    def is_busy(self) -> bool:
        """Whether a message has not been sent and acknowledged completely."""
        return bool(self._messages or self._pieces)

    def add(self, *parts: bytes) -> None:
        """Adds a message, which may be given in several parts."""
        length = sum(map(len, parts))
        self._messages.append(_Message(parts, length))
        self.waiting_bytes += length

    def drop_unsent(self) -> None:
        """Drops the messages of which no piece has been sent."""
        while self._messages and not self._messages[-1].sent:
            self.waiting_bytes -= self._messages.pop().length

    def take_frames(self, now: int) -> list[bytes]:
        """Returns the frames of the pieces that may be sent now, in parts to be joined."""
        while self._pieces and self._pieces[0].end <= self._received:
            self._adapt_window(self._pieces.popleft(), now)
        frames: list[bytes] = []
        min_length = min(self._window // SMALLEST_SHARE, MAX_PIECE_BYTES)
        while self._messages:
            message = self._messages[0]
            left = message.length - message.sent
            room = self._received + self._window - self._sent
            if room < min(left, min_length):
                break
            length = min(left, room, MAX_PIECE_BYTES)
            kind = FrameKind.LAST_PIECE if length == left else FrameKind.PIECE
            add_frame(frames, kind, message.take(length))
            self._sent += length
            self.waiting_bytes -= length
            if length == left:
                self._messages.popleft()
            self._pieces.append(
                _SentPiece(
                    end=self._sent,
                    sent_at=now,
                    in_flight_bytes=self._sent - self._received,
                    fills_window=room - length < min_length,
                )
            )
        return frames

    def read_receipt(self, body: bytes) -> None:
        """Reads how many bytes of pieces the other node has received; `take_frames` must follow.

        Raises:
            FrameError: the count is lower than before, or higher than the bytes sent.
        """
        received = int.from_bytes(body)
        if len(body) != _RECEIPT_BYTES or not self._received <= received <= self._sent:
            raise FrameError(f"receipt for {received} bytes of {self._sent}")
        self._received = received

    def _adapt_window(self, piece: _SentPiece, now: int) -> None:
        elapsed_us = now - piece.sent_at
        self._shortest_us = min(self._shortest_us, elapsed_us)
        is_late = elapsed_us > self._shortest_us + LONGEST_QUEUEING_US
        if piece.end <= self._window_changed_at:
            return  # it was sent with the previous window
        wanted_us = self._shortest_us + LONGEST_QUEUEING_US // 2
        if is_late and self._window == MIN_WINDOW_BYTES:
            # The route may have changed, or others may use the link too, so that no piece is quick.
            self._late_in_a_row += 1
            if self._late_in_a_row == PIECES_BEFORE_NEW_LATENCY:
                self._shortest_us, self._late_in_a_row = elapsed_us, 0
            return
        self._late_in_a_row = 0
        if is_late:
            carried_in_time = piece.in_flight_bytes * wanted_us // elapsed_us
            self._window = max(carried_in_time, MIN_WINDOW_BYTES)
            self._window_changed_at = self._sent
        elif piece.fills_window and elapsed_us <= wanted_us:
            self._window = min(2 * self._window, MAX_WINDOW_BYTES)
            self._window_changed_at = self._sent


class PieceReceiver:
    """Joins the pieces of large messages, which arrive in order.

    Args:
        max_bytes: the size limit for one message.
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._message = io.BytesIO()  # avoids copying the whole message when it completes
        self._length = 0
        self._received = 0
        self._acknowledged = 0

    def add(self, piece: bytes, *, is_last: bool) -> bytes | None:
        """Adds a piece; returns the message if the piece is its last.

        Raises:
            FrameError: the message is too long.
        """
        self._length += len(piece)
        self._received += len(piece)
        if self._length > self._max_bytes:
            raise FrameError(f"message of {self._length} bytes, the limit is {self._max_bytes}")
        if is_last and self._length == len(piece):
            self._length = 0
            return piece
        self._message.write(piece)
        if not is_last:
            return None
        message = self._message.getvalue()
        self._message, self._length = io.BytesIO(), 0
        return message

    @property
    def owes_receipt(self) -> bool:
        """Whether a piece was added since the last receipt."""
        return self._received > self._acknowledged

    def take_receipt(self, partial_bytes: int) -> bytes:
        """Returns a frame that acknowledges the received bytes, or nothing if none is due.

        Args:
            partial_bytes: how much of the next, incomplete piece has arrived.
        """
        received = self._received + partial_bytes
        unacknowledged = received - self._acknowledged
        if not unacknowledged or (partial_bytes and unacknowledged < MIN_WINDOW_BYTES):
            return b""
        self._acknowledged = received
        return encode_frame(FrameKind.RECEIPT, received.to_bytes(_RECEIPT_BYTES))
