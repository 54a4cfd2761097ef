"""`SORT`, which orders a list, set or sorted set by its members or by the values of other keys.

`ALPHA` compares bytes. Redis uses the locale, but that could differ between nodes.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.kv.commands.lists.basic import read_range
from quorate.kv.commands.members import REPLY_STEPS, all_members, check_replacement
from quorate.kv.commands.sort_options import SortOptions, keys_to_sort
from quorate.kv.commands.sorted_sets.results import members_of, read_entries
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.packing import KEY_BYTES
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.values import copy_string, frozen, wrong_type
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns
from quorate.kv.errors import RefusedError
from quorate.kv.parts import release, sorted_in_parts
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.doubles import parse_double
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import in_parts, pause_point

SORTING = Family("generic")
_command = partial(SORTING.command, level=5, is_raw=True, keys=keys_to_sort)
_SYNTAX = (
    "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]"
)
_FLAGS = "movablekeys @set @sortedset @list @dangerous @!keyspace"

# Costs per member.
_LOAD_STEPS: Final = 1
_SORT_STEPS: Final = 4
_NUMBER_STEPS: Final = 2
_LOOKUP_STEPS: Final = 4
_UNPACK_STEPS: Final = 4
"""The cost of unpacking a small collection that a pattern refers to, plus one step per member."""

_DIGITS_PER_STEP: Final = 8
_COMPARED_BYTES_PER_STEP: Final = 1024
_COPIED_BYTES_PER_STEP: Final = 256
"""Before level 7, this cost also keeps the result of `STORE` below 512 MiB."""

# Extra costs per member or result since level 7.
_FURTHER_SORT_STEPS: Final = 6
_FURTHER_LOOKUP_STEPS: Final = 10
_FURTHER_RESULT_STEPS: Final = 2
_FURTHER_UNPACK_STEPS: Final = 10
_PATTERN_STEPS: Final = 20

_PART_MEMBERS: Final = 256
_REPLY_ITEM_BYTES: Final = 16
_SHARED_BYTES: Final = 32
_COPIED_PER_PAUSE: Final = 256 * 1024

_Copies = dict[tuple[bytes, bytes], bytes]
"""Values by key and field. A value that many members refer to is copied only once."""


@_command(
    f"SORT {_SYNTAX} [STORE destination]",
    f"write denyoom {_FLAGS}",
    "Sorts the members of a list, set or sorted set. Returns them, or stores them as a list.",
    returns=Returns.MEMBERS,
)
def sort(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _sort(context, key, SortOptions(arguments, may_store=True))


@_command(
    f"SORT_RO {_SYNTAX}",
    f"readonly {_FLAGS}",
    "Like `SORT` without `STORE`. It is a read, so only one node does the work.",
    is_slow=True,
)
def sort_ro(context: Context, key: bytes, *arguments: bytes) -> Reply:
    return _sort(context, key, SortOptions(arguments, may_store=False))


def _sort(context: Context, key: bytes, options: SortOptions) -> Reply:
    members, patterns = _select(context, key, options), options.gets or [b"#"]
    context.spend_always(REPLY_STEPS * len(members) * len(patterns))
    context.spend((_FURTHER_RESULT_STEPS * len(members) + _PATTERN_STEPS) * len(patterns))
    if context.level >= Since.REPLY_LIMIT:
        _check_result_count(context, len(members) * (len(patterns) - 1), options.destination)
    results, size = _results(context, members, patterns)
    release(members)
    if options.destination is None:
        context.check_reply(size)
        return results
    context.spend_always(size // _COPIED_BYTES_PER_STEP)
    if results:
        _store(context, options.destination, results, size)
    elif context.database.get(options.destination) is not None:
        context.delete(options.destination)
    return len(results)


def _check_result_count(context: Context, count: int, destination: bytes | None) -> None:
    """Rejects the call if `count` extra results would not fit, before they are allocated.

    `count` excludes the first result of each member.
    """
    if destination is None:
        context.check_reply(_REPLY_ITEM_BYTES * count)
    else:
        check_replacement(context, destination, List.member_bytes * count)


def _results(
    context: Context, members: list[bytes], patterns: list[bytes]
) -> tuple[list[bytes | None], int]:
    """Looks up each pattern for each member. Returns the results and their total length."""
    width, size = len(patterns), 0
    results: list[bytes | None] = []
    for some in in_parts(range(len(members) * width)):
        results += [None] * len(some)
    copies: _Copies = {}
    for number, pattern in enumerate(patterns):
        pause_point()
        position = number
        for part in in_parts(_look_up(context, pattern, members, copies)):
            for result in part:
                results[position] = result
                position += width
                size += 0 if result is None else len(result)
    return results, size


def _store(context: Context, destination: bytes, results: list[bytes | None], size: int) -> None:
    context.spend(_FURTHER_RESULT_STEPS * len(results) + size // COPIED_PER_STEP)
    stored, copied = List(), 0
    stored.level = context.level
    needed = KEY_BYTES + len(destination) + stored.size_for(len(results), size)
    check_replacement(context, destination, needed)
    for part in in_parts(results):
        elements: list[bytes] = []
        for result in part:
            # Copied for the reason that `values.copy_of` gives.
            elements.append(copy_string(result or b""))
            copied += len(elements[-1])
            if copied > _COPIED_PER_PAUSE:
                copied = 0
                pause_point()
        stored.push(elements, is_left=False)
    context.database.set(destination, stored)
    context.notify(EventClass.LIST, b"sortstore", destination)


def _select(context: Context, key: bytes, options: SortOptions) -> list[bytes]:
    """Returns the members within `LIMIT`, in order."""
    value = context.database.get(key)
    if value is None:
        return []
    if not isinstance(value, (List, Set, SortedSet)):
        raise wrong_type()
    length = len(value)
    start, stop = options.limits(length)
    if not options.is_unsorted:
        return _within(_ordered(context, _load(context, value, 0, length), options), start, stop)
    is_scripted = context.is_scripted and context.level >= Since.CORRECTED_REPLIES
    if isinstance(value, Set) and (options.destination is not None or is_scripted):  # as in Redis
        members = _load(context, value, 0, length)
        return _within(_by_bytes(context, members, options), start, stop)
    if options.is_descending and not isinstance(value, Set):
        return _load(context, value, length - stop, length - start)[::-1]
    return _load(context, value, start, stop)


def _within(members: list[bytes], start: int, stop: int) -> list[bytes]:
    """Returns `members[start:stop]`. Like the functions that sort, it consumes the list."""
    if stop - start == len(members):
        return members
    chosen: list[bytes] = []
    for part in in_parts(range(start, stop)):
        chosen += [members[position] for position in part]
    release(members)
    return chosen


def _load(context: Context, value: List | Set | SortedSet, start: int, stop: int) -> list[bytes]:
    """Returns a range of members in the order of their collection."""
    if isinstance(value, List):
        return read_range(context, value, start, stop, _LOAD_STEPS)
    if isinstance(value, Set):
        return _within(all_members(context, value), start, stop)
    return members_of(read_entries(context, value, start, stop, _LOAD_STEPS))


def _length_of(arguments: Sequence[bytes | None]) -> int:
    length = 0
    for part in in_parts(arguments):
        for text in part:
            length += 0 if text is None else len(text)
    return length


def _ordered(context: Context, members: list[bytes], options: SortOptions) -> list[bytes]:
    if options.is_alpha and options.by is not None:
        return _by_texts(context, members, _look_up(context, options.by, members, {}), options)
    members = _by_bytes(context, members, options)  # this breaks ties between equal numbers
    if options.is_alpha:
        return members
    texts = _look_up(context, options.by or b"#", members, {})
    context.spend_always(_NUMBER_STEPS * len(texts) + _length_of(texts) // _DIGITS_PER_STEP)
    context.spend(_FURTHER_SORT_STEPS * len(texts))
    numbers: list[float] = []
    for part in in_parts(texts, _PART_MEMBERS):
        numbers += [_number(text or b"") for text in part]
    return _by_weights(members, numbers, options)


def _pay_for_comparing(context: Context, count: int, size: int) -> None:
    context.spend_always(
        _SORT_STEPS * count + size * count.bit_length() // _COMPARED_BYTES_PER_STEP
    )
    context.spend(_FURTHER_SORT_STEPS * count)


def _by_bytes(context: Context, members: list[bytes], options: SortOptions) -> list[bytes]:
    _pay_for_comparing(context, len(members), _length_of(members))
    ordered = sorted_in_parts(members)
    release(members)
    if options.is_descending:
        ordered.reverse()
    return ordered


def _by_texts(
    context: Context, members: list[bytes], texts: Sequence[bytes | None], options: SortOptions
) -> list[bytes]:
    """Sorts members by their string weights. A missing weight sorts before an empty one."""
    without: list[bytes] = []
    others: list[bytes] = []
    weights: list[bytes] = []
    for part in in_parts(range(len(members))):
        for position in part:
            text = texts[position]
            if text is None:
                without.append(members[position])
            else:
                others.append(members[position])
                weights.append(text)
    _pay_for_comparing(context, len(members), _length_of(weights) + len(weights))
    others = _by_weights(others, weights, options)
    return others + without if options.is_descending else without + others


def _by_weights(
    members: list[bytes], weights: list[bytes] | list[float], options: SortOptions
) -> list[bytes]:
    """Sorts members by weight. Members of equal weight keep their order."""
    positions = range(len(members))
    order = sorted_in_parts(
        positions[::-1] if options.is_descending else positions, key=weights.__getitem__
    )
    ordered: list[bytes] = []
    while order:  # from the end, so that the positions are freed in parts too
        pause_point()
        ordered += [members[position] for position in reversed(order[-_PART_MEMBERS:])]
        del order[-_PART_MEMBERS:]
    release(members)
    release(weights)
    if not options.is_descending:
        ordered.reverse()
    return ordered


def _number(text: bytes) -> float:
    if len(text) > _COPIED_PER_PAUSE // _PART_MEMBERS:
        pause_point()
    text = text.partition(b"\0")[0]
    number = parse_double(text.lstrip()) if text else 0.0
    if number is None:
        raise RefusedError("One or more scores can't be converted into double")
    return number


def _look_up(
    context: Context, pattern: bytes, members: list[bytes], copies: _Copies
) -> Sequence[bytes | None]:
    """Resolves `#`, `key:*` or `key:*->field` for each member. Missing values are None."""
    if pattern == b"#":
        return members
    prefix, star, rest = pattern.partition(b"*")
    if not star:
        return [None] * len(members)
    suffix, _, field = rest.partition(b"->")
    suffix = suffix if field else rest
    name_bytes = _length_of(members) + len(pattern) * len(members)
    context.spend_always(_LOOKUP_STEPS * len(members) + name_bytes // _COPIED_BYTES_PER_STEP)
    context.spend(_FURTHER_LOOKUP_STEPS * len(members) + name_bytes // COPIED_PER_STEP)
    values: list[bytes | None] = []
    for part in in_parts(members, max(1, min(_PART_MEMBERS, _COPIED_PER_PAUSE // len(pattern)))):
        values += [_value(context, prefix + member + suffix, field, copies) for member in part]
    return values


def _value(context: Context, key: bytes, field: bytes, copies: _Copies) -> bytes | None:
    """Returns a key's string, or a hash field's value if `field` is set; None for other types."""
    value = context.database.get(key)
    is_lasting = type(value) is bytes
    if isinstance(value, Collection):
        is_lasting = not value.is_small
        if value.is_temporary:
            context.spend(value.use_steps())
        elif value.is_small:
            context.spend_always(_UNPACK_STEPS + len(value))
            context.spend(_FURTHER_UNPACK_STEPS)
        now_ms = context.keyspace.clock.now_ms
        value = value.value_at(field, now_ms) if field and isinstance(value, Hash) else None
    elif field:
        return None
    if value is None:
        return None
    context.spend_always(len(value) // _COPIED_BYTES_PER_STEP)
    if is_lasting or len(value) <= _SHARED_BYTES:
        return frozen(value)
    if (key, field) not in copies:
        copies[key, field] = frozen(value)
    return copies[key, field]
