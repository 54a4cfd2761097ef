"""The formats of writes in the log and of replies stored in sessions, since level 2.

Both use MessagePack (via msgspec). A logged command keeps the arguments that the client sent.
Common replies are encoded exactly as at level 1, so replies stored at that level remain readable.
"""

from collections.abc import Callable, Iterator
from typing import Annotated, Any, Final, final

import msgspec

from quorate.kv.definitions.demand import Side
from quorate.kv.errors import MalformedError
from quorate.kv.formats.argument_decoding import decode_arguments
from quorate.protocol.replies import (
    NULL_ARRAY,
    OK,
    DoubleText,
    ErrorReply,
    Reply,
    Shape,
    Shaped,
    SimpleString,
)
from quorate.slices import in_parts, pause_point

OK_REPLY = b"\xc0"
"""The encoding of `OK`, by far the most frequent reply."""

LONG_WRITE_BYTES = 64 * 1024
"""Writes larger than this are decoded in chunks."""
_CALLS_PER_PAUSE = 256
MAX_MARKED_READS = 10_000
MAX_PUT_BACK_ELEMENTS: Final = 1_000
"""Keeps a `PutBack` small enough to need no pause and to stay below any work limit."""


_Unsigned = Annotated[int, msgspec.Meta(ge=0)]


@final
class LoggedCommand(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=5
):
    """A single write command."""

    database: _Unsigned
    user: str
    """The sender's user id (see `users`). It is ignored before level 4."""
    arguments: list[bytes]
    """The command's name in upper case, followed by its arguments."""


class LongCommand(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=5):
    """A long `LoggedCommand`, with its arguments still encoded."""

    database: _Unsigned
    user: str
    encoded_arguments: msgspec.Raw


