"""`XINFO`, which describes a stream, its groups and their consumers."""

from collections.abc import Iterator

from quorate.kv.commands.streams.arguments import find_stream, no_group
from quorate.kv.commands.streams.progress import lag_of
from quorate.kv.commands.streams.replies import ReplyMeter
from quorate.kv.data.types.streams.groups import NEVER_ACTIVE, UNKNOWN_COUNT, Group, GroupConsumer
from quorate.kv.data.types.streams.stream import Entry, Stream
from quorate.kv.definitions.access import READ
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.subcommands import SURPLUS, Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import Reply, Shape, Shaped
from quorate.protocol.stream_ids import MIN_ID, format_id

STREAM_INFO = Family("stream")
_XINFO = Subcommands[Reply]("XINFO", "readonly stream")

_DEFAULT_COUNT = 10
_LABEL_BYTES = 16

_Fields = dict[bytes, Reply]


@STREAM_INFO.command(
    "XINFO subcommand [argument ...]",
    "readonly",
    "Describes a stream (`STREAM key [FULL [COUNT count]]`), its groups (`GROUPS key`) or a "
    "group's consumers (`CONSUMERS key group`).",
    level=7,
    keys=lambda arguments: [(key, READ) for key in arguments[2:3]],
    subcommands=_XINFO,
)
def xinfo(context: Context, *arguments: bytes) -> Reply:
    return _XINFO.execute(context, arguments)


def _existing_stream(context: Context, key: bytes) -> Stream:
    stream = find_stream(context, key)
    if stream is None:
        raise RefusedError("no such key")
    return stream


def _as_map(meter: ReplyMeter, fields: _Fields) -> Reply:
    """Builds a map reply and charges for it. Nested arrays have already been charged for."""
    length = sum(len(value) for value in fields.values() if isinstance(value, bytes))
    meter.count(length + _LABEL_BYTES * len(fields), 2 * len(fields))
    return Shaped(Shape.MAP, [item for pair in fields.items() for item in pair])


def _progress(stream: Stream, group: Group) -> _Fields:
    return {
        b"last-delivered-id": format_id(group.last_id),
        b"entries-read": None if group.entries_read == UNKNOWN_COUNT else group.entries_read,
        b"lag": lag_of(stream, group),
    }


@_XINFO.define("CONSUMERS <key> <group>", "Describe the consumers of a group.")
def consumers(context: Context, key: bytes, name: bytes) -> Reply:
    group = _existing_stream(context, key).group(name)
    if group is None:
        raise no_group(key, name)
    meter, now_ms = ReplyMeter(context), context.time_ms
    items: list[Reply] = []
    for each in group.consumers():
        fields: _Fields = {
            b"name": each.name,
            b"pending": each.pending_count,
            b"idle": max(0, now_ms - each.seen_ms),
            b"inactive": -1 if each.active_ms == NEVER_ACTIVE else max(0, now_ms - each.active_ms),
        }
        items.append(_as_map(meter, fields))
    return items


@_XINFO.define("GROUPS <key>", "Describe the consumer groups of a stream.")
def groups(context: Context, key: bytes) -> Reply:
    stream, meter = _existing_stream(context, key), ReplyMeter(context)
    items: list[Reply] = []
    for group in stream.groups():
        fields: _Fields = {
            b"name": group.name,
            b"consumers": group.consumer_count,
            b"pending": group.pending_count,
        }
        items.append(_as_map(meter, fields | _progress(stream, group)))
    return items


@_XINFO.define(
    "STREAM <key> [FULL [COUNT <count>]]",
    "Describe a stream. FULL adds its groups, and the first entries of each list; 0 is all.",
)
def stream_(context: Context, key: bytes, *options: bytes) -> Reply:
    stream, meter = _existing_stream(context, key), ReplyMeter(context)
    fields: _Fields = {
        b"length": stream.length,
        # Redis stores its blocks in a radix tree, with about one tree node per block.
        b"radix-tree-keys": stream.block_count,
        b"radix-tree-nodes": stream.block_count + 1,
        b"last-generated-id": format_id(stream.last_id),
        b"max-deleted-entry-id": format_id(stream.max_deleted_id),
        b"entries-added": stream.entries_added,
        b"recorded-first-entry-id": format_id(stream.first_id),
    }
    if options:
        count = _parse_full(options)
        details = _Details(context, meter, count)
        fields[b"entries"] = meter.entries(stream.entries(), count)
        fields[b"groups"] = [details.of_group(stream, group) for group in stream.groups()]
    else:
        fields[b"groups"] = stream.group_count
        fields[b"first-entry"] = _first(meter, stream.entries())
        fields[b"last-entry"] = _first(meter, stream.reversed_entries())
    return _as_map(meter, fields)


def _first(meter: ReplyMeter, entries: Iterator[Entry]) -> Reply:
    found = meter.entries(entries, 1)
    return found[0] if found else None


def _parse_full(options: tuple[bytes, ...]) -> int:
    """Parses `FULL [COUNT count]`, and returns the count."""
    words = [option.upper() for option in options[:2]]
    if words == [b"FULL"]:
        return _DEFAULT_COUNT
    if words != [b"FULL", b"COUNT"] or len(options) != 3:
        raise _XINFO.refusal(SURPLUS, b"STREAM")
    count = parse_integer(options[2])
    return _DEFAULT_COUNT if count < 0 else count


class _Details:
    """Describes groups for `FULL`, with up to `count` entries per pending list (0 means all)."""

    def __init__(self, context: Context, meter: ReplyMeter, count: int) -> None:
        self._date_of = context.keyspace.clock.date_of
        self._meter = meter
        self._count = count

    def of_group(self, stream: Stream, group: Group) -> Reply:
        fields: _Fields = {
            b"name": group.name,
            **_progress(stream, group),
            b"pel-count": group.pending_count,
            b"pending": self._pending(group, None),
            b"consumers": [self._of_consumer(group, each) for each in group.consumers()],
        }
        return _as_map(self._meter, fields)

    def _of_consumer(self, group: Group, consumer: GroupConsumer) -> Reply:
        active_ms = consumer.active_ms
        fields: _Fields = {
            b"name": consumer.name,
            b"seen-time": self._date_of(consumer.seen_ms),
            b"active-time": -1 if active_ms == NEVER_ACTIVE else self._date_of(active_ms),
            b"pel-count": consumer.pending_count,
            b"pending": self._pending(group, consumer),
        }
        return _as_map(self._meter, fields)

    def _pending(self, group: Group, consumer: GroupConsumer | None) -> Reply:
        items: list[Reply] = []
        for each in group.pending_from(MIN_ID, consumer):
            names = [group.consumer_with(each.owner).name] if consumer is None else []
            self._meter.count(sum(map(len, names)))
            date_ms = self._date_of(each.delivered_ms)
            items.append([format_id(each.entry_id), *names, date_ms, each.deliveries])
            if len(items) == self._count:
                break
        return items


_XINFO.define_help(flags="stream")
