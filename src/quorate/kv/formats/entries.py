"""Commands and replies as the log and sessions hold them, from level 2 on.

Both are MessagePack, by msgspec. A command keeps the arguments that the client sent. Frequent
replies are the same bytes as at level 1, so that a reply that was stored then can still be read.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any, final

import msgspec

from quorate.kv.errors import MalformedError
from quorate.kv.formats.argument_decoding import decode_arguments
from quorate.protocol.replies import (
    NULL_ARRAY,
    OK,
    DoubleText,
    ErrorReply,
    NullArray,
    Reply,
    Shape,
    Shaped,
    SimpleString,
)
from quorate.slices import in_parts, pause_point

OK_REPLY = b"\xc0"
"""The encoding of `OK`, by far the most frequent reply."""


@final
class LoggedCommand(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=5
):
    """A write.

    Attributes:
        database: its number.
        user: the id of the sender (`users`); it counts from level 4 on.
        arguments: name of the command in capitals, and arguments.
    """

    database: Annotated[int, msgspec.Meta(ge=0)]
    user: str
    arguments: list[bytes]


class LongCommand(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=5):
    """A long `LoggedCommand`, with its arguments still encoded."""

    database: Annotated[int, msgspec.Meta(ge=0)]
    user: str
    encoded_arguments: msgspec.Raw


class Watched(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """A key that must not have changed.

    Attributes:
        database: its number.
        key: the key.
        index: the last entry that was applied when `WATCH` ran.
        existed: whether the key existed then.
    """

    database: Annotated[int, msgspec.Meta(ge=0)]
    key: bytes
    index: Annotated[int, msgspec.Meta(ge=0)]
    existed: bool


@final
class LoggedTransaction(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=6
):
    """Several commands at one instant.

    Attributes:
        user: see `LoggedCommand`.
        watched: if one of these keys has changed, nothing is executed.
        calls: the database and the arguments of each command.
    """

    user: str
    watched: list[Watched]
    calls: list[tuple[Annotated[int, msgspec.Meta(ge=0)], list[bytes]]]


class LongTransaction(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=6
):
    """A long `LoggedTransaction`, with its calls still encoded to save memory."""

    user: str
    watched: list[Watched]
    encoded_calls: list[msgspec.Raw]

    def __iter__(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yields the calls, with pause points. Raises `msgspec.DecodeError` for a wrong one."""
        for part in in_parts(self.encoded_calls, _CALLS_PER_PAUSE):
            for call in part:
                if len(call) <= LONG_WRITE_BYTES:
                    yield _decode_call(call)
                else:
                    database, arguments = _decode_long_call(call)
                    yield database, decode_arguments(arguments)


LONG_WRITE_BYTES = 64 * 1024
"""A longer write is decoded in parts."""
_CALLS_PER_PAUSE = 256
_decode_long_call = msgspec.msgpack.Decoder(
    tuple[Annotated[int, msgspec.Meta(ge=0)], msgspec.Raw]
).decode
_decode_call = msgspec.msgpack.Decoder(
    tuple[Annotated[int, msgspec.Meta(ge=0)], list[bytes]]
).decode


class SetMaxMemory(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=10
):
    """`CONFIG SET maxmemory`, from level 5 on. From level 7 on nodes send `ChangeSettings`."""

    user: str
    size: Annotated[int, msgspec.Meta(ge=0)]


class ChangeSettings(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=11
):
    """`CONFIG SET`, from level 7 on. It changes all of its settings or none.

    Attributes:
        user: see `LoggedCommand`.
        texts: the new values, by their names in `CLUSTER_SETTINGS`.
    """

    user: str
    texts: dict[str, str]


class ProposeMaxMemory(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=12
):
    """The leader's default for `maxmemory`, from level 7 on. It needs no permission.

    It takes effect unless `CONFIG SET` has chosen a limit. The reply is 1 if it takes effect, else
    0.

    Attributes:
        size: in bytes.
        is_fitted: whether it follows from the memory of the voters, and not from an option.
    """

    size: Annotated[int, msgspec.Meta(ge=0)]
    is_fitted: bool = True


SettingsChange = SetMaxMemory | ChangeSettings | ProposeMaxMemory

MAX_MARKED_READS = 10_000


class MarkReads(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=16):
    """The hashes of keys that a node has read, from level 7 on. It needs no permission."""

    key_hashes: Annotated[
        list[Annotated[int, msgspec.Meta(ge=0, lt=2**32)]],
        msgspec.Meta(max_length=MAX_MARKED_READS),
    ]


class Shrink(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=17):
    """Evicts some keys if the data is above `maxmemory`, from level 7 on. It needs no permission.

    The reply is 1 if another one would evict more, else 0.
    """


Upkeep = MarkReads | Shrink


class Failure(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1, gc=False
):
    """The reply of a command that changed nothing.

    Attributes:
        kind: 1 if a value was too long, 2 if the bytes were no command, 3 for anything else; 4 for
            `DROPPED_REPLY`.
        text: for the client; begins with a code such as `ERR`.
    """

    kind: int
    text: str


class Answer(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2):
    """Any other reply."""

    value: Any


