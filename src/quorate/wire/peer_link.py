"""The sans-I/O protocol state of one connection between two nodes.

Each side first sends `MAGIC` and a `Hello`, and then framed messages. Messages that arrive before
this node has accepted the other side are held back. This ensures that a message from an unknown
node, or from a node that has lost its data, is never mistaken for a member's.

                 hello arrives          accept()
    AWAITING_HELLO -------> AWAITING_VERDICT -----> OPEN
          |                        |                 |
          +------------------------+-----------------+---> CLOSED
              refuse(), or the other side refuses or breaks the protocol

The caller decides whether to accept (`cluster.peer_rules`), and interprets the messages.

A node sends on the connection that it opened. The receipts for a large message (`pieces`) return on
that connection, but the answers use the other node's connection, which can fail on its own. So a
receipt can only excuse a node that has had nothing to answer (`receipts_are_contact`).
"""

import enum
from collections import deque
from collections.abc import Iterable
from typing import Final, NoReturn

from quorate.codec.errors import DecodeError
from quorate.codec.large import encode_message_parts, is_large_message
from quorate.codec.peer import decode_message, encode_message
from quorate.raft.messages import AppendEntries, Forward, PeerMessage
from quorate.wire.clock_message import ClockMessage, decode_clock_message, encode_clock_message
from quorate.wire.errors import PeerProtocolError, PeerRefusedError
from quorate.wire.peer_frame import FrameError, FrameKind, FrameReader, add_frame, encode_frame
from quorate.wire.peer_hello import (
    MAX_HELLO_BYTES,
    Hello,
    PeerRefusal,
    decode_hello,
    decode_refusal,
    encode_hello,
    encode_refusal,
)
from quorate.wire.pieces import LARGE_MESSAGE_BYTES, PieceReceiver, PieceSender
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES

MAGIC: Final = b"QUORATE\n"
"""The first bytes in each direction; they distinguish a Quorate node from any other program."""

TLS_FIRST_BYTE: Final = b"\x16"
"""The TLS handshake record type (RFC 8446 §5.1). No plaintext client or peer sends it first."""

DEFAULT_MAX_FRAME_BYTES: Final = LARGEST_REQUEST_BYTES + 1024 * 1024
"""An entry with the largest request fits in one message."""


class _State(enum.Enum):
    AWAITING_HELLO = enum.auto()
    AWAITING_VERDICT = enum.auto()
    OPEN = enum.auto()
    CLOSED = enum.auto()


class _RequestArrivals:
    """Infers from receipts which requests have arrived. A request is known by when it was sent.

    The connection keeps its bytes in order, so a receipt for a piece proves the arrival of all
    requests that were written before that piece.

    Attributes:
        sent_at: the newest request, which may still be waiting to be written in pieces.
        written_at: the newest request that was written completely.
        arrived_at: the newest request that is known to have arrived.
    """

    def __init__(self) -> None:
        self.sent_at = 0
        self.written_at = 0
        self.arrived_at = 0
        self._piece_bytes = 0
        # The offset of each unacknowledged write, and `written_at` before it. The window limits it.
        self._writes: deque[tuple[int, int]] = deque()

    def pieces_written(self, length: int, *, are_last: bool) -> None:
        self._writes.append((self._piece_bytes, self.written_at))
        self._piece_bytes += length
        if are_last:
            self.written_at = self.sent_at

    def pieces_received(self, total_bytes: int) -> None:
        while self._writes and self._writes[0][0] < total_bytes:
            self.arrived_at = self._writes.popleft()[1]


