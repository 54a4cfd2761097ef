"""Encodes replies in RESP2 and RESP3.

Common replies have their own constants and small functions. `encode_reply` handles any nested
reply, and has pause points so that a large reply can be encoded in time slices. This module knows
nothing about individual commands.
"""

from collections.abc import Mapping, Sequence
from io import BytesIO
from typing import Final, Literal, cast

from quorate.protocol import replies as values
from quorate.protocol.doubles import format_double
from quorate.protocol.replies import (
    DoubleText,
    ErrorReply,
    NullArray,
    Reply,
    Shape,
    Shaped,
    SimpleString,
)
from quorate.slices import pause_point

type RespVersion = Literal[2, 3]
"""The protocol of a connection: 2 until the client sends `HELLO 3`."""

OK: Final = b"+OK\r\n"

_ITEMS_PER_PAUSE: Final = 256
_BYTES_PER_PAUSE: Final = 1024 * 1024
_NULL: Final = {2: b"$-1\r\n", 3: b"_\r\n"}
_NULL_ARRAY: Final = {2: b"*-1\r\n", 3: b"_\r\n"}
_TRUE: Final = {2: b":1\r\n", 3: b"#t\r\n"}
_FALSE: Final = {2: b":0\r\n", 3: b"#f\r\n"}
_INTEGER = b":%d\r\n"  # with a literal format or `str`, mypyc never frees a number of 63 bits
_SMALL_NUMBERS: Final = range(1025)
_SMALL_INTEGERS: Final = [b":%d\r\n" % number for number in _SMALL_NUMBERS]
_BULK_HEADERS: Final = [b"$%d\r\n" % number for number in _SMALL_NUMBERS]
_ARRAY_HEADERS: Final = [b"*%d\r\n" % number for number in _SMALL_NUMBERS]
# Aliases, because compiled code would otherwise look these up on every use.
_OK_VALUE: Final = values.OK
_SET: Final = Shape.SET
_PAIRS: Final = Shape.PAIRS
_PAIRED_MAP: Final = Shape.PAIRED_MAP


def array_header(count: int) -> bytes:
    return _ARRAY_HEADERS[count] if count < len(_ARRAY_HEADERS) else b"*%d\r\n" % count


def _encode_line(text: str) -> bytes:
    """Replaces line breaks by spaces, as Redis does with what it quotes in an error."""
    line = text.replace("\r", " ").replace("\n", " ") + "\r\n"
    try:
        return line.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:  # a surrogate that stands for no byte
        return line.encode(errors="replace")


def encode_null(version: RespVersion) -> bytes:
    """Encodes null, the reply for a missing value."""
    return _NULL[version]


def encode_null_array(version: RespVersion) -> bytes:
    """Encodes null where an array was expected."""
    return _NULL_ARRAY[version]


def encode_integer(number: int) -> bytes:
    """Encodes an integer of at most 64 bits."""
    return _SMALL_INTEGERS[number] if 0 <= number < len(_SMALL_INTEGERS) else _INTEGER % number


def encode_bulk(value: bytes) -> bytes:
    """Encodes a string of any bytes."""
    size = len(value)
    if size < len(_BULK_HEADERS):
        return _BULK_HEADERS[size] + value + b"\r\n"
    return b"".join((b"$%d\r\n" % size, value, b"\r\n"))  # copies the value only once


def encode_array(replies: Sequence[bytes]) -> bytes:
    """Encodes an array of replies that are encoded already."""
    return array_header(len(replies)) + b"".join(replies)


def encode_simple_string(text: str) -> bytes:
    """Encodes a status; line breaks become spaces, since they would end the reply."""
    return _encode_line(f"+{text}")


def encode_error(code: str, text: str) -> bytes:
    """Encodes an error; line breaks become spaces, since they would end the reply."""
    return _encode_line(f"-{code} {text}" if text else f"-{code}")


def encode_reply(reply: Reply, version: RespVersion) -> bytes:
    """Encodes any reply. In RESP2, a mapping becomes an array of alternating keys and values."""
    if isinstance(reply, bytes):  # compiled, these tests of built-in types cost almost nothing
        return encode_bulk(reply)
    if isinstance(reply, bool):
        return _TRUE[version] if reply else _FALSE[version]
    if isinstance(reply, int):
        return encode_integer(reply)
    if isinstance(reply, list):
        return _encode_sequence(reply, version)
    if reply is None:
        return encode_null(version)
    if isinstance(reply, str):
        return encode_bulk(reply.encode())
    if isinstance(reply, float):
        return _encode_double(format_double(reply), version)
    return _encode_other(reply, version)


def _encode_other(reply: Reply, version: RespVersion) -> bytes:
    if reply is _OK_VALUE:
        return OK
    # Unlike `isinstance` and `match`, comparing `type` is fast even when the test fails.
    if type(reply) is SimpleString:
        return encode_simple_string(reply.text)
    if type(reply) is Shaped:
        return _encode_shaped(reply.shape, reply.items, version)
    if type(reply) is DoubleText:
        return _encode_double(reply.text, version)
    if type(reply) is ErrorReply:
        return encode_error(reply.code, reply.text)
    if type(reply) is NullArray:
        return encode_null_array(version)
    if isinstance(reply, Mapping):
        return _encode_shaped(Shape.MAP, [item for pair in reply.items() for item in pair], version)
    return _encode_sequence(cast("Sequence[Reply]", reply), version)


def _encode_sequence(replies: Sequence[Reply], version: RespVersion) -> bytes:
    return _encode_items(array_header(len(replies)), replies, version)


def encode_push(items: Sequence[Reply], version: RespVersion) -> bytes:
    """Encodes a message that is not a reply. In RESP2 it is an array."""
    return _encode_items((b"*%d\r\n" if version == 2 else b">%d\r\n") % len(items), items, version)


def _encode_double(text: bytes, version: RespVersion) -> bytes:
    return encode_bulk(text) if version == 2 else b",%b\r\n" % text


def _encode_shaped(shape: Shape, replies: Sequence[Reply], version: RespVersion) -> bytes:
    count = len(replies)
    if version == 2 and shape is not _PAIRED_MAP:
        return _encode_sequence(replies, version)
    if shape is _SET:
        return _encode_items(b"~%d\r\n" % count, replies, version)
    if version == 3 and shape is not _PAIRS:
        return _encode_items(b"%%%d\r\n" % (count // 2), replies, version)
    return _encode_items(array_header(count // 2), replies, version, are_pairs=True)


def _encode_items(
    head: bytes, replies: Sequence[Reply], version: RespVersion, *, are_pairs: bool = False
) -> bytes:
    """Encodes replies after a header. A large result grows part by part, and is never copied."""
    pieces, size = [head], 0
    whole: BytesIO | None = None
    begins_pair = are_pairs
    for reply in replies:
        if begins_pair:
            pieces.append(b"*2\r\n")
        begins_pair = are_pairs and not begins_pair
        piece = encode_reply(reply, version)
        pieces.append(piece)
        size += len(piece)
        if size >= _BYTES_PER_PAUSE or len(pieces) >= _ITEMS_PER_PAUSE:
            if whole is None:
                whole = BytesIO()
            whole.writelines(pieces)
            pieces, size = [], 0
            pause_point()
    if whole is None:
        return b"".join(pieces)
    whole.writelines(pieces)
    return whole.getvalue()
