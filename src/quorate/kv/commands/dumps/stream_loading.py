"""`QUORATE.XLOAD`, which lets an import write a stream of any size using small commands.

It is needed because Redis's commands cannot set a consumer's timestamps or make a deleted entry
pending.
"""

from collections.abc import Sequence

from quorate.kv.commands.dumps.stream_items import add_item, check_item
from quorate.kv.commands.streams.arguments import parse_id
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import parse_at_least, syntax_error
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import OK, Reply
from quorate.rdb.values import PART_MEMBERS, ConsumerItem, GroupItem, HistoryItem, StreamItem

STREAM_LOADING = Family("stream")


@STREAM_LOADING.command(
    "QUORATE.XLOAD key <HISTORY | GROUP | CONSUMER> argument [argument ...]",
    "write denyoom",
    "Sets part of a stream's state, creating whatever is missing: `HISTORY last-id entries-added "
    "max-deleted-id`, `GROUP name last-id entries-read`, or `CONSUMER group name seen-ms "
    "active-ms [id delivered-ms deliveries ...]` with up to 1,000 pending entries. Returns OK.",
    level=7,
    is_raw=True,
)
def xload(context: Context, key: bytes, kind: bytes, *arguments: bytes) -> Reply:
    item = _parse_item(kind.upper(), arguments)
    stream = context.collection(key, Stream)
    context.check_growth(check_item(context, stream, item))
    context.database.prepare_change(key, stream)
    add_item(context, stream, item)
    context.database.update(key, stream)
    context.notify(EventClass.STREAM, b"xload", key)
    return OK


def _parse_item(kind: bytes, arguments: Sequence[bytes]) -> StreamItem:
    if len(arguments) > 4 + 3 * PART_MEMBERS:
        raise RefusedError(f"QUORATE.XLOAD takes at most {PART_MEMBERS} pending entries")
    match kind, arguments:
        case b"HISTORY", [last_id, added, max_deleted_id]:
            return HistoryItem(parse_id(last_id), _count(added), parse_id(max_deleted_id))
        case b"GROUP", [name, last_id, read]:
            return GroupItem(name, parse_id(last_id), _optional_count(read))
        case b"CONSUMER", [group, name, seen_ms, active_ms, *rest] if len(rest) % 3 == 0:
            pending = [
                (parse_id(entry_id), _count(time_ms), _count(deliveries))
                for entry_id, time_ms, deliveries in zip(
                    rest[::3], rest[1::3], rest[2::3], strict=True
                )
            ]
            return ConsumerItem(group, name, _count(seen_ms), _optional_count(active_ms), pending)
    raise syntax_error()


def _count(argument: bytes) -> int:
    return parse_at_least(argument, 0, "value is out of range, must be positive")


def _optional_count(argument: bytes) -> int | None:
    return None if argument == b"-1" else _count(argument)