class PeerConnection:
    """One end of a connection between nodes.

    The side that connects sends `greet()` at once; the other side sends its own when it accepts.
    When `hello` is set, each side either calls `accept()`, or sends `refuse(reason)` and closes.
    After a `PeerProtocolError` the connection has to be closed; later bytes are ignored.

    Attributes:
        clock_message: the latest clock message that has arrived; the caller resets it to None.
    """

    def __init__(self, mine: Hello, *, max_frame_bytes: int = DEFAULT_MAX_FRAME_BYTES) -> None:
        """Begins in the state `AWAITING_HELLO`.

        Args:
            mine: this node's hello.
            max_frame_bytes: the size limit for one message, in either direction. A longer message
                is refused as soon as its header has arrived. It also bounds the bytes that are held
                back until the other side is accepted.
        """
        self.clock_message: ClockMessage | None = None
        self._mine = mine
        self._theirs: Hello | None = None
        self._max_frame_bytes = max_frame_bytes
        self._state = _State.AWAITING_HELLO
        self._missing_magic = MAGIC
        self._frames = FrameReader()
        self._greeted = False
        self._accepted = False
        self._newest_term = 0
        self._large: PieceSender  # set by `accept`
        self._pieces = PieceReceiver(max_frame_bytes)
        self._requests = _RequestArrivals()

    @property
    def hello(self) -> Hello | None:
        """The other side's hello; None until it has arrived."""
        return self._theirs

    def greet(self) -> bytes:
        """Returns the first bytes to send; called once."""
        assert not self._greeted
        self._greeted = True
        return MAGIC + encode_frame(FrameKind.HELLO, encode_hello(self._mine))

    def accept(self, *, round_trip_us: int = 0) -> list[PeerMessage]:
        """Accepts the other side as the member that its hello names.

        Args:
            round_trip_us: how long the answer to `greet` took, on the side that connected.

        Returns:
            The messages that were held back.

        Raises:
            PeerProtocolError: a held-back frame breaks the protocol, or is a refusal.
        """
        assert self._state is _State.AWAITING_VERDICT
        self._state = _State.OPEN
        self._accepted = True
        self._large = PieceSender(round_trip_us)
        return self.receive(b"")

    def refuse(
        self,
        reason: str,
        *,
        was_removed: bool = False,
        is_outdated: bool = False,
        has_lost_data: bool = False,
    ) -> bytes:
        """Returns the last bytes to send to a node that is not accepted.

        Args:
            reason: the text for the other node's log.
            was_removed: whether the reason is that it was removed from the cluster.
            is_outdated: whether the reason is that a later data directory of its node exists.
            has_lost_data: whether the reason is that its node had another data directory.
        """
        self._state = _State.CLOSED
        magic = b"" if self._greeted else MAGIC
        refusal = PeerRefusal(reason, was_removed, is_outdated, self._mine.has_data, has_lost_data)
        return magic + encode_frame(FrameKind.REFUSAL, encode_refusal(refusal))

    def dismiss(self, reason: str) -> bytes:
        """Returns the bytes that tell an accepted node that it was removed from the cluster.

        The other node then stops sending; messages that it sent before still arrive.
        """
        assert self._accepted
        return encode_frame(
            FrameKind.REFUSAL, encode_refusal(PeerRefusal(reason, was_removed=True))
        )

    def send(self, messages: Iterable[PeerMessage], now: int) -> bytes:
        """Encodes messages to a node that was accepted.

        Large messages are sent in pieces. They arrive in order, but small messages may overtake
        them.

        Args:
            messages: the messages, in order.
            now: microseconds of a monotonic clock.

        Returns:
            The bytes to send now. `take_output` returns the rest later.
        """
        assert self._accepted
        frames: list[bytes] = []
        for message in messages:
            if message.term > self._newest_term:
                self._enter_term(message.term)
            is_request = False
            if type(message) is AppendEntries or type(message) is Forward:
                is_request, self._requests.sent_at = True, now
                if is_large_message(message):
                    self._large.add(*encode_message_parts(message))
                    continue
            body = encode_message(message)
            assert len(body) <= self._max_frame_bytes
            may_need_pieces = len(body) > LARGE_MESSAGE_BYTES or self._large.is_busy
            if may_need_pieces and _goes_in_pieces(message, len(body)):
                self._large.add(body)
            else:
                add_frame(frames, FrameKind.MESSAGE, [body])
                if is_request:
                    self._requests.written_at = now
        if self._large.is_busy:
            frames += self._take_pieces(now)
        return b"".join(frames)

    def _take_pieces(self, now: int) -> list[bytes]:
        waited_bytes = self._large.waiting_bytes
        frames = self._large.take_frames(now)
        if frames:
            left = self._large.waiting_bytes
            self._requests.pieces_written(waited_bytes - left, are_last=not left)
        return frames

    def send_clock_message(self, message: ClockMessage) -> bytes:
        """Encodes a message to a node that was accepted."""
        assert self._accepted
        return encode_frame(FrameKind.CLOCK, encode_clock_message(message))

    def _enter_term(self, term: int) -> None:
        """Drops unsent large messages of older terms.

        The other node would refuse their entries, and no longer waits for their proposals and
        answers.
        """
        self._newest_term = term
        self._large.drop_unsent()

    def take_output(self, now: int) -> bytes:
        """Returns the bytes to send after `receive`: receipts, and pieces that may be sent now."""
        receipt = self._pieces.take_receipt(self._frames.partial_piece_bytes)
        return b"".join([receipt, *self._take_pieces(now)])

    def receipts_are_contact(self, *, heard_at: int | None) -> bool:
        """Whether the other side's receipts may take the place of its messages.

        They may while all requests that it could answer are still behind a large message. Once a
        request has arrived, the other node must be heard on its own connection. Otherwise a leader
        that can send but not receive would keep leading for as long as it resends a large message.

        Args:
            heard_at: when bytes last arrived on the connection that the other node has opened, by
                the clock of `send`; None if there is no such connection.
        """
        return heard_at is not None and heard_at >= self._requests.arrived_at

    @property
    def owes_receipt(self) -> bool:
        """Whether a piece was received that has not been acknowledged."""
        return self._pieces.owes_receipt

    @property
    def is_carrying(self) -> bool:
        """Whether a large message to the other side is not acknowledged completely."""
        return self._large.is_busy

    @property
    def waiting_bytes(self) -> int:
        """How many bytes of large messages have not been sent yet."""
        return self._large.waiting_bytes

    def receive(self, data: bytes) -> list[PeerMessage]:
        """Consumes bytes and returns the messages that they complete.

        Returns none before `accept()`: check `hello` after each call until it is set. After
        `accept()`, send the bytes of `take_output` after each call.

        Raises:
            PeerRefusedError: the other side refuses this node; the error text has its reason.
            PeerProtocolError: the other side broke the protocol. Messages that came before that
                in `data` are lost, which Raft tolerates.
        """
        if self._state is _State.CLOSED:
            return []
        try:
            self._frames.feed(self._without_magic(data) if self._missing_magic else data)
            if self._state is _State.AWAITING_HELLO:
                self._read_hello()
            if self._state is _State.OPEN:
                return self._read_messages()
            self._check_held_back_size()
        except (FrameError, DecodeError) as error:
            self._state = _State.CLOSED
            raise PeerProtocolError(
                f"{self._name()} broke the protocol between servers: {error}"
            ) from error
        return []

    def _name(self) -> str:
        if self._theirs is not None:
            return f"node {self._theirs.sender}"
        if self._mine.to is not None:  # this side connected, and no hello has arrived yet
            return f"the server at the address of node {self._mine.to}"
        return "a stranger"

    def _without_magic(self, data: bytes) -> bytes:
        """Returns the bytes after the magic, which may itself arrive in pieces."""
        expected = self._missing_magic[: len(data)]
        if not data.startswith(expected):
            if data.startswith(TLS_FIRST_BYTE):
                option = "tls=" if self._mine.is_embedded else "--tls-dir"
                raise FrameError(f"it uses TLS, and this node has no certificate ({option})")
            if b"AUTH" in data[:32].upper():  # a password must not reach the log
                raise FrameError("not a quorate server, it sent the login of a client")
            raise FrameError(f"not a quorate server, it sent {data[:32]!r}")
        self._missing_magic = self._missing_magic[len(expected) :]
        return data[len(expected) :]

    def _read_hello(self) -> None:
        frame = self._frames.next_frame(MAX_HELLO_BYTES)
        if frame is None:
            return
        kind, body = frame
        if kind is not FrameKind.HELLO:
            self._reject_frame(kind, body)
        self._theirs = decode_hello(body)
        self._state = _State.AWAITING_VERDICT

    def _check_held_back_size(self) -> None:
        pending = self._frames.pending_bytes
        if pending > self._max_frame_bytes:
            limit = self._max_frame_bytes
            raise FrameError(f"{pending} bytes before it was accepted, the limit is {limit}")

    def _read_messages(self) -> list[PeerMessage]:
        messages = []
        while frame := self._frames.next_frame(self._max_frame_bytes):
            kind, body = frame
            match kind:
                case FrameKind.MESSAGE:
                    messages.append(decode_message(body))
                case FrameKind.PIECE | FrameKind.LAST_PIECE:
                    whole = self._pieces.add(body, is_last=kind is FrameKind.LAST_PIECE)
                    if whole is not None:
                        messages.append(decode_message(whole))
                case FrameKind.RECEIPT:
                    self._large.read_receipt(body)
                    self._requests.pieces_received(int.from_bytes(body))
                case FrameKind.CLOCK:
                    self.clock_message = decode_clock_message(body)
                case _:
                    self._reject_frame(kind, body)
        return messages

    def _reject_frame(self, kind: FrameKind, body: bytes) -> NoReturn:
        """Raises for an unexpected frame: a refusal (valid at any time) or a protocol error."""
        if kind is not FrameKind.REFUSAL:
            raise FrameError(f"{kind.name} out of turn")
        refusal = decode_refusal(body)
        self._state = _State.CLOSED
        raise PeerRefusedError(
            f"{self._name()} refuses this server: {_printable(refusal.reason)}",
            was_removed=refusal.was_removed,
            is_outdated=refusal.is_outdated,
            has_data=refusal.has_data,
            has_lost_data=bool(refusal.has_lost_data),
        )


def _goes_in_pieces(message: PeerMessage, length: int) -> bool:
    # These must not overtake an earlier large message, or they would be rejected.
    needs_order = isinstance(message, Forward) or (
        isinstance(message, AppendEntries) and bool(message.entries)
    )
    return needs_order or length > LARGE_MESSAGE_BYTES


def _printable(text: str) -> str:
    """Replaces characters that could be used to forge a log line."""
    return "".join(character if character.isprintable() else "?" for character in text)
