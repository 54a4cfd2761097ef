"""`QUORATE.FEED`, which adds, removes and describes change feeds."""

from typing import Final

from quorate.kv.data.feed_definition import (
    INTERNAL_PREFIX,
    MAX_FEEDS,
    MAX_FEEDS_PER_KEY,
    MAX_PREFIX_BYTES,
    MAX_STREAM_NAME_BYTES,
    STREAM_PREFIX,
    Feed,
)
from quorate.kv.data.feeds import FeedTable
from quorate.kv.data.types.streams.stream import Trimming
from quorate.kv.definitions.access import READ, READ_PREFIX, WRITE, UsedKeys
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import parse_at_least
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.errors import RefusedError, out_of_memory, printable
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.protocol.reply_size import reply_bytes
from quorate.protocol.stream_ids import format_id

FEEDS = Family("quorate")
_FEED = Subcommands[Reply]("QUORATE.FEED", "readonly stream")

_CHANGE_STEPS: Final = 200
_TABLE_STEPS: Final = 15
"""The cost per feed of rebuilding the feed table."""
_DESCRIPTION_STEPS: Final = 40
_NEW_STREAM_BYTES: Final = 1024


def _used_keys(arguments: list[bytes]) -> UsedKeys:
    right = READ if arguments[1].upper() == b"POSITION" else WRITE
    return [(key, right) for key in arguments[2:3]]


def _reported_keys(arguments: list[bytes]) -> UsedKeys:
    return [(prefix, READ_PREFIX) for prefix in arguments[3:4] if arguments[1].upper() == b"ADD"]


@FEEDS.command(
    "QUORATE.FEED subcommand [argument ...]",
    "may_replicate",
    "Manages change feeds: streams that record every change to the keys with a given prefix.",
    level=Since.FEEDS,
    keys=_used_keys,
    reveals=_reported_keys,
    subcommands=_FEED,
)
def feed_(context: Context, *arguments: bytes) -> Reply:
    return _FEED.execute(context, arguments)


@_FEED.define(
    "ADD <stream> <prefix> <maxlen>",
    "Add a feed that keeps its last maxlen changes. The stream's name begins with quorate:feed:. "
    "Return 1, or 0 if the feed exists; it then gets this maxlen.",
    flags="write admin",  # the stream reveals all values under the prefix, in all databases
)
def add(context: Context, stream: bytes, prefix: bytes, maxlen: bytes) -> Reply:
    _check_names(stream, prefix)
    feed = Feed(stream, prefix, parse_at_least(maxlen, 1, "maxlen must be a positive integer"))
    old = context.keyspace.feeds.table.by_stream.get(stream)
    if old is None:
        _create(context, feed)
        return 1
    if old.prefix != prefix:
        raise RefusedError(
            f"the feed '{printable(stream)}' has the prefix '{printable(old.prefix)}': choose "
            "another stream, or remove it with QUORATE.FEED DEL"
        )
    if old != feed:
        _resize(context, feed)
    return 0


def _check_names(stream: bytes, prefix: bytes) -> None:
    if not stream.startswith(STREAM_PREFIX):
        raise RefusedError(
            f"the name of a feed's stream must begin with '{STREAM_PREFIX.decode()}'"
        )
    if prefix.startswith(INTERNAL_PREFIX):
        raise RefusedError(f"no feed reports the keys below '{INTERNAL_PREFIX.decode()}'")
    if len(prefix) > MAX_PREFIX_BYTES:
        raise RefusedError(f"prefix exceeds maximum allowed size ({MAX_PREFIX_BYTES} bytes)")
    if len(stream) > MAX_STREAM_NAME_BYTES:
        raise RefusedError(
            f"the stream's name exceeds maximum allowed size ({MAX_STREAM_NAME_BYTES} bytes)"
        )


def _other_feeds(context: Context, stream: bytes) -> list[Feed]:
    """Returns all feeds except that of `stream`, and charges for rebuilding the table."""
    table = context.keyspace.feeds.table
    context.spend(_CHANGE_STEPS + _TABLE_STEPS * len(table.by_stream))
    return table.without(stream)


def _create(context: Context, feed: Feed) -> None:
    keyspace = context.keyspace
    if keyspace.is_full:
        raise out_of_memory()
    for number, database in enumerate(keyspace.databases):
        if database.size_of(feed.stream) is not None:
            raise RefusedError(
                f"the key '{printable(feed.stream)}' exists in database {number}: delete it, or "
                "choose another stream"
            )
    table = FeedTable([*_other_feeds(context, feed.stream), feed])
    if len(table.by_stream) > MAX_FEEDS:
        raise RefusedError(
            f"there are {MAX_FEEDS} feeds already: let readers share a shorter prefix"
        )
    if table.most_per_key > MAX_FEEDS_PER_KEY:
        raise RefusedError(
            f"more than {MAX_FEEDS_PER_KEY} feeds would cover one key: let readers share a feed"
        )
    context.check_growth(_NEW_STREAM_BYTES + len(feed.stream))
    keyspace.feeds.create(feed, keyspace.clock.date_of(context.time_ms))
    keyspace.set_feeds(table)


def _resize(context: Context, feed: Feed) -> None:
    keyspace, trimming = context.keyspace, Trimming()
    table = FeedTable([*_other_feeds(context, feed.stream), feed])
    stream = keyspace.feeds.stream_of(feed)
    trimming.max_length = feed.max_length
    if stream.price_trimming(trimming, 0, context.spend):
        keyspace.databases[0].prepare_change(feed.stream, stream)
        stream.trim(trimming)
        keyspace.databases[0].update(feed.stream, stream)
    keyspace.set_feeds(table)


@_FEED.define(
    "DEL <stream>",
    "Remove a feed with its stream. Return 1, or 0 if there is none.",
    flags="write admin",
)
def delete(context: Context, stream: bytes) -> Reply:
    keyspace = context.keyspace
    if stream not in keyspace.feeds.table.by_stream:
        return 0
    keyspace.set_feeds(FeedTable(_other_feeds(context, stream)))
    keyspace.databases[0].delete(stream)
    return 1


def _positions(context: Context, feed: Feed) -> list[Reply]:
    context.spend(_DESCRIPTION_STEPS)
    return [format_id(each) for each in context.keyspace.feeds.positions(feed)]


@_FEED.define(
    "POSITION <stream>",
    "Return the last id, the oldest id after which a reader misses nothing, and the prefix.",
)
def position(context: Context, stream: bytes) -> Reply:
    feed = context.keyspace.feeds.table.by_stream.get(stream)
    if feed is None:
        raise RefusedError(
            f"no feed has the stream '{printable(stream)}': add it with QUORATE.FEED ADD",
            code="NOFEED",
        )
    return [*_positions(context, feed), feed.prefix]


@_FEED.define("LIST", "Return stream, prefix, maxlen, length, last id and oldest id of each feed.")
def list_(context: Context) -> Reply:
    feeds = context.keyspace.feeds
    rows: list[Reply] = []
    for feed in feeds.table.by_stream.values():
        length = feeds.stream_of(feed).length
        rows.append([feed.stream, feed.prefix, feed.max_length, length, *_positions(context, feed)])
    context.check_reply(reply_bytes(rows, counts_all=True))
    return rows


_FEED.define_help()
