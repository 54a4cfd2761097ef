"""Two RESP reply parsers for links: a fast one, and one that also keeps each reply's bytes.

Both parsers represent a top-level error reply as an `ErrorReply`.
"""

from collections.abc import Callable
from typing import Any

import hiredis
import msgspec

from quorate.protocol.replies import ErrorReply
from quorate.wire.errors import ProtocolError

_INCOMPLETE = object()
_BULKS = frozenset(b"$=!")
_ELEMENTS_PER_COUNT = {**dict.fromkeys(b"*~>", 1), ord("%"): 2}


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


class RawReply(msgspec.Struct, frozen=True):
    """A parsed reply, together with the bytes that the node sent.

    The bytes cannot be rebuilt from the value. For example, nil has three encodings.
    """

    value: Any
    data: bytes


def value_of(reply: Any) -> Any:
    return reply.value if type(reply) is RawReply else reply


def elements_of(array: Any) -> list[Any]:
    """Returns the elements of an array. For a `RawReply`, each element is a `RawReply` too."""
    if type(array) is not RawReply:
        return list(array)
    data, elements = array.data, []
    end = data.index(b"\n") + 1
    for value in array.value:
        begin, end = end, _end_of_reply(data, end)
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
        self._unparsed[:] = data[end:]
        return replies


def _end_of_reply(data: bytes, position: int) -> int:
    """Returns the end of a reply that is known to be complete and valid."""
    missing = 1
    while missing:
        kind, end = data[position], data.index(b"\r\n", position)
        missing -= 1
        if kind in _BULKS and (length := int(data[position + 1 : end])) >= 0:
            end += length + 2
        elif kind in _ELEMENTS_PER_COUNT:
            missing += _ELEMENTS_PER_COUNT[kind] * max(0, int(data[position + 1 : end]))
        position = end + 2
    return position
