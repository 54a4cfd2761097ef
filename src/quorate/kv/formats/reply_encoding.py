"""Encodes a write's reply for storage in a session. `entries` defines the format and decoder."""

from collections.abc import Mapping, Sequence
from typing import Final, cast

import msgspec
from msgspec.msgpack import Ext

from quorate.kv.formats.entries import (
    DOUBLE_TEXT_CODE,
    ERROR_CODE,
    NULL_ARRAY_CODE,
    OK_REPLY,
    PARTS_CODE,
    STATUS_CODE,
    Answer,
    encode_failure,
)
from quorate.protocol.replies import (
    OK,
    DoubleText,
    ErrorReply,
    NullArray,
    Reply,
    Shaped,
    SimpleString,
)
from quorate.slices import in_parts, pause_point

_MOST_UNCUT_ITEMS: Final = 128
_FEW_ITEMS: Final = 8
_PACKED_OK: Final = Ext(STATUS_CODE, b"OK")
_encode: Final = msgspec.msgpack.Encoder().encode


def encode_reply(reply: Reply, *, cuts_arrays: bool = False) -> bytes:
    """Encodes a reply to be stored in a session. It may pause.

    Args:
        cuts_arrays: whether long arrays are encoded in parts (`Since.REPLY_PARTS`).
    """
    if _is_integer(reply):
        return _encode(reply)
    if reply is OK:
        return OK_REPLY
    if type(reply) is ErrorReply:
        return encode_failure(str(reply))
    return _encode(Answer(_pack(reply, cuts_arrays=cuts_arrays)))


def _is_integer(reply: object) -> bool:
    """Hides the type check from mypyc, which would turn a bool into an int after `isinstance`."""
    return isinstance(reply, int)


def _is_plain(reply: object) -> bool:
    return isinstance(reply, (bytes, int, float)) or reply is None


def _pack(reply: Reply, *, cuts_arrays: bool) -> object:
    if _is_plain(reply) or isinstance(reply, str):
        return reply
    if isinstance(reply, list):
        return _pack_array(reply, cuts_arrays=cuts_arrays)
    if reply is OK:
        return _PACKED_OK
    if type(reply) is Shaped:
        return Ext(int(reply.shape), _encode(_pack_array(reply.items, cuts_arrays=cuts_arrays)))
    if isinstance(reply, (NullArray, SimpleString, DoubleText, ErrorReply)):
        return _extension_of(reply)
    if isinstance(reply, Mapping):
        return {key: _pack(value, cuts_arrays=cuts_arrays) for key, value in reply.items()}
    return _pack_array(cast("Sequence[Reply]", reply), cuts_arrays=cuts_arrays)


def _extension_of(reply: NullArray | SimpleString | DoubleText | ErrorReply) -> Ext:
    if isinstance(reply, NullArray):
        return Ext(NULL_ARRAY_CODE, b"")
    if isinstance(reply, SimpleString):
        return Ext(STATUS_CODE, reply.text.encode("utf-8", "surrogateescape"))
    if isinstance(reply, DoubleText):
        return Ext(DOUBLE_TEXT_CODE, reply.text)
    return Ext(ERROR_CODE, str(reply).encode("utf-8", "surrogateescape"))


def _pack_array(items: Sequence[Reply], *, cuts_arrays: bool) -> object:
    if len(items) <= _MOST_UNCUT_ITEMS:
        return _pack_items(items, cuts_arrays=cuts_arrays)
    pause_point()
    if not cuts_arrays:
        packed: list[object] = []
        for part in in_parts(items):
            packed += _pack_items(part, cuts_arrays=False)
        return packed
    encoded = [_encode(_pack_items(part, cuts_arrays=True)) for part in in_parts(items)]
    pause_point()
    whole = _encode(encoded)
    pause_point()
    return Ext(PARTS_CODE, whole)


def _pack_items(items: Sequence[object], *, cuts_arrays: bool) -> list[object]:
    """Packs each item. The list is not copied if no item changes, as in most replies."""
    given = items if isinstance(items, list) else [*items]
    packed, needs_pause = given, len(given) > _FEW_ITEMS
    for position, item in enumerate(given):
        if _is_plain(item):
            continue
        if needs_pause:
            needs_pause = False
            pause_point()
        packed_item = _pack(cast("Reply", item), cuts_arrays=cuts_arrays)
        if packed_item is not item:
            if packed is given:
                packed = given.copy()
            packed[position] = packed_item
    return packed
