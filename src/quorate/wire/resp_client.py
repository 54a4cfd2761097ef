"""The client's side of a RESP connection: commands to bytes, and bytes to replies.

The parser reads RESP2 and RESP3. It limits the size and depth of a reply. Otherwise a faulty
server, or another program that answers on the port, could exhaust the client's memory.
"""

import re
from collections.abc import Callable, Iterable
from typing import Any, Final

import hiredis
from mypy_extensions import mypyc_attr

from quorate.protocol.integers import fits_64_bits
from quorate.protocol.replies import ErrorReply
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_limits import ReplyLimits
from quorate.wire.resp_patterns import SMALL_REPLIES, read_number, small_replies
from quorate.wire.resp_reply import array_header, encode_bulk

type ReceivedReply = (
    bytes | int | float | ErrorReply | list[ReceivedReply] | dict[Any, ReceivedReply] | None
)
"""Simple and bulk strings are both bytes. Only RESP3 has bools, floats and dicts."""

type _Item = Any
"""A reply, or the value that the parser's `status` or `error` callback returned for it."""

_MAX_DEPTH: Final = 40  # the array nesting limit; a script's result nests up to 32 deep
_MAX_LINE_BYTES: Final = 64 * 1024  # the limit for a simple string or an error
_VERBATIM_PREFIX_BYTES: Final = len(b"txt:")

_ok_or_bulk_header: Final = re.compile(rb"\+OK\r\n|\$([1-9][0-9]{0,8})\r\n").match
"""A fast path for the most frequent replies."""
_rest_of_line: Final = re.compile(rb"[^\r\n]*").match


@mypyc_attr(native_class=False)
class SetReply(list[ReceivedReply]):
    """A RESP3 set, in the order in which it was sent."""


@mypyc_attr(native_class=False)
class PushReply(list[ReceivedReply]):
    """A RESP3 push message, which is not a reply to any request."""


def encode_command(*arguments: bytes | str | int) -> bytes:
    """Encodes one command as an array of bulk strings; a str is sent as UTF-8."""
    return encode_commands([arguments])


def encode_commands(requests: Iterable[Iterable[bytes | str | int]]) -> bytes:
    """Encodes several commands, each given as its arguments.

    hiredis can do this too, but takes several times as many instructions.
    """
    parts: list[bytes] = []
    for request in requests:
        arguments: tuple[Any, ...] = tuple(request)
        parts.append(array_header(len(arguments)))
        for argument in arguments:
            parts.append(encode_bulk(argument if type(argument) is bytes else _as_bytes(argument)))  # noqa: PERF401 - no second list
    return b"".join(parts)


def _as_bytes(argument: object) -> bytes:
    if isinstance(argument, bytes | bytearray | memoryview):
        return bytes(argument)
    if isinstance(argument, str | int | float):
        return str(argument).encode()
    raise TypeError(f"an argument must be bytes, a string or a number, not {type(argument)}")


def _error_reply(line: bytes) -> ErrorReply:
    code, _, text = line.decode(errors="replace").partition(" ")
    return ErrorReply(code, text)


def _as_map(items: list[_Item]) -> ReceivedReply:
    try:
        return dict(zip(items[::2], items[1::2], strict=True))
    except TypeError:
        raise ProtocolError("Protocol error: the key of a map is an array") from None


_AGGREGATES: dict[str, Callable[[list[ReceivedReply]], ReceivedReply]] = {
    "*": list,
    "~": SetReply,
    ">": PushReply,
    "%": _as_map,
}
_RESP3_LINES: dict[str, Callable[[bytes], ReceivedReply]] = {
    "_": {b"": None}.__getitem__,
    "#": {b"t": True, b"f": False}.__getitem__,
    ",": float,
    "(": int,
}
_LINE_NAMES = {",": "double", "(": "integer"}  # for errors


class _Aggregate:
    """An array, set, push or map whose elements are still arriving."""

    def __init__(self, kind: str, missing: int) -> None:
        self.kind = kind
        self.missing = missing
        self.items: list[_Item] = []