_STATUS, _ERROR, _NULL_ARRAY, _DOUBLE_TEXT = 1, 2, 3, 4  # MessagePack extensions, as is `Shape`
_PARTS = 8
"""From level 7 on a long array is this extension, a list of encoded parts, so that it can be
decoded with pause points."""
_MOST_UNCUT_ITEMS = 128
_FEW_ITEMS = 8
_PACKED_OK = msgspec.msgpack.Ext(_STATUS, b"OK")
_SHAPES = frozenset(Shape)
_PLAIN = frozenset({bytes, int, float, type(None)})


def _unpack(code: int, data: memoryview) -> Reply:
    if code in _SHAPES:
        return Shaped(Shape(code), _items_decoder.decode(data))
    if code == _PARTS:
        items: list[Reply] = []
        for part in _parts_decoder.decode(data):
            pause_point()
            items += _items_decoder.decode(part)
        return items
    if code == _DOUBLE_TEXT:
        return DoubleText(bytes(data))
    if code == _NULL_ARRAY:
        return NULL_ARRAY
    text = str(data, "utf-8")
    if code == _STATUS:
        return OK if text == OK.text else SimpleString(text)
    prefix, _, rest = text.partition(" ")
    return ErrorReply(prefix, rest)


_encoder = msgspec.msgpack.Encoder()
_items_decoder = msgspec.msgpack.Decoder(ext_hook=_unpack)
_parts_decoder = msgspec.msgpack.Decoder(list[memoryview])
_reply_decoder: msgspec.msgpack.Decoder[int | Failure | Answer | None] = msgspec.msgpack.Decoder(
    bool | int | Failure | Answer | None, ext_hook=_unpack
)


DROPPED_REPLY = _encoder.encode(Failure(4, ""))
"""Stands for a reply that is not kept. It is short: sessions may hold millions of them."""


def encode_request(request: msgspec.Struct) -> bytes:
    return _encoder.encode(request)


def encode_reply(reply: Reply, *, cuts_arrays: bool = False) -> bytes:
    """Encodes a reply to be stored in a session. It may pause.

    Args:
        reply: the reply to a command.
        cuts_arrays: whether long arrays are encoded in parts (`Since.REPLY_PARTS`).
    """
    if reply is OK:
        return OK_REPLY
    if isinstance(reply, int):
        return _encoder.encode(reply)
    if isinstance(reply, ErrorReply):
        return _encoder.encode(Failure(3, str(reply)))
    return _encoder.encode(Answer(_pack(reply, cuts_arrays=cuts_arrays)))


def _pack(reply: Reply, *, cuts_arrays: bool) -> object:
    if reply is OK:
        return _PACKED_OK
    match reply:
        case bytes() | None | int() | float() | str():
            return reply
        case Shaped(shape, items):
            packed = _pack_array(items, cuts_arrays=cuts_arrays)
            return msgspec.msgpack.Ext(int(shape), _encoder.encode(packed))
        case DoubleText(digits):
            return msgspec.msgpack.Ext(_DOUBLE_TEXT, digits)
        case SimpleString(text):
            return msgspec.msgpack.Ext(_STATUS, text.encode())
        case ErrorReply():
            return msgspec.msgpack.Ext(_ERROR, str(reply).encode())
        case NullArray():
            return msgspec.msgpack.Ext(_NULL_ARRAY, b"")
        case Mapping():
            return {key: _pack(value, cuts_arrays=cuts_arrays) for key, value in reply.items()}
        case _:
            return _pack_array(reply, cuts_arrays=cuts_arrays)


def _pack_array(items: Sequence[Reply], *, cuts_arrays: bool) -> object:
    if len(items) <= _MOST_UNCUT_ITEMS:
        return _pack_items(items, cuts_arrays=cuts_arrays)
    pause_point()
    parts = (_pack_items(part, cuts_arrays=cuts_arrays) for part in in_parts(items))
    if not cuts_arrays:
        return [item for part in parts for item in part]
    encoded = [*map(_encoder.encode, parts)]
    pause_point()
    whole = _encoder.encode(encoded)
    pause_point()
    return msgspec.msgpack.Ext(_PARTS, whole)


def _pack_items(items: Sequence[Reply], *, cuts_arrays: bool) -> Sequence[object]:
    if _PLAIN.issuperset(map(type, items)):
        return items
    if len(items) > _FEW_ITEMS:
        pause_point()
    return [_pack(each, cuts_arrays=cuts_arrays) for each in items]


def is_failure(reply: bytes) -> bool:
    """Whether an encoded reply is a `Failure`."""
    return reply.startswith(b"\x93\x01")  # an array of three, and the tag


def decode_reply(data: bytes) -> Reply:
    """Decodes a reply of any level. It may pause.

    Raises:
        MalformedError: the bytes are not a reply.
    """
    try:
        reply = _reply_decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedError(f"not a reply: {error}") from error
    match reply:
        case None:
            return OK
        case int():
            return reply
        case Failure(kind=4):
            text = "the write was executed once, and its reply is no longer kept"
            return ErrorReply("EXECUTED", text)
        case Failure(text=text):
            prefix, _, rest = text.partition(" ")
            return ErrorReply(prefix, rest)
        case Answer(value=value):
            return value  # type: ignore[no-any-return]  # what `_pack` has made


MALFORMED_REPLY = msgspec.msgpack.encode(Failure(2, "ERR malformed command"))
"""The reply to bytes that are no command of the level in force."""
