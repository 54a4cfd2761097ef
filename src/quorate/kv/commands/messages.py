"""`PUBLISH` and `PUBSUB`, which count subscribers across all nodes.

`node.features.pubsub` delivers the published messages.
"""

from quorate.kv.commands.name_filter import NameFilter
from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.subcommands import SURPLUS, Subcommands
from quorate.kv.parts import sorted_in_parts
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import in_parts

MESSAGES = Family("pubsub")
_PUBSUB = Subcommands[Reply]("PUBSUB", "pubsub")

_LISTED_STEPS = 10
_COUNTED_STEPS = 3
_REPLY_ITEM_BYTES = 16
_NAMES_PER_GROUP = 512
_FLAGS = "pubsub loading stale fast may_replicate"


@MESSAGES.command(
    "PUBLISH channel message",
    _FLAGS,
    "Sends a message to the subscribers on all nodes, and returns their number. It is a write.",
    level=Since.MESSAGES,
)
def publish(context: Context, channel: bytes, message: bytes) -> Reply:
    return context.keyspace.publisher.publish(channel, message, context.spend)


@MESSAGES.command(
    "SPUBLISH shardchannel message",
    _FLAGS,
    "Like `PUBLISH`, for the subscribers of `SSUBSCRIBE`.",
    level=Since.MESSAGES,
)
def spublish(context: Context, channel: bytes, message: bytes) -> Reply:
    return context.keyspace.publisher.publish(channel, message, context.spend, SHARD_CHANNEL)


@MESSAGES.command(
    "PUBSUB subcommand [argument ...]",
    "pubsub loading stale",
    "Lists and counts the subscriptions of all nodes.",
    level=Since.MESSAGES,
    subcommands=_PUBSUB,
)
def pubsub(context: Context, *arguments: bytes) -> Reply:
    return _PUBSUB.execute(context, arguments)


@_PUBSUB.define("CHANNELS [<pattern>]", "Return the channels that have subscribers.")
def channels(context: Context, *pattern: bytes) -> Reply:
    return _list(context, CHANNEL, b"CHANNELS", pattern)


@_PUBSUB.define("NUMPAT", "Return the number of patterns that have subscribers.")
def numpat(context: Context) -> Reply:
    return context.keyspace.subscribers.topic_counts[PATTERN]


@_PUBSUB.define("NUMSUB [<channel> ...]", "Return each channel with its number of subscribers.")
def numsub(context: Context, *names: bytes) -> Reply:
    return _count(context, CHANNEL, names)


@_PUBSUB.define("SHARDCHANNELS [<pattern>]", "Return the shard channels that have subscribers.")
def shardchannels(context: Context, *pattern: bytes) -> Reply:
    return _list(context, SHARD_CHANNEL, b"SHARDCHANNELS", pattern)


@_PUBSUB.define(
    "SHARDNUMSUB [<shardchannel> ...]", "Return each shard channel with its number of subscribers."
)
def shardnumsub(context: Context, *names: bytes) -> Reply:
    return _count(context, SHARD_CHANNEL, names)


_PUBSUB.define_help(flags="")


def _list(context: Context, kind: bytes, subcommand: bytes, pattern: tuple[bytes, ...]) -> Reply:
    """Returns the matching names, sorted: their order in the table differs between nodes."""
    if len(pattern) > 1:
        raise _PUBSUB.refusal(SURPLUS, subcommand)
    table = context.keyspace.subscribers
    context.spend(_LISTED_STEPS * len(table.totals) + table.size // COPIED_PER_STEP)
    name_filter = NameFilter(pattern[0] if pattern else b"*")
    groups = [
        name_filter.candidates([topic[1:] for topic in part if topic.startswith(kind)])
        for part in in_parts([*table.totals], _NAMES_PER_GROUP)
    ]
    name_filter.narrow(context, groups)
    names = [name for group in groups for name in group]
    size = sum(map(len, names))
    context.check_reply(size + _REPLY_ITEM_BYTES * len(names))
    return sorted_in_parts(names, item_bytes=size // max(1, len(names)))


def _count(context: Context, kind: bytes, names: tuple[bytes, ...]) -> Reply:
    context.spend(_COUNTED_STEPS * len(names))
    context.check_reply(sum(map(len, names)) + 2 * _REPLY_ITEM_BYTES * len(names))
    totals = context.keyspace.subscribers.totals
    reply: list[Reply] = []
    for part in in_parts(names):
        for name in part:
            reply += (name, totals.get(kind + name, 0))
    return reply
