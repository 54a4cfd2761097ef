"""`SORT`: the members of a list, set or sorted set, ordered by themselves or by other keys.

`ALPHA` compares bytes. Redis asks its locale, which could differ between nodes.
"""

from functools import partial
from typing import Final

from quorate.kv.collection import COLLECTIONS_LEVEL, Collection, total_length
from quorate.kv.definition import Family
from quorate.kv.doubles import parse_double
from quorate.kv.errors import CommandError
from quorate.kv.hash_value import Hash
from quorate.kv.keyspace import Call
from quorate.kv.list_value import List
from quorate.kv.lists import read_range
from quorate.kv.members import REPLY_STEPS, all_members
from quorate.kv.replies import Reply
from quorate.kv.set_value import Set
from quorate.kv.sort_options import SortOptions, keys_to_sort
from quorate.kv.sorted_results import read_entries
from quorate.kv.sorted_value import SortedSet, member_of
from quorate.kv.values import wrong_type

SORTING = Family("generic", "Sorting")
_command = partial(SORTING.command, level=COLLECTIONS_LEVEL, is_raw=True, keys=keys_to_sort)
_SYNTAX = (
    "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]"
)
_FLAGS = "movablekeys @set @sortedset @list @dangerous @!keyspace"

# Steps for each member.
_LOAD_STEPS: Final = 1
_SORT_STEPS: Final = 4
_NUMBER_STEPS: Final = 2
_LOOKUP_STEPS: Final = 4
_UNPACK_STEPS: Final = 4
"""For a small collection that a pattern names, and one more for each of its members."""

_DIGITS_PER_STEP: Final = 8
_COMPARED_BYTES_PER_STEP: Final = 1024
_COPIED_BYTES_PER_STEP: Final = 256
"""This also keeps what `STORE` makes below 512 MiB."""


@_command(
    f"SORT {_SYNTAX} [STORE destination]",
    f"write denyoom {_FLAGS}",
    "Sorts the members of a list, set or sorted set. Answers them, or stores them as a list.",
)
def sort(call: Call, key: bytes, *words: bytes) -> Reply:
    return _sort(call, key, SortOptions(words, may_store=True))


@_command(
    f"SORT_RO {_SYNTAX}",
    f"readonly {_FLAGS}",
    "As `SORT` without `STORE`. It is a read, so only one node does the work.",
    is_slow=True,
)
def sort_ro(call: Call, key: bytes, *words: bytes) -> Reply:
    return _sort(call, key, SortOptions(words, may_store=False))


def _sort(call: Call, key: bytes, options: SortOptions) -> Reply:
    members, patterns = _select(call, key, options), options.gets or [b"#"]
    call.spend(REPLY_STEPS * len(members) * len(patterns))
    columns = [_look_up(call, pattern, members) for pattern in patterns]
    results = [column[row] for row in range(len(members)) for column in columns]
    size = sum(len(result) for result in results if result is not None)
    if options.destination is None:
        call.check_reply(size)
        return results
    call.spend(size // _COPIED_BYTES_PER_STEP)
    if results:
        stored = List()
        # Copied for the reason that `values.copy_of` gives.
        stored.push([bytes(memoryview(result or b"")) for result in results], is_left=False)
        call.database.set(options.destination, stored)
    elif call.database.get(options.destination) is not None:
        call.database.delete(options.destination)
    return len(results)


def _select(call: Call, key: bytes, options: SortOptions) -> list[bytes]:
    """Returns the members within `LIMIT`, in order."""
    value = call.database.get(key)
    if value is None:
        return []
    if not isinstance(value, (List, Set, SortedSet)):
        raise wrong_type()
    length = len(value)
    start, stop = options.limits(length)
    if not options.is_unsorted:
        return _ordered(call, _load(call, value, 0, length), options)[start:stop]
    if isinstance(value, Set) and options.destination is not None:  # sorted, as in Redis
        members = _load(call, value, 0, length)
        return _by_bytes(call, members, members, options)[start:stop]
    if options.is_descending and not isinstance(value, Set):
        return _load(call, value, length - stop, length - start)[::-1]
    return _load(call, value, start, stop)


def _load(call: Call, value: List | Set | SortedSet, start: int, stop: int) -> list[bytes]:
    """Returns a range of members in the order of their collection."""
    if isinstance(value, List):
        return read_range(call, value, start, stop, _LOAD_STEPS)
    if isinstance(value, Set):
        return all_members(call, value)[start:stop]
    return [member_of(entry) for entry in read_entries(call, value, start, stop, _LOAD_STEPS)]


def _ordered(call: Call, members: list[bytes], options: SortOptions) -> list[bytes]:
    if options.is_alpha and options.by is not None:
        # A missing weight comes before an empty one.
        found = _look_up(call, options.by, members)
        weights = [b"" if weight is None else b"." + weight for weight in found]
        return _by_bytes(call, members, weights, options)
    members = _by_bytes(call, members, members, options)  # this decides between equal numbers
    if options.is_alpha:
        return members
    texts = [weight or b"" for weight in _look_up(call, options.by or b"#", members)]
    call.spend(_NUMBER_STEPS * len(texts) + total_length(texts) // _DIGITS_PER_STEP)
    return _by_weights(members, [_number(text) for text in texts], options)


def _by_bytes(
    call: Call, members: list[bytes], weights: list[bytes], options: SortOptions
) -> list[bytes]:
    compared_bytes = total_length(weights) * len(weights).bit_length()
    call.spend(_SORT_STEPS * len(weights) + compared_bytes // _COMPARED_BYTES_PER_STEP)
    return _by_weights(members, weights, options)


def _by_weights(
    members: list[bytes], weights: list[bytes] | list[float], options: SortOptions
) -> list[bytes]:
    """Members of equal weight keep their order."""
    order = sorted(range(len(members)), key=weights.__getitem__, reverse=options.is_descending)
    return [members[position] for position in order]


def _number(text: bytes) -> float:
    text = text.partition(b"\0")[0]
    number = parse_double(text.lstrip()) if text else 0.0
    if number is None:
        raise CommandError("One or more scores can't be converted into double")
    return number


def _look_up(call: Call, pattern: bytes, members: list[bytes]) -> list[bytes | None]:
    """Returns for each member what `#`, `key:*` or `key:*->field` names, or None."""
    if pattern == b"#":
        return [*members]
    prefix, star, rest = pattern.partition(b"*")
    if not star:
        return [None] * len(members)
    suffix, _, field = rest.partition(b"->")
    suffix = suffix if field else rest
    name_bytes = total_length(members) + len(pattern) * len(members)
    call.spend(_LOOKUP_STEPS * len(members) + name_bytes // _COPIED_BYTES_PER_STEP)
    return [_value(call, prefix + member + suffix, field) for member in members]


def _value(call: Call, key: bytes, field: bytes) -> bytes | None:
    """Returns a string, or with a field that of a hash; None for any other type."""
    value = call.database.get(key)
    if isinstance(value, Collection):
        if value.is_small:
            call.spend(_UNPACK_STEPS + len(value))
        now_ms = call.keyspace.clock.now_ms
        value = value.value_at(field, now_ms) if field and isinstance(value, Hash) else None
    elif field:
        return None
    if value is None:
        return None
    call.spend(len(value) // _COPIED_BYTES_PER_STEP)
    return bytes(value)
