"""The commands that add, list and remove the entries of a stream."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.kv.commands.streams.arguments import (
    find_stream,
    parse_end,
    parse_id,
    parse_ids,
    parse_start,
)
from quorate.kv.commands.streams.replies import ReplyMeter
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.streams.blocks import BLOCK_ENTRIES, RECORD_BYTES
from quorate.kv.data.types.streams.stream import Stream, Trimming
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import as_keyword, parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.replies import NULL_ARRAY, OK, Reply
from quorate.protocol.stream_ids import MAX_ID, MIN_ID, format_id, make_id, next_id, split_id
from quorate.slices import in_parts, pause_point

STREAM_ENTRIES = Family("stream")
_command = partial(STREAM_ENTRIES.command, level=7, is_raw=True)

DEFAULT_TRIM_LIMIT: Final = 100 * BLOCK_ENTRIES
_ADD_STEPS: Final = 35
_DELETE_STEPS: Final = 30
_DELETED_PER_PAUSE: Final = 128


class WriteOptions:
    """The options of `XADD` and `XTRIM`.

    Attributes:
        end: the position of the first argument after the options.
    """

    __slots__ = ("_limit", "end", "may_create", "trimming")

    def __init__(self, arguments: tuple[bytes, ...], *, is_addition: bool) -> None:
        self.trimming: Trimming | None = None
        self.may_create = True
        self.end = 0
        self._limit = -1
        while self.end < len(arguments):
            option = as_keyword(arguments[self.end])
            has_value = self.end + 1 < len(arguments)
            if has_value and option in (b"MAXLEN", b"MINID"):
                self._parse_trimming(arguments, is_by_length=option == b"MAXLEN")
            elif has_value and option == b"LIMIT":
                self._limit = _parse_size(arguments[self.end + 1], "LIMIT")
                self.end += 2
                pause_point()  # options may repeat
            elif is_addition and option == b"NOMKSTREAM":
                self.may_create = False
                self.end += 1
                pause_point()
            elif is_addition:
                break
            else:
                raise syntax_error()

    def _parse_trimming(self, arguments: tuple[bytes, ...], *, is_by_length: bool) -> None:
        if self.trimming is not None:
            raise RefusedError(
                "syntax error, MAXLEN and MINID options at the same time are not compatible"
            )
        trimming = self.trimming = Trimming()
        position = self.end + 1
        if position + 1 < len(arguments) and arguments[position] in (b"~", b"="):
            trimming.is_approximate = arguments[position] == b"~"
            position += 1
        if is_by_length:
            trimming.max_length = _parse_size(arguments[position], "MAXLEN")
        else:
            trimming.min_id = parse_id(arguments[position])
        self.end = position + 1

    def apply_limit(self, *, needs_trimming: bool) -> None:
        """Applies `LIMIT` to the trimming strategy, and rejects incompatible options."""
        trimming, limit = self.trimming, self._limit
        if trimming is None and limit > 0:
            raise RefusedError(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy"
            )
        if trimming is None and needs_trimming:
            raise RefusedError("syntax error, XTRIM must be called with a trimming strategy")
        if trimming is not None and trimming.is_approximate:
            trimming.limit = DEFAULT_TRIM_LIMIT if limit < 0 else limit
        elif limit >= 0:
            raise RefusedError("syntax error, LIMIT cannot be used without the special ~ option")


def _parse_size(argument: bytes, option: str) -> int:
    size = parse_integer(argument)
    if size < 0:
        raise RefusedError(f"The {option} argument must be >= 0.")
    return size


def _parse_new_id(argument: bytes) -> tuple[bytes, bool]:
    """Parses an id other than `*`. Returns it, and whether its sequence number is `*`."""
    if argument.endswith(b"-*"):
        return parse_id(argument[:-1] + b"0"), True
    return parse_id(argument), False


def _choose_id(context: Context, last_id: bytes, given: bytes, *, is_partial: bool) -> bytes:
    """Returns the id of a new entry. `given` is empty for `*`."""
    if last_id == MAX_ID:
        raise RefusedError(
            "The stream has exhausted the last possible ID, unable to add more items"
        )
    if not given:
        by_date = make_id(max(0, context.keyspace.clock.date_of(context.time_ms)), 0)
        return by_date if by_date > last_id else next_id(last_id)
    if given > last_id:
        return given
    if is_partial and split_id(next_id(last_id))[0] == split_id(given)[0]:
        return next_id(last_id)
    raise RefusedError(
        "The ID specified in XADD is equal or smaller than the target stream top item"
    )


@_command(
    "XADD key [NOMKSTREAM] [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] <* | id> "
    "field value [field value ...]",
    "write denyoom fast",
    "Appends an entry to a stream, and optionally trims the stream like `XTRIM`. Returns the "
    "entry's id. `*` generates the id from the cluster's Unix time.",
    is_push=True,
)
def xadd(context: Context, key: bytes, *arguments: bytes) -> Reply:
    options = WriteOptions(arguments, is_addition=True)
    given, is_partial = b"", False
    if options.end < len(arguments) and arguments[options.end] != b"*":
        given, is_partial = _parse_new_id(arguments[options.end])
    options.apply_limit(needs_trimming=False)
    fields = arguments[options.end + 1 :]
    if not fields or len(fields) % 2:
        raise RefusedError("wrong number of arguments for 'xadd' command")
    if given == MIN_ID and not is_partial:
        raise RefusedError("The ID specified in XADD must be greater than 0-0")
    stream = find_stream(context, key)
    if stream is None:
        if not options.may_create:
            return None
        stream = Stream()
    entry_id = _choose_id(context, stream.last_id, given, is_partial=is_partial)
    _add(context, key, stream, (entry_id, fields), options.trimming)
    return format_id(entry_id)


def _add(
    context: Context,
    key: bytes,
    stream: Stream,
    entry: tuple[bytes, Sequence[bytes]],
    trimming: Trimming | None,
) -> None:
    entry_id, fields = entry
    length = total_length(fields)
    if length > context.keyspace.max_value_bytes:
        raise context.keyspace.too_long()
    context.spend(_ADD_STEPS + 2 * length // COPIED_PER_STEP)
    if trimming is not None and stream.length:
        trimming = trimming if stream.price_trimming(trimming, 1, context.spend) else None
    context.check_growth(RECORD_BYTES + 2 * len(fields) + length)
    context.database.prepare_change(key, stream)
    stream.add(entry_id, fields)
    removed = 0 if trimming is None else stream.trim(trimming)
    context.database.update(key, stream)
    context.notify(EventClass.STREAM, b"xadd", key)
    if removed:
        context.notify(EventClass.STREAM, b"xtrim", key)


@_command(
    "XTRIM key <MAXLEN | MINID> [= | ~] threshold [LIMIT count]",
    "write",
    "Removes the oldest entries, down to a maximum length or up to a minimum id. With `~`, only "
    "whole blocks of up to 100 entries are removed. Returns the number of entries removed.",
)
def xtrim(context: Context, key: bytes, *arguments: bytes) -> Reply:
    options = WriteOptions(arguments, is_addition=False)
    options.apply_limit(needs_trimming=True)
    trimming = options.trimming
    assert trimming is not None
    stream = find_stream(context, key)
    if stream is None or not stream.price_trimming(trimming, 0, context.spend):
        return 0
    context.database.prepare_change(key, stream)
    removed = stream.trim(trimming)
    context.database.update(key, stream)
    context.notify(EventClass.STREAM, b"xtrim", key)
    return removed


@_command("XDEL key id [id ...]", "write fast", "Removes entries. Returns how many existed.")
def xdel(context: Context, key: bytes, *arguments: bytes) -> Reply:
    stream = find_stream(context, key)
    if stream is None:
        return 0
    existing: list[bytes] = []
    for part in in_parts(parse_ids(context, arguments, _DELETE_STEPS), _DELETED_PER_PAUSE):
        existing += [entry_id for entry_id in part if stream.has_entry(entry_id)]
    if not existing:
        return 0
    length = stream.length
    context.database.prepare_change(key, stream)
    for entry_id in existing:
        stream.delete(entry_id)
        pause_point()
    context.database.update(key, stream)
    context.notify(EventClass.STREAM, b"xdel", key)
    return length - stream.length


@_command(
    "XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
    "write denyoom fast",
    "Sets a stream's last id, which new ids must exceed, and its counters. Returns OK.",
)
def xsetid(context: Context, key: bytes, argument: bytes, *options: bytes) -> Reply:
    last_id = parse_id(argument)
    entries_added, max_deleted_id = _parse_counters(options, last_id)
    stream = find_stream(context, key)
    if stream is None:
        raise RefusedError("no such key")
    if last_id < stream.max_deleted_id:
        raise _smaller("ID", "current max_deleted_entry_id")
    if last_id < stream.top_id:
        raise _smaller("ID", "the target stream top item")
    if 0 <= entries_added < stream.length:
        raise _smaller("entries_added", "the target stream length")
    context.spend(_ADD_STEPS)
    context.database.prepare_change(key, stream)
    stream.last_id = last_id
    if entries_added >= 0:
        stream.entries_added = entries_added
    if max_deleted_id != MIN_ID:
        stream.max_deleted_id = max_deleted_id
    context.database.update(key, stream)
    context.notify(EventClass.STREAM, b"xsetid", key)
    return OK


def _parse_counters(options: Sequence[bytes], last_id: bytes) -> tuple[int, bytes]:
    """Returns `ENTRIESADDED` or -1, and `MAXDELETEDID` or `MIN_ID`."""
    entries_added, max_deleted_id = -1, MIN_ID
    for position in range(0, len(options), 2):
        pause_point()
        option = options[position].upper() if position + 1 < len(options) else b""
        if option == b"ENTRIESADDED":
            entries_added = parse_integer(options[position + 1])
            if entries_added < 0:
                raise RefusedError("entries_added must be positive")
        elif option == b"MAXDELETEDID":
            max_deleted_id = parse_id(options[position + 1])
            if last_id < max_deleted_id:
                raise _smaller("ID", "the provided max_deleted_entry_id")
        else:
            raise syntax_error()
    return entries_added, max_deleted_id


def _smaller(subject: str, other: str) -> RefusedError:
    return RefusedError(f"The {subject} specified in XSETID is smaller than {other}")


@_command("XLEN key", "readonly fast", "Returns the number of entries in a stream.", keys="-")
def xlen(context: Context, key: bytes) -> Reply:
    stream = find_stream(context, key)
    return 0 if stream is None else stream.length


@_command(
    "XRANGE key start end [COUNT count]",
    "readonly",
    "Returns the entries between two ids. `-` and `+` are the smallest and largest ids, and `(` "
    "makes a bound exclusive.",
)
def xrange(context: Context, key: bytes, start: bytes, end: bytes, *options: bytes) -> Reply:
    return _range(context, key, (parse_start(start), parse_end(end)), options, is_reversed=False)


@_command(
    "XREVRANGE key end start [COUNT count]",
    "readonly",
    "Returns the entries between two ids, newest first.",
)
def xrevrange(context: Context, key: bytes, end: bytes, start: bytes, *options: bytes) -> Reply:
    return _range(context, key, (parse_start(start), parse_end(end)), options, is_reversed=True)


def _range(
    context: Context,
    key: bytes,
    bounds: tuple[bytes, bytes],
    options: Sequence[bytes],
    *,
    is_reversed: bool,
) -> Reply:
    count = 0
    for position in range(0, len(options), 2):
        if options[position].upper() != b"COUNT" or position + 1 == len(options):
            raise syntax_error()
        count = parse_integer(options[position + 1])
        pause_point()
    stream = find_stream(context, key)
    if stream is None:
        return []
    if options and count <= 0:
        return NULL_ARRAY
    start, end = bounds
    entries = stream.reversed_entries(start, end) if is_reversed else stream.entries(start, end)
    return ReplyMeter(context).entries(entries, count)