class Watched(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """A watched key, which must be unchanged for the transaction to run."""

    database: _Unsigned
    key: bytes
    index: _Unsigned
    """The last entry that was applied when `WATCH` ran."""
    existed: bool
    """Whether the key existed then."""


@final
class LoggedTransaction(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=6
):
    """Several commands that are executed atomically."""

    user: str
    watched: list[Watched]
    """If one of these keys has changed, nothing is executed."""
    calls: list[tuple[_Unsigned, list[bytes]]]
    """The database and the arguments of each command."""


class LongTransaction(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=6
):
    """A long `LoggedTransaction`, with its calls still encoded to save memory."""

    user: str
    watched: list[Watched]
    encoded_calls: list[msgspec.Raw]

    def __iter__(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yields the calls, with pause points. A malformed call raises `msgspec.DecodeError`."""
        for part in in_parts(self.encoded_calls, _CALLS_PER_PAUSE):
            for call in part:
                if len(call) <= LONG_WRITE_BYTES:
                    yield _decode_call(call)
                else:
                    database, arguments = _decode_long_call(call)
                    yield database, decode_arguments(arguments)


_decode_long_call = msgspec.msgpack.Decoder(tuple[_Unsigned, msgspec.Raw]).decode
_decode_call = msgspec.msgpack.Decoder(tuple[_Unsigned, list[bytes]]).decode


# ---------------------------------------------------------------------- settings and eviction


class SetMaxMemory(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=10
):
    """`CONFIG SET maxmemory` (since level 5). Since level 7, nodes send `ChangeSettings`."""

    user: str
    size: _Unsigned


class ChangeSettings(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=11
):
    """`CONFIG SET` (since level 7). It changes either all the given settings or none."""

    user: str
    texts: dict[str, str]
    """The new values, by their names in `CLUSTER_SETTINGS`."""


class ProposeMaxMemory(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=12
):
    """Proposes the leader's default for `maxmemory` (since level 7). It needs no permission.

    It takes effect unless a limit was set with `CONFIG SET`. The reply is 1 if it took effect, and
    0 otherwise.
    """

    size: _Unsigned
    """The proposed limit, in bytes."""
    is_fitted: bool = True
    """Whether the limit was derived from the voters' memory rather than from an option."""


SettingsChange = SetMaxMemory | ChangeSettings | ProposeMaxMemory


class MarkReads(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=16):
    """Reports the hashes of keys that a node has read (since level 7). It needs no permission."""

    key_hashes: Annotated[
        list[Annotated[int, msgspec.Meta(ge=0, lt=2**32)]],
        msgspec.Meta(max_length=MAX_MARKED_READS),
    ]


class Shrink(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=17):
    """Evicts some keys if the data exceeds `maxmemory` (since level 7). It needs no permission.

    The reply is 1 if another `Shrink` would evict more, and 0 otherwise.
    """


Upkeep = MarkReads | Shrink


# ---------------------------------------------------------------------- blocking, since level 7


@final
class Attempt(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=30):
    """A blocking command, executed without waiting and reported to every node as `Attempted`."""

    ticket: int
    """The ticket that identifies the node making the attempt. It has no effect on the data."""
    database: _Unsigned
    user: str
    arguments: list[bytes]
    deadline_ms: int = 0
    """The attempt is rejected if its entry's stored Unix time is later; 0 for no deadline."""


class PutBack(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=31):
    """Returns popped elements to their key. It needs no permission, and ignores `maxmemory`."""

    database: _Unsigned
    key: bytes
    side: Side
    elements: Annotated[list[bytes], msgspec.Meta(min_length=1, max_length=MAX_PUT_BACK_ELEMENTS)]
    """The elements, in the order in which to push them."""
    scores: list[float]
    """For a sorted set, the score of each element."""


BlockingWrite = Attempt | PutBack


# ---------------------------------------------------------------------- replies


class Failure(
    msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=1, gc=False
):
    """The reply of a command that changed nothing."""

    kind: int
    """The kind of failure.

    - 1: a value was too long.
    - 2: the bytes were not a valid command.
    - 3: any other error.
    - 4: `DROPPED_REPLY`.
    - 5: a script error that is not UTF-8. `text` then has one character per byte.
    """
    text: str
    """The message for the client. It starts with a code such as `ERR`."""


@final
class Answer(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=2):
    """Any reply other than `OK`, an integer or a `Failure`."""

    value: Any


# MessagePack extension codes. The values of `Shape` are extension codes too.
STATUS_CODE: Final = 1
ERROR_CODE: Final = 2
NULL_ARRAY_CODE: Final = 3
DOUBLE_TEXT_CODE: Final = 4
PARTS_CODE: Final = 8
"""The extension for long arrays since level 7.

It holds a list of separately encoded chunks, so that decoding can pause between them.
"""
_SHAPES = {shape.value: shape for shape in Shape}  # quicker than `Shape(code)`


def _unpack(code: int, data: memoryview) -> Reply:
    if code in _SHAPES:
        return Shaped(_SHAPES[code], _items_decoder.decode(data))
    if code == PARTS_CODE:
        items: list[Reply] = []
        for part in _parts_decoder.decode(data):
            pause_point()
            items += _items_decoder.decode(part)
        return items
    if code == DOUBLE_TEXT_CODE:
        return DoubleText(bytes(data))
    if code == NULL_ARRAY_CODE:
        return NULL_ARRAY
    text = str(data, "utf-8", "surrogateescape")
    if code == STATUS_CODE:
        return OK if text == OK.text else SimpleString(text)
    prefix, _, rest = text.partition(" ")
    return ErrorReply(prefix, rest)


_encoder = msgspec.msgpack.Encoder()
_items_decoder = msgspec.msgpack.Decoder(ext_hook=_unpack)
_parts_decoder = msgspec.msgpack.Decoder(list[memoryview])
_reply_decoder: msgspec.msgpack.Decoder[int | Failure | Answer | None] = msgspec.msgpack.Decoder(
    bool | int | Failure | Answer | None, ext_hook=_unpack
)


_DROPPED, _BINARY = 4, 5
DROPPED_REPLY = _encoder.encode(Failure(_DROPPED, ""))
"""The placeholder for a discarded reply. It is short because sessions may hold millions."""

encode_request: Final[Callable[[msgspec.Struct], bytes]] = _encoder.encode


def encode_failure(text: str) -> bytes:
    """Encodes an error, in which surrogates stand for bytes that are not UTF-8."""
    try:
        return _encoder.encode(Failure(3, text))
    except UnicodeEncodeError:
        data = text.encode(errors="surrogateescape")
        return _encoder.encode(Failure(_BINARY, data.decode("latin-1")))


def is_failure(reply: bytes) -> bool:
    """Whether an encoded reply is a `Failure`."""
    return reply.startswith(b"\x93\x01")  # an array of three, and the tag


def decode_reply(data: bytes) -> Reply:
    """Decodes a reply of any level, or raises `MalformedError`. It may pause."""
    try:
        reply = _reply_decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedError(f"not a reply: {error}") from error
    if type(reply) is Answer:
        return reply.value  # type: ignore[no-any-return]  # what `encode_reply` has packed
    if reply is None:
        return OK
    if isinstance(reply, int):
        return reply
    if reply.kind == _DROPPED:
        return ErrorReply(
            "EXECUTED", "the write was executed once, and its reply is no longer kept"
        )
    text = reply.text
    if reply.kind == _BINARY:
        text = text.encode("latin-1", "replace").decode(errors="surrogateescape")
    prefix, _, rest = text.partition(" ")
    return ErrorReply(prefix, rest)


MALFORMED_REPLY = msgspec.msgpack.encode(Failure(2, "ERR malformed command"))
"""The reply to bytes that are not a valid command at the current feature level."""
