"""Reads replies in RESP2 and RESP3 from a blocking stream, for `quorate shell`.

Unlike `wire.resp_client`, this tells maps from arrays, and a status such as `OK` from a string of
data, because people want to see the difference.
"""

from typing import Any, BinaryIO, TypeAlias

from quorate.protocol.replies import ErrorReply, SimpleString
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES

ReceivedReply: TypeAlias = (
    "int | float | bytes | SimpleString | ErrorReply | list[ReceivedReply] "
    "| dict[Any, ReceivedReply] | tuple[ReceivedReply, ReceivedReply] | None"
)
"""A tuple is a member with its score or value, as `shell_shapes` finds them."""

_MAX_LINE_BYTES = 64 * 1024
_MAX_DEPTH = 16  # of arrays within arrays


class SetReply(list[ReceivedReply]):
    """A set, in the order in which it was sent."""


def read_reply(stream: BinaryIO, depth: int = 0) -> ReceivedReply:
    """Reads one reply.

    Args:
        stream: the replies of one connection.
        depth: how many arrays and maps the reply is in.

    Raises:
        ConnectionResetError: the stream has ended.
        ProtocolError: this is not RESP, or exceeds a limit.
    """
    line = _read_line(stream)
    if depth > _MAX_DEPTH:
        raise ProtocolError("Protocol error: too many nested arrays")
    kind, text = line[:1], line[1:].decode(errors="surrogateescape")
    match kind:
        case b"+":
            return SimpleString(text)
        case b"-":
            code, _, explanation = text.partition(" ")
            return ErrorReply(code, explanation)
        case b"_":
            return None
        case b"#":
            return text == "t"
        case b",":
            return _parse_double(text)
        case b":" | b"(":
            return _parse_integer(text)
        case b"$" | b"=" | b"*" | b"~" | b">" | b"%":
            length = _parse_integer(text)
            if not -1 <= length <= LARGEST_REQUEST_BYTES:
                raise ProtocolError("Protocol error: invalid length")
            return None if length == -1 else _read_rest(stream, kind, length, depth + 1)
        case _:
            raise ProtocolError(f"Protocol error: {line[:1]!r} does not begin a reply")


def _read_rest(stream: BinaryIO, kind: bytes, length: int, depth: int) -> ReceivedReply:
    """Reads the data of a string, an array or a map behind its header."""
    match kind:
        case b"$" | b"=":
            data = _read_exactly(stream, length + len(b"\r\n"))[:-2]
            return data if kind == b"$" else data[len(b"txt:") :]
        case b"%":
            return {_read_key(stream, depth): read_reply(stream, depth) for _ in range(length)}
        case b"~":
            return SetReply(read_reply(stream, depth) for _ in range(length))
        case _:
            return [read_reply(stream, depth) for _ in range(length)]


def _read_key(stream: BinaryIO, depth: int) -> ReceivedReply:
    key = read_reply(stream, depth)
    if isinstance(key, list | dict):
        raise ProtocolError("Protocol error: the key of a map is an array")
    return key


def _read_line(stream: BinaryIO) -> bytes:
    """Returns the next line without its end."""
    line = stream.readline(_MAX_LINE_BYTES)
    if line.endswith(b"\r\n"):
        return line[:-2]
    if len(line) < _MAX_LINE_BYTES and not line.endswith(b"\n"):
        raise ConnectionResetError("it ended the connection")
    raise ProtocolError("Protocol error: invalid line")


def _read_exactly(stream: BinaryIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise ConnectionResetError("it ended the connection")
    return data


def _parse_integer(text: str) -> int:
    try:
        return int(text)
    except ValueError as error:
        raise ProtocolError("Protocol error: invalid integer") from error


def _parse_double(text: str) -> float:
    try:
        return float(text)
    except ValueError as error:
        raise ProtocolError("Protocol error: invalid double") from error
