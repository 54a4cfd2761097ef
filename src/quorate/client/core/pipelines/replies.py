"""Two RESP reply parsers for links: a fast one, and one that also keeps each reply's bytes.

Both parsers represent a top-level error reply as an `ErrorReply`.
"""

from collections.abc import Callable
from typing import Any, Final

import hiredis

from quorate.protocol.replies import ErrorReply
from quorate.wire.errors import ProtocolError

_INCOMPLETE: Final = object()
_WITH_LENGTH: Final = frozenset(b"$=!*~>%")
_OTHER_BULKS: Final = frozenset(b"=!")
_CARRIAGE_RETURN: Final = 13
_DOLLAR: Final = 36
_PERCENT: Final = 37
_MINUS: Final = 45
_ZERO: Final = 48


def _error_reply(line: str) -> ErrorReply:
    code, _, text = line.partition(" ")
    return ErrorReply(code, text)


class FastParser:
    """Parses replies into redis-py's values. `inner_error` converts errors inside arrays."""

    def __init__(self, inner_error: Callable[[str], Any] = _error_reply) -> None:
        lines = self._last_error = [""]

        def make_error(line: str) -> Any:
            lines[0] = line
            return inner_error(line)

        self._reader = hiredis.Reader(replyError=make_error, notEnoughData=_INCOMPLETE)

    def receive(self, data: bytes) -> list[Any]:
        """Returns the replies that these bytes complete, or raises `ProtocolError`."""
        reader, replies = self._reader, []
        reader.feed(data)
        try:
            while (reply := reader.gets()) is not _INCOMPLETE:
                if isinstance(reply, Exception):
                    reply = _error_reply(self._last_error[0])
                replies.append(reply)
        except (hiredis.ProtocolError, TypeError) as error:  # the key of a map may be an array
            raise ProtocolError(f"Protocol error: {error}") from None
        return replies


class RawReply:
    """A parsed reply, together with the bytes that the node sent.

    The bytes cannot be rebuilt from the value. For example, nil has three encodings.
    """

    __slots__ = ("data", "value")

    def __init__(self, value: Any, data: bytes) -> None:
        self.value = value
        self.data = data


def value_of(reply: Any) -> Any:
    return reply.value if type(reply) is RawReply else reply


def elements_of(array: Any) -> list[Any]:
    """Returns the elements of an array. For a `RawReply`, each element is a `RawReply` too."""
    if type(array) is not RawReply:
        return list(array)
    data, elements = array.data, []
    end, left = data.find(b"\n") + 1, len(array.value)
    for value in array.value:
        left -= 1
        begin, end = end, _end_of_reply(data, end) if left else len(data)
        elements.append(RawReply(value, data[begin:end]))
    return elements


class RawParser:
    """Parses each reply into a `RawReply`."""

    def __init__(self) -> None:
        self._values = FastParser()
        self._unparsed = bytearray()

    def receive(self, data: bytes) -> list[Any]:
        """Returns the replies that these bytes complete, or raises `ProtocolError`."""
        values = self._values.receive(data)
        if self._unparsed or not values:
            self._unparsed += data
            if not values:
                return []
            data = bytes(self._unparsed)
        replies, end = [], 0
        for value in values:
            begin, end = end, _end_of_reply(data, end)
            replies.append(RawReply(value, data[begin:end]))
        if self._unparsed or end < len(data):
            self._unparsed = bytearray(data[end:])
        return replies


def _end_of_reply(data: bytes, position: int) -> int:
    """Returns the end of a reply that is known to be complete and valid."""
    missing = 1
    while missing:
        missing -= 1
        kind = data[position]
        if kind not in _WITH_LENGTH or data[position + 1] == _MINUS:  # a single line
            position = data.find(b"\r\n", position) + 2
            continue
        length, position = 0, position + 1
        while (digit := data[position]) != _CARRIAGE_RETURN:
            length, position = 10 * length + digit - _ZERO, position + 1
        if kind == _DOLLAR or kind in _OTHER_BULKS:
            position += length + 4
        else:
            missing += 2 * length if kind == _PERCENT else length
            position += 2
    return position
