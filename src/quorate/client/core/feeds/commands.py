"""Builds the operations that manage and read change feeds, and converts their replies."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from quorate.client.core.clerk.arguments import encode, encode_integer
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import (
    UnexpectedReplyError,
    array,
    each,
    is_positive,
    pairs,
    value_or_none,
)
from quorate.client.core.clerk.transactions import Reading
from quorate.client.core.errors import CommandError
from quorate.client.core.feeds.changes import Change, FeedInfo, Position
from quorate.wire.resp_client import ReceivedReply

DEFAULT_MAX_LENGTH = 100_000
UNREPORTED = b"quorate:"
"""No feed reports the keys with this prefix."""

_STREAMS = b"quorate:feed:"
_WITHOUT_KEY = frozenset({"flushall", "flushdb", "swapdb", "epoch"})


class FeedRange(NamedTuple):
    """The inclusive range of positions from which a reader can resume."""

    oldest: Position
    last: Position


class FeedEntry(NamedTuple):
    """An entry of a feed's stream; `database` is -1 if it concerns all databases."""

    database: int
    change: Change


def encode_prefix(prefix: bytes | str) -> bytes:
    encoded = encode("prefix", prefix)
    if encoded.startswith(UNREPORTED):
        raise ValueError(f"no feed reports the keys below {UNREPORTED.decode()!r}; got {prefix!r}")
    return encoded


def create_feed(prefix: bytes | str, max_length: int) -> Operation[bool]:
    """Builds the operation that creates a feed. Its result is whether the feed is new."""
    encoded, length = encode_prefix(prefix), encode_integer("max_length", max_length)
    if max_length < 1:
        raise ValueError(f"max_length must be at least 1; got {max_length}")
    words = (b"QUORATE.FEED", b"ADD", _STREAMS + encoded, encoded, length)
    return Operation(words, True, is_positive)


def delete_feed(prefix: bytes | str) -> Operation[bool]:
    """Builds the operation that deletes a feed. Its result is whether the feed existed."""
    return Operation((b"QUORATE.FEED", b"DEL", _STREAMS + encode_prefix(prefix)), True, is_positive)


def list_feeds() -> Operation[list[FeedInfo]]:
    return Operation((b"QUORATE.FEED", b"LIST"), False, each(_feed))


def read_range(stream: bytes) -> Operation[FeedRange]:
    return Operation((b"QUORATE.FEED", b"POSITION", stream), False, _range)


def read_entries(
    stream: bytes, after: Position, count: int, wait_s: float
) -> Operation[list[FeedEntry]]:
    block = (b"BLOCK", b"%d" % math.ceil(wait_s * 1000)) if wait_s else ()
    words = (b"XREAD", b"COUNT", b"%d" % count, *block, b"STREAMS", stream, str(after).encode())
    return Operation(words, False, _entries, waits=bool(block))


def read_strings(keys: Sequence[bytes]) -> Operation[dict[bytes, bytes]]:
    """Builds a read whose result contains the values of those keys that hold a string."""

    def convert(reply: ReceivedReply) -> dict[bytes, bytes]:
        return {key: value for key, value in _by_key(keys, reply) if value is not None}

    return Operation((b"MGET", *keys), False, convert)


def read_with_index(keys: Sequence[bytes]) -> Operation[dict[bytes, Reading]]:
    """Builds a read of string keys that also reports its log index. Other types are an error."""

    def convert(reply: ReceivedReply) -> dict[bytes, Reading]:
        match reply:
            case [int(index), values]:
                return {key: Reading(index, value) for key, value in _by_key(keys, values)}
        raise UnexpectedReplyError("expected an index and values")

    return Operation((b"QUORATE.READ", *keys), False, convert)


def is_reply_too_long(error: CommandError) -> bool:
    return str(error).startswith("ERR reply exceeds maximum")


# --------------------------------------------------------------------- replies


def _by_key(keys: Sequence[bytes], reply: ReceivedReply) -> list[tuple[bytes, bytes | None]]:
    if len(values := array(reply)) != len(keys):
        raise UnexpectedReplyError("expected a value for each key")
    return list(zip(keys, map(value_or_none, values), strict=True))


def _position(text: bytes) -> Position:
    try:
        return Position.parse(text)
    except ValueError:
        raise UnexpectedReplyError("expected the id of a stream's entry") from None


def _feed(reply: ReceivedReply) -> FeedInfo:
    match reply:
        case [bytes(stream), bytes(prefix), int(max_length), _, bytes(last), bytes(oldest), *_]:
            return FeedInfo(stream, prefix, max_length, _position(oldest), _position(last))
    raise UnexpectedReplyError("expected the description of a feed")


def _range(reply: ReceivedReply) -> FeedRange:
    match reply:
        case [bytes(last), bytes(oldest), *_]:
            return FeedRange(_position(oldest), _position(last))
    raise UnexpectedReplyError("expected the positions of a feed")


def _entries(reply: ReceivedReply) -> list[FeedEntry]:
    match reply:
        case None:
            return []
        case [[_, list(entries)]]:
            return [_entry(entry) for entry in entries]
    raise UnexpectedReplyError("expected the entries of one stream")


def _entry(reply: ReceivedReply) -> FeedEntry:
    match reply:
        case [bytes(entry_id), names_and_values]:
            fields = dict(pairs(names_and_values))
            try:
                event, type_name = fields[b"event"].decode(), fields[b"type"].decode()
                key = None if event in _WITHOUT_KEY else fields[b"key"]
                database, index = int(fields[b"db"]), int(fields[b"index"])
            except KeyError, ValueError:
                raise UnexpectedReplyError("expected the fields of a change") from None
            value = fields.get(b"value")
            return FeedEntry(
                database, Change(key, event, type_name, value, _position(entry_id), index)
            )
    raise UnexpectedReplyError("expected an id and fields")