class ReplyParser:
    """Parses the replies of one connection from its bytes as they arrive.

    After a `ProtocolError` the connection has to be closed; later bytes are ignored.

    Args:
        limits: the limits on one reply.
        status: makes the value of a simple string, such as `OK`.
        error: makes the value of an error from its line, which begins with the code.
    """

    def __init__(
        self,
        limits: ReplyLimits | None = None,
        *,
        status: Callable[[bytes], Any] = bytes,
        error: Callable[[bytes], Any] = _error_reply,
    ) -> None:
        self._max_bytes = (limits or ReplyLimits()).max_reply_bytes
        self._lines: dict[str, Callable[[bytes], _Item]] = {"+": status, "-": error, **_RESP3_LINES}
        self._ok = status(b"OK")
        self._uses_hiredis = status is bytes  # hiredis cannot tell a status from a bulk string
        self._unparsed = bytearray()  # the beginning of an incomplete line or bulk string
        self._needed_bytes = 0  # the size at which `_unparsed` is parsed again
        self._room_bytes = self._max_bytes  # how many more bytes the incomplete reply may have
        self._open: list[_Aggregate] = []  # outermost first
        self._failed = False

    def receive(self, data: bytes | bytearray | memoryview) -> list[ReceivedReply]:
        """Returns the replies that these bytes complete, in order.

        Raises:
            ProtocolError: the server broke the protocol or exceeded a limit. Complete replies that
                came before that in `data` are lost with the connection.
        """
        if self._failed:
            return []
        if self._unparsed:
            self._unparsed += data
            if len(self._unparsed) < self._needed_bytes:
                return []
            data = bytes(self._unparsed)
            self._unparsed.clear()
        try:
            return self._parse(bytes(data))  # the slices of another buffer would not be bytes
        except ProtocolError:
            self._failed = True
            self._open.clear()
            raise

    def _parse(self, data: bytes) -> list[ReceivedReply]:
        replies: list[ReceivedReply] = []
        position, limit = 0, self._room_bytes
        while position < len(data):
            if self._open and self._uses_hiredis and self._open[-1].missing % SMALL_REPLIES == 1:
                position = self._take_runs(data, position, limit)
                if position == len(data):
                    break
            item, end = self._next_item(data, position)
            if end > limit:
                raise ProtocolError("Protocol error: too big reply")
            if not position < end <= len(data):
                self._unparsed += memoryview(data)[position:]
                self._needed_bytes = end - position
                break
            position = end
            if isinstance(item, _Aggregate):
                self._open.append(item)
                if len(self._open) > _MAX_DEPTH:
                    raise ProtocolError("Protocol error: too many nested arrays")
            elif self._add_item(item, replies):
                limit = position + self._max_bytes
        self._room_bytes = limit - position
        return replies

    def _take_runs(self, data: bytes, position: int, limit: int) -> int:
        """Uses hiredis to parse runs of small elements in a long array, except the last element.

        Returns the position after those elements.
        """
        array, end, count = self._open[-1], position, 0
        while array.missing - count > SMALL_REPLIES:
            run = small_replies().match(data, end)
            if run is None or run.end() > limit:
                break
            end, count = run.end(), count + SMALL_REPLIES
        if count:
            reader = hiredis.Reader()
            reader.feed(b"*%d\r\n" % count)
            reader.feed(data, position, end - position)
            array.items += reader.gets()
            array.missing -= count
        return end

    def _add_item(self, item: _Item, replies: list[ReceivedReply]) -> bool:
        """Adds an item to its aggregate; returns whether that added a whole reply to `replies`."""
        while self._open:
            aggregate = self._open[-1]
            aggregate.items.append(item)
            aggregate.missing -= 1
            if aggregate.missing:
                return False
            self._open.pop()
            item = _AGGREGATES[aggregate.kind](aggregate.items)
        replies.append(item)
        return True

    def _next_item(self, data: bytes, position: int) -> tuple[_Item, int]:
        """Returns the item at `position` and its end; for an aggregate, the end of its header.

        If the item is incomplete, the end is beyond `data`, or `position` if it is not known yet.
        """
        if common := _ok_or_bulk_header(data, position):
            if common[1] is None:
                return self._ok, common.end()
            return _bulk(data, common.end(), int(common[1]), 0)
        kind = chr(data[position])
        if kind in self._lines:
            return self._line(kind, data, position)
        if kind not in ":$=" and kind not in _AGGREGATES:
            first_byte = data[position : position + 1]
            raise ProtocolError(f"Protocol error: {first_byte!r} does not begin a reply")
        header = read_number(data, position + 1, "Protocol error: invalid integer")
        if header is None:
            return None, position
        number, end = header
        if kind == ":":
            if not fits_64_bits(number):
                raise ProtocolError("Protocol error: invalid integer")
            return header
        if number == -1:
            return None, end
        if not 0 <= number <= self._max_bytes:
            raise ProtocolError("Protocol error: invalid length")
        if kind not in _AGGREGATES:
            return _bulk(data, end, number, _VERBATIM_PREFIX_BYTES if kind == "=" else 0)
        length = 2 * number if kind == "%" else number
        return _Aggregate(kind, length) if length else _AGGREGATES[kind]([]), end

    def _line(self, kind: str, data: bytes, position: int) -> tuple[_Item, int]:
        longest = position + _MAX_LINE_BYTES
        line = _rest_of_line(data, position + 1, longest)
        assert line is not None
        end = line.end()
        line_break = data[end : end + 2]
        if line_break in (b"", b"\r") and end < longest:
            return None, position
        if line_break != b"\r\n" or end == longest:
            raise ProtocolError("Protocol error: invalid line")
        try:
            return self._lines[kind](line[0]), end + 2
        except KeyError, ValueError:
            name = _LINE_NAMES.get(kind, "line")
            raise ProtocolError(f"Protocol error: invalid {name}") from None


def _bulk(data: bytes, start: int, length: int, prefix_bytes: int) -> tuple[bytes | None, int]:
    """Returns the bulk string that follows its header at `start`, and its end."""
    end = start + length + 2
    if end > len(data):
        return None, end
    if data[end - 2 : end] != b"\r\n":
        raise ProtocolError("Protocol error: expected CRLF after a bulk string")
    return data[start + prefix_bytes : end - 2], end
