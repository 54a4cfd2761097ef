"""Defines what `XREAD` and `XREADGROUP` wait for with `BLOCK`.

Each call yields a `Demand` with *probes*: internal reads by which the node checks for entries.
"""

from typing import Final

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.commands.streams.arguments import no_key_or_group, parse_id, stream_of
from quorate.kv.commands.streams.read_call import StreamRead, means_last_entry
from quorate.kv.data.types.streams.groups import UNKNOWN_COUNT, Group
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.demand import Demand
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.replies import Reply
from quorate.protocol.stream_ids import MIN_ID, format_id

UNSEEN_MS: Final = 30_000
"""How long a consumer must be unseen before an empty blocking `XREADGROUP` becomes a write.

Without this threshold, each timeout of an idle consumer would add a log entry.
"""
_COUNTED_ENTRIES: Final = 500
"""A group's backlog is counted up to this many entries, and then estimated from its counters."""


def read_demand(arguments: list[bytes]) -> Demand | None:
    """The `FindDemand` of `XREAD`. An invalid id fails its probe, giving the command's error."""
    call = StreamRead(arguments[1:], is_of_group=False)
    if call.block_ms is None:
        return None
    first_id = len(arguments) - len(call.ids)
    reads = [*zip(call.keys, call.ids, strict=True)]
    return Demand(
        tuple([(b"XFOLLOWS", key, after) for key, after in reads]),
        call.block_ms,
        count=0,
        open_arguments=tuple(
            [
                (at, (b"XLAST", key))
                for at, (key, after) in enumerate(reads, first_id)
                if after == b"$"
            ]
        ),
    )


def group_read_demand(arguments: list[bytes]) -> Demand | None:
    """The `FindDemand` of `XREADGROUP`. A read of pending entries never blocks."""
    call = StreamRead(arguments[1:], is_of_group=True)
    if call.block_ms is None or any(after != b">" for after in call.ids):
        return None
    return Demand(
        tuple([(b"XBACKLOG", key, call.group) for key in call.keys]),
        call.block_ms,
        count=call.count or MAX_INTEGER,
        ends_on_error=True,
        conditions=tuple([(b"XUNSEEN", key, call.group, call.consumer) for key in call.keys]),
    )


@INTERNAL.command("XLAST key", "readonly fast", "The id that `$` stands for. It never fails.")
def last_id(context: Context, key: bytes) -> Reply:
    value = context.database.get(key)
    return format_id(value.last_id if isinstance(value, Stream) else MIN_ID)


@INTERNAL.command("XFOLLOWS key id", "readonly fast", "1 if an entry follows an id, else 0.")
def follows(context: Context, key: bytes, after: bytes) -> Reply:
    stream = stream_of(context.database, key)
    after_id = MIN_ID if means_last_entry(after, context.level) else parse_id(after)
    return 0 if stream is None else stream.count_after(after_id, 1)


@INTERNAL.command("XBACKLOG key group", "readonly fast", "How many entries are new to a group.")
def backlog(context: Context, key: bytes, name: bytes) -> Reply:
    stream, group = _group_in(context, key, name)
    count = stream.count_after(group.last_id, _COUNTED_ENTRIES)
    if count < _COUNTED_ENTRIES:
        return count
    entries_read = 0 if group.entries_read == UNKNOWN_COUNT else group.entries_read
    return max(count, min(stream.length, stream.entries_added - entries_read))


@INTERNAL.command(
    "XUNSEEN key group consumer", "readonly fast", "1 if a consumer is new or long unseen, else 0."
)
def unseen(context: Context, key: bytes, group: bytes, name: bytes) -> Reply:
    consumer = _group_in(context, key, group)[1].consumer(name)
    return int(consumer is None or context.time_ms - consumer.seen_ms >= UNSEEN_MS)


def _group_in(context: Context, key: bytes, name: bytes) -> tuple[Stream, Group]:
    stream = stream_of(context.database, key)
    group = None if stream is None else stream.group(name)
    if stream is None or group is None:
        raise no_key_or_group(key, name, "")
    return stream, group
