"""List commands that push, pop, or access elements by index. Searches by value are in `search`."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.kv.commands.members import REPLY_STEPS, checked_length
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.list_chunks import CHUNK_ELEMENTS
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.packed import MAX_PACKED_BYTES, MAX_PACKED_MEMBERS
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns
from quorate.kv.definitions.parsing import (
    index_range,
    keys_to_pop,
    parse_count,
    parse_either,
    parse_multi_pop,
)
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.parts import string_parts
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, OK, Reply

LISTS = Family("list")
_command = partial(LISTS.command, level=5, is_raw=True)

_DROP_STEPS: Final = 1
_COPY_STEPS: Final = 1
"""The cost of dropping or copying one element, respectively."""
REPLACE_STEPS: Final = 30
"""The cost of rebuilding one chunk of a list."""
_SKIPPED_PER_STEP: Final = 256
"""The number of elements skipped per step when seeking from the nearer end of a list."""


def check_elements(context: Context, elements: List, new: Sequence[bytes]) -> None:
    """Rejects new list elements if one is too long, or if they would not fit in memory."""
    context.check_growth(elements.size_for(len(new), checked_length(context, new)))


def pay_for_range(context: Context, elements: List, start: int, stop: int, steps: int) -> None:
    """Charges for seeking to the start of a range, plus `steps` per element."""
    context.spend_always(_steps_to(elements, start) + steps * (stop - start))


def read_range(context: Context, elements: List, start: int, stop: int, steps: int) -> list[bytes]:
    """Returns a range, after `pay_for_range` and `check_copies`."""
    pay_for_range(context, elements, start, stop, steps)
    if stop - start > MAX_PACKED_MEMBERS:
        check_copies(context, stop - start, elements.length_between(start, stop))
    return elements.between(start, stop)


def check_copies(context: Context, count: int, length: int) -> None:
    """Rejects a command if its own copies of these elements fit neither the data nor a reply.

    An object for each element can take many times the memory of the packed chunks.
    """
    size = List.member_bytes * count + min(length, MAX_PACKED_BYTES // CHUNK_ELEMENTS * count)
    if context.level >= Since.COMPACT_LISTS and not context.keyspace.has_room_for(size):
        context.check_reply(size)


def _steps_to(elements: List, position: int) -> int:
    return min(position, len(elements) - position) // _SKIPPED_PER_STEP


# ---------------------------------------------------------------------- pushing


@_command(
    "LPUSH key element [element ...]",
    "write denyoom fast",
    "Prepends elements to a list, one at a time. Returns the new length.",
    is_push=True,
)
def lpush(context: Context, key: bytes, *new: bytes) -> Reply:
    return _push(context, key, context.collection(key, List), new, is_left=True)


@_command(
    "RPUSH key element [element ...]",
    "write denyoom fast",
    "Appends elements to a list. Returns the new length.",
    is_push=True,
)
def rpush(context: Context, key: bytes, *new: bytes) -> Reply:
    return _push(context, key, context.collection(key, List), new, is_left=False)


@_command(
    "LPUSHX key element [element ...]",
    "write denyoom fast",
    "Like `LPUSH`, but only if the list exists.",
)
def lpushx(context: Context, key: bytes, *new: bytes) -> Reply:
    elements = context.collection(key, List)
    return _push(context, key, elements, new, is_left=True) if len(elements) else 0


@_command(
    "RPUSHX key element [element ...]",
    "write denyoom fast",
    "Like `RPUSH`, but only if the list exists.",
)
def rpushx(context: Context, key: bytes, *new: bytes) -> Reply:
    elements = context.collection(key, List)
    return _push(context, key, elements, new, is_left=False) if len(elements) else 0


def _push(
    context: Context, key: bytes, elements: List, new: Sequence[bytes], *, is_left: bool
) -> int:
    check_elements(context, elements, new)
    context.spend(_COPY_STEPS * len(new))
    return _add(context, key, elements, new, is_left=is_left)


def _add(
    context: Context, key: bytes, elements: List, new: Sequence[bytes], *, is_left: bool
) -> int:
    context.database.prepare_change(key, elements)
    elements.push(new, is_left=is_left)
    context.database.update(key, elements)
    context.notify(EventClass.LIST, b"lpush" if is_left else b"rpush", key)
    return len(elements)


# ---------------------------------------------------------------------- popping


@_command(
    "LPOP key [count]",
    "write fast",
    "Removes and returns a list's first element, or its first `count`; nil if there is no list.",
    keys="rw",
)
def lpop(context: Context, key: bytes, *count: bytes) -> Reply:
    return _pop(context, key, count, is_left=True)


@_command(
    "RPOP key [count]",
    "write fast",
    "Removes and returns a list's last element, or its last `count`; nil if there is no list.",
    keys="rw",
)
def rpop(context: Context, key: bytes, *count: bytes) -> Reply:
    return _pop(context, key, count, is_left=False)


def _pop(context: Context, key: bytes, count: tuple[bytes, ...], *, is_left: bool) -> Reply:
    if len(count) > 1:
        name = "lpop" if is_left else "rpop"
        raise RefusedError(f"wrong number of arguments for '{name}' command")
    if count:
        popped = _pop_several(context, key, parse_count(count[0]), is_left=is_left)
        return NULL_ARRAY if popped is None else popped
    elements = context.collection(key, List)
    if not len(elements):
        return None
    element = elements.end(is_left=is_left)
    context.check_reply(len(element))
    _drop(context, key, elements, 1, is_left=is_left)
    return element


@_command(
    "LMPOP numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    "write movablekeys",
    "Pops from the first non-empty list. Returns its key and the elements, or nil.",
    keys=keys_to_pop,
)
def lmpop(context: Context, *arguments: bytes) -> Reply:
    keys, is_left, count = parse_multi_pop(arguments, b"LEFT", b"RIGHT")
    for part in string_parts(keys):
        for key in part:
            popped = _pop_several(context, key, count, is_left=is_left, other_bytes=len(key))
            if popped is not None:
                return [key, popped]
    return NULL_ARRAY


def _pop_several(
    context: Context, key: bytes, count: int, *, is_left: bool, other_bytes: int = 0
) -> list[bytes] | None:
    """Pops up to `count` elements; returns None if the list does not exist.

    `other_bytes` is the size of the rest of the reply.
    """
    elements = context.collection(key, List)
    if not len(elements):
        return None
    if not count:
        return []
    count = min(count, len(elements))
    start = 0 if is_left else len(elements) - count
    popped = read_range(context, elements, start, start + count, REPLY_STEPS + _DROP_STEPS)
    context.check_reply(other_bytes + total_length(popped))
    _drop(context, key, elements, count, is_left=is_left)
    if not is_left:
        popped.reverse()
    return popped


def _drop(context: Context, key: bytes, elements: List, count: int, *, is_left: bool) -> None:
    context.database.prepare_change(key, elements)
    elements.drop(count, is_left=is_left)
    context.database.update(key, elements)
    context.notify_removal(EventClass.LIST, b"lpop" if is_left else b"rpop", key, elements)


@_command(
    "LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>",
    "write denyoom",
    "Pops an element from `source` and pushes it to `destination`. Returns the element, or nil.",
    keys="rw w",
    returns=Returns.ELEMENT,
)
def lmove(
    context: Context, source: bytes, destination: bytes, from_end: bytes, to_end: bytes
) -> Reply:
    is_from_left = parse_either(from_end, b"LEFT", b"RIGHT")
    is_to_left = parse_either(to_end, b"LEFT", b"RIGHT")
    origin = context.collection(source, List)
    if not len(origin):
        return None
    target = origin if destination == source else context.collection(destination, List)
    element = origin.end(is_left=is_from_left)
    context.check_reply(len(element))
    checked_length(context, [element])
    context.check_move(target, element)
    # Push first, so that rotating a single-element list preserves its time to live.
    _add(context, destination, target, [element], is_left=is_to_left)
    _drop(context, source, origin, 1, is_left=is_from_left)
    return element


@_command(
    "RPOPLPUSH source destination",
    "write denyoom",
    "Like `LMOVE` with `RIGHT LEFT`.",
    keys="rw w",
    returns=Returns.ELEMENT,
)
def rpoplpush(context: Context, source: bytes, destination: bytes) -> Reply:
    return lmove(context, source, destination, b"RIGHT", b"LEFT")


# ---------------------------------------------------------------------- positions


@_command("LLEN key", "readonly fast", "Returns the length of a list.", keys="-")
def llen(context: Context, key: bytes) -> Reply:
    return len(context.collection(key, List))


@_command(
    "LINDEX key index",
    "readonly",
    "Returns the element at an index, or nil. 0 is the first element, and -1 the last.",
)
def lindex(context: Context, key: bytes, index: bytes) -> Reply:
    elements = context.collection(key, List)
    position = _reach(context, elements, index) if len(elements) else None
    if position is None:
        return None
    element = elements.at(position)
    context.check_reply(len(element))
    return element


@_command("LSET key index element", "write denyoom", "Replaces the element at an index.")
def lset(context: Context, key: bytes, index: bytes, element: bytes) -> Reply:
    elements = context.collection(key, List)
    if not len(elements):
        raise RefusedError("no such key")
    position = _reach(context, elements, index)
    if position is None:
        raise RefusedError("index out of range")
    length = checked_length(context, [element])
    if not context.keyspace.has_room_for(length):
        length -= len(elements.at(position))
    context.check_growth(length)
    context.spend(REPLACE_STEPS)
    context.database.prepare_change(key, elements)
    elements.replace(position, position + 1, [element])
    context.database.update(key, elements)
    context.notify(EventClass.LIST, b"lset", key)
    return OK


def _reach(context: Context, elements: List, index: bytes) -> int | None:
    """Converts an index to a position and charges for the seek; None if it is out of range."""
    position = parse_integer(index)
    if not -len(elements) <= position < len(elements):
        return None
    position %= len(elements)
    context.spend_always(_steps_to(elements, position))
    return position


@_command(
    "LRANGE key start stop", "readonly", "Returns the elements from `start` to `stop`, inclusive."
)
def lrange(context: Context, key: bytes, first: bytes, last: bytes) -> Reply:
    elements, start, stop = _range(context, key, first, last)
    found = read_range(context, elements, start, stop, REPLY_STEPS)
    if elements.content_bytes > context.max_reply_bytes:
        context.check_reply(total_length(found))
    return found


@_command("LTRIM key start stop", "write", "Keeps only the elements from one index to another.")
def ltrim(context: Context, key: bytes, first: bytes, last: bytes) -> Reply:
    elements, start, stop = _range(context, key, first, last)
    dropped = len(elements) - (stop - start)
    if dropped > stop - start:  # a new list is cheaper, and the old one is freed incrementally
        pay_for_range(context, elements, start, stop, _COPY_STEPS)
        context.database.update(key, elements.copy_between(start, stop))
    elif dropped:
        context.spend_always(_DROP_STEPS * dropped)
        context.database.prepare_change(key, elements)
        elements.drop(dropped - start, is_left=False)
        elements.drop(start, is_left=True)
        context.database.update(key, elements)
    if dropped or start < stop:  # as in Redis, even if nothing was dropped
        context.notify(EventClass.LIST, b"ltrim", key)
        if start == stop:
            context.notify(EventClass.GENERIC, b"del", key)
    return OK


def _range(context: Context, key: bytes, first: bytes, last: bytes) -> tuple[List, int, int]:
    first_index, last_index = parse_integer(first), parse_integer(last)
    elements = context.collection(key, List)
    start, stop = index_range(first_index, last_index, len(elements))
    return elements, start, stop
