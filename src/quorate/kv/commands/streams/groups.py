"""`XGROUP`, which creates and deletes consumer groups and their consumers."""

from collections.abc import Sequence
from typing import Final

from quorate.kv.commands.streams.arguments import (
    check_name,
    find_stream,
    no_group,
    parse_bound,
    parse_id,
)
from quorate.kv.commands.streams.consumers import price_attempt, report_new
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.streams.groups import UNKNOWN_COUNT, Group
from quorate.kv.data.types.streams.rows import ROW_STEPS
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.definitions.access import WRITE
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.subcommands import SURPLUS, Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import OK, Reply
from quorate.slices import pause_point

STREAM_GROUPS = Family("stream")
_XGROUP = Subcommands[Reply]("XGROUP", "write stream")

_CHANGE_STEPS: Final = 6 * ROW_STEPS
_GROUP_BYTES: Final = Stream.member_bytes + 64


@STREAM_GROUPS.command(
    "XGROUP subcommand [argument ...]",
    "write",
    "Manages consumer groups (`CREATE`, `SETID`, `DESTROY`) and their consumers "
    "(`CREATECONSUMER`, `DELCONSUMER`).",
    level=7,
    keys=lambda arguments: [(key, WRITE) for key in arguments[2:3]],
    subcommands=_XGROUP,
)
def xgroup(context: Context, *arguments: bytes) -> Reply:
    context.spend(_CHANGE_STEPS)
    return _XGROUP.execute(context, arguments)


def _parse_options(options: Sequence[bytes], subcommand: bytes) -> tuple[bool, int]:
    """Returns whether `MKSTREAM` is given, and the value of `ENTRIESREAD`."""
    may_create, entries_read = False, UNKNOWN_COUNT
    rest = iter(options)
    for argument in rest:
        pause_point()
        option = argument.upper()
        if option == b"MKSTREAM" and subcommand == b"CREATE":
            may_create = True
            continue
        value = next(rest, None)
        if value is None or option != b"ENTRIESREAD":
            raise _XGROUP.refusal(SURPLUS, subcommand)
        entries_read = parse_integer(value)
        if entries_read < UNKNOWN_COUNT:
            raise RefusedError("value for ENTRIESREAD must be positive or -1")
    return may_create, entries_read


def _existing_stream(context: Context, key: bytes) -> Stream:
    stream = find_stream(context, key)
    if stream is None:
        raise RefusedError(
            "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want "
            "to use the MKSTREAM option to create an empty stream automatically."
        )
    return stream


def _existing_group(context: Context, key: bytes, name: bytes) -> tuple[Stream, Group]:
    stream = _existing_stream(context, key)
    group = stream.group(name)
    if group is None:
        raise no_group(key, name)
    return stream, group


def _finish(context: Context, key: bytes, stream: Stream, event: bytes) -> None:
    context.database.update(key, stream)
    context.notify(EventClass.STREAM, event, key)


@_XGROUP.define(
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "Create a group that reads the entries after an id. MKSTREAM creates a missing stream.",
)
def create(context: Context, key: bytes, name: bytes, argument: bytes, *options: bytes) -> Reply:
    may_create, entries_read = _parse_options(options, b"CREATE")
    stream = context.collection(key, Stream) if may_create else _existing_stream(context, key)
    if len(options) > 3:
        raise _XGROUP.refusal(SURPLUS, b"CREATE")
    last_id = stream.last_id if argument == b"$" else parse_id(argument)
    if stream.has_group(name):
        raise RefusedError("Consumer Group name already exists", code="BUSYGROUP")
    check_name(name)
    context.check_growth(_GROUP_BYTES + len(name))
    context.database.prepare_change(key, stream)
    stream.add_group(name, last_id, entries_read)
    _finish(context, key, stream, b"xgroup-create")
    return OK


@_XGROUP.define(
    "CREATECONSUMER <key> <group> <consumer>", "Create a consumer. Return 1, or 0 if it exists."
)
def create_consumer(context: Context, key: bytes, name: bytes, consumer: bytes) -> Reply:
    stream, group = _existing_group(context, key, name)
    if group.consumer_number(consumer):
        return 0
    context.check_growth(price_attempt(context, group, consumer))
    context.database.prepare_change(key, stream)
    group.add_consumer(consumer, context.time_ms)
    context.database.update(key, stream)
    report_new(context, key)
    return 1


@_XGROUP.define(
    "DELCONSUMER <key> <group> <consumer>",
    "Remove a consumer and its pending entries. Return how many were pending.",
)
def delete_consumer(context: Context, key: bytes, name: bytes, consumer_name: bytes) -> Reply:
    stream, group = _existing_group(context, key, name)
    consumer = group.consumer(consumer_name)
    if consumer is None:
        return 0
    plan = group.plan_removal(consumer, context.spend)
    context.database.prepare_change(key, stream)
    group.remove_consumer(consumer, plan)
    _finish(context, key, stream, b"xgroup-delconsumer")
    return consumer.pending_count


@_XGROUP.define(
    "DESTROY <key> <group>", "Remove a group with its consumers. Return 1, or 0 if there is none."
)
def destroy(context: Context, key: bytes, name: bytes) -> Reply:
    stream = _existing_stream(context, key)
    group = stream.group(name)
    if group is None:
        return 0
    row_keys = group.row_keys(context.spend)
    context.database.prepare_change(key, stream)
    stream.remove_group(row_keys)
    _finish(context, key, stream, b"xgroup-destroy")
    return 1


@_XGROUP.define(
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]", "Let a group go on reading after an id."
)
def set_id(context: Context, key: bytes, name: bytes, argument: bytes, *options: bytes) -> Reply:
    _, entries_read = _parse_options(options, b"SETID")
    stream, group = _existing_group(context, key, name)
    if len(options) > 2:
        raise _XGROUP.refusal(SURPLUS, b"SETID")
    last_id = stream.last_id if argument == b"$" else parse_bound(argument)
    context.database.prepare_change(key, stream)
    group.move_to(last_id, entries_read)
    _finish(context, key, stream, b"xgroup-setid")
    return OK


_XGROUP.define_help(flags="stream")
