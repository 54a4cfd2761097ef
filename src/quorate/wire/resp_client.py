"""The client's side of a RESP connection: commands to bytes, and bytes to replies.

It speaks RESP2, which every server speaks until a client sends `HELLO 3`. As on the server's side,
hiredis is given only complete replies within the limits. Otherwise a faulty server, or another
program that answers on the port, could exhaust the client's memory.
"""

import re
from collections.abc import Iterable
from typing import TypeAlias

import hiredis
import msgspec

from quorate.protocol.replies import ErrorReply
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_patterns import SMALL_REPLIES, match_small_replies, read_number

ReceivedReply: TypeAlias = "bytes | int | ErrorReply | list[ReceivedReply] | None"
"""Simple and bulk strings are both bytes; null is None; an array is a list."""

_MAX_DEPTH = 40  # of arrays within arrays; the result of a script has up to 32
_MAX_LINE_BYTES = 8 * 1024  # of a simple string or an error
_INCOMPLETE = object()

_rest_of_line = re.compile(rb"[^\r\n]*").match


class ReplyLimits(msgspec.Struct, frozen=True, kw_only=True):
    """What a server may answer. Exceeding a limit is a protocol error.

    Attributes:
        max_reply_bytes: of one reply with its framing. Servers limit only the values in it, to at
            most 512 MiB.
    """

    max_reply_bytes: int = 1024 * 1024 * 1024


def encode_command(*arguments: bytes | str | int) -> bytes:
    """Encodes one command as an array of bulk strings; a str is sent as UTF-8."""
    return hiredis.pack_command(arguments)  # type: ignore[no-any-return, arg-type]  # wrong stub


def encode_commands(requests: Iterable[tuple[bytes, ...]]) -> bytes:
    """Encodes several commands, each given as its arguments."""
    return b"".join([encode_command(*command) for command in requests])


class ReplyParser:
    """Parses the replies of one connection from its bytes as they arrive.

    After a `ProtocolError` the connection has to be closed; later bytes are ignored.
    """

    def __init__(self, limits: ReplyLimits | None = None) -> None:
        self._limits = limits or ReplyLimits()
        self._reader = hiredis.Reader(
            replyError=_parse_error,  # type: ignore[arg-type]  # any callable will do
            notEnoughData=_INCOMPLETE,
        )
        self._buffer = bytearray()  # begins with the first incomplete reply
        self._scanned = 0  # bytes of that reply
        self._open_arrays: list[int] = []  # how many elements each still lacks, outermost first
        self._failed = False

    def receive(self, data: bytes) -> list[ReceivedReply]:
        """Takes in bytes and returns the replies that they complete, in order.

        Raises:
            ProtocolError: the server broke the protocol or exceeded a limit. Complete replies that
                came before that in `data` are lost with the connection.
        """
        if self._failed:
            return []
        self._buffer += data
        try:
            end = self._end_of_replies()
        except ProtocolError:
            self._failed = True
            self._buffer.clear()
            raise
        if end == 0:
            return []
        self._reader.feed(self._buffer, 0, end)  # type: ignore[arg-type]  # takes any buffer
        del self._buffer[:end]
        return list(iter(self._reader.gets, _INCOMPLETE))

    def _end_of_replies(self) -> int:
        """Returns where the last complete reply in the buffer ends."""
        start = 0
        position = self._scanned
        while position < len(self._buffer):
            position = self._skip_small_elements(position, start)
            if position == len(self._buffer):
                break
            end, elements = self._next_item(position)
            if end - start > self._limits.max_reply_bytes:
                raise ProtocolError("Protocol error: too big reply")
            if not position < end <= len(self._buffer):
                break
            if self._buffer[end - 2 : end] != b"\r\n":
                raise ProtocolError("Protocol error: expected CRLF after a bulk string")
            position = end
            if elements:
                self._open_arrays.append(elements)
                if len(self._open_arrays) > _MAX_DEPTH:
                    raise ProtocolError("Protocol error: too many nested arrays")
            elif self._completes_reply():
                start = position
        self._scanned = position - start
        return start

    def _skip_small_elements(self, position: int, start: int) -> int:
        """Passes runs of small elements of a long array, but never its last one."""
        arrays = self._open_arrays
        while arrays and arrays[-1] % SMALL_REPLIES == 1 and arrays[-1] > SMALL_REPLIES:
            run = match_small_replies(self._buffer, position)
            if run is None or run.end() - start > self._limits.max_reply_bytes:
                break
            position = run.end()
            arrays[-1] -= SMALL_REPLIES
        return position

    def _completes_reply(self) -> bool:
        """Counts a complete item, and the arrays that it completes; True if none is open now."""
        while self._open_arrays:
            self._open_arrays[-1] -= 1
            if self._open_arrays[-1]:
                return False
            self._open_arrays.pop()
        return True

    def _next_item(self, position: int) -> tuple[int, int]:
        """Returns where the item at `position` ends, and its number of elements if it is an array.

        The end of an array is that of its header. The end is `position` if it is not known yet.
        """
        match chr(self._buffer[position]):
            case "+" | "-":
                return self._end_of_line(position), 0
            case ":":
                number, end = self._number(position)
                if not -(2**63) <= number < 2**63:
                    raise ProtocolError("Protocol error: invalid integer")
                return end, 0
            case "$":
                length, end = self._number(position)
                if length < -1:
                    raise ProtocolError("Protocol error: invalid bulk length")
                return end if length == -1 or end == position else end + length + 2, 0
            case "*":
                elements, end = self._number(position)
                if not -1 <= elements <= self._limits.max_reply_bytes:
                    raise ProtocolError("Protocol error: invalid multibulk length")
                return end, max(elements, 0)
            case other:
                raise ProtocolError(f"Protocol error: {other!r} does not begin a reply of RESP2")

    def _number(self, position: int) -> tuple[int, int]:
        """Returns the number in the header at `position` and the header's end, if complete.

        The end is `position` if the header is incomplete.
        """
        header = read_number(self._buffer, position + 1, "Protocol error: invalid number")
        return (0, position) if header is None else header

    def _end_of_line(self, position: int) -> int:
        """Returns the end of the line at `position`; `position` if the line is incomplete."""
        longest = position + _MAX_LINE_BYTES
        line = _rest_of_line(self._buffer, position, longest)
        assert line is not None
        line_break = bytes(self._buffer[line.end() : line.end() + 2])
        if line_break == b"\r\n":
            return line.end() + 2
        if line_break in (b"", b"\r") and line.end() < longest:
            return position
        raise ProtocolError("Protocol error: invalid simple string")


def _parse_error(line: str) -> ErrorReply:
    code, _, text = line.partition(" ")
    return ErrorReply(code, text)
