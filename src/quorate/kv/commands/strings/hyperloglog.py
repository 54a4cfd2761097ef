"""HyperLogLog commands. A HyperLogLog is a string that estimates a count of distinct elements."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from quorate.kv.commands.strings.basic import KEYS_PER_PART, LOOKUP_STEPS, check_room, string_in
from quorate.kv.commands.strings.hyperloglog_estimate import estimate, register_and_rank, union
from quorate.kv.commands.strings.hyperloglog_format import (
    DENSE_BYTES,
    EMPTY,
    cached_estimate,
    check_header,
    count_long_codes,
    decode,
    dense_rank,
    encode,
    is_dense,
    raise_rank,
)
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.values import String
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.protocol.replies import OK, Reply
from quorate.slices import in_parts

HYPERLOGLOGS = Family("hyperloglog")
_command = partial(HYPERLOGLOGS.command, level=5, is_raw=True)

_ELEMENT_STEPS: Final = 12
_HASHED_BYTES_PER_STEP: Final = 4
_SEARCH_STEPS: Final = 150
"""The cost of finding a register in a sparse string."""
_DECODE_STEPS: Final = 800
_ENCODE_SPARSE_STEPS: Final = 6_000
_ESTIMATE_STEPS: Final = 2_500
_LONG_CODE_STEPS: Final = 2
_SHORT_CODES_PER_STEP: Final = 16
_ELEMENTS_PER_PART: Final = 32


def _hyperloglog_in(context: Context, key: bytes) -> String | None:
    string = string_in(context, key)
    if string is not None:
        check_header(string)
    return string


def _store(context: Context, key: bytes, string: bytes) -> None:
    if len(string) > context.keyspace.max_value_bytes:
        raise context.keyspace.too_long()
    check_room(context, key, len(string))
    database = context.database
    database.set(key, string, None if database.get(key) is None else database.deadline(key))
    context.notify(EventClass.STRING, b"pfadd", key)


def _union_of(context: Context, keys: tuple[bytes, ...]) -> tuple[bytes, bool]:
    """Returns the registers of the union, and whether all strings are sparse."""
    context.spend(LOOKUP_STEPS * len(keys))
    are_sparse = True

    def decoded() -> Iterator[bytes]:  # lazy: registers can be far larger than their string
        nonlocal are_sparse
        for part in in_parts(keys, KEYS_PER_PART):
            for key in part:
                string = _hyperloglog_in(context, key)
                if string is not None:
                    context.spend_always(
                        _DECODE_STEPS + (0 if is_dense(string) else 2 * _walk_steps(string))
                    )
                    are_sparse = are_sparse and not is_dense(string)
                    yield decode(string)

    registers = union(decoded())
    return registers, are_sparse


def _walk_steps(string: bytes | bytearray) -> int:
    """Returns the cost of a walk over a sparse string."""
    return len(string) // _SHORT_CODES_PER_STEP + _LONG_CODE_STEPS * count_long_codes(string)


def _add_to_dense(context: Context, key: bytes, old: String, elements: tuple[bytes, ...]) -> bool:
    higher: dict[int, int] = {}
    for part in in_parts(elements, _ELEMENTS_PER_PART):
        for register, rank in map(register_and_rank, part):
            if rank > (higher.get(register) or dense_rank(old, register)):
                higher[register] = rank
    if higher:
        string = context.database.growing(key, DENSE_BYTES, [(0, DENSE_BYTES)])
        for changes in in_parts([*higher.items()]):
            for register, rank in changes:
                raise_rank(string, register, rank)
        context.notify(EventClass.STRING, b"pfadd", key)
    return bool(higher)


def _add_to_sparse(
    context: Context, key: bytes, old: String | None, elements: tuple[bytes, ...]
) -> bool:
    # Work on a copy, because adding a later element may reveal that the string is corrupt.
    string, has_changed = bytearray(old or EMPTY), old is None
    steps = _SEARCH_STEPS + _walk_steps(string)
    seen: set[tuple[int, int]] = set()
    for part in in_parts(elements, _ELEMENTS_PER_PART):
        for register_with_rank in map(register_and_rank, part):
            if not is_dense(string):
                if register_with_rank in seen:
                    continue
                seen.add(register_with_rank)
                context.spend_always(steps)
            has_changed |= raise_rank(string, *register_with_rank)
    if has_changed:
        _store(context, key, bytes(string))
    return has_changed


@_command(
    "PFADD key [element ...]",
    "write denyoom fast",
    "Adds elements to a HyperLogLog. Returns 1 if it changed, else 0.",
)
def pfadd(context: Context, key: bytes, *elements: bytes) -> Reply:
    old = _hyperloglog_in(context, key)
    context.spend_always(
        _ELEMENT_STEPS * len(elements) + sum(map(len, elements)) // _HASHED_BYTES_PER_STEP
    )
    if old is not None and is_dense(old):
        return int(_add_to_dense(context, key, old, elements))
    return int(_add_to_sparse(context, key, old, elements))


@_command(
    "PFCOUNT key [key ...]",
    "readonly",
    "Estimates the number of distinct elements across the keys, with a standard error of 0.81%.",
    is_slow=True,
)
def pfcount(context: Context, *keys: bytes) -> Reply:
    if len(keys) == 1:
        string = _hyperloglog_in(context, keys[0])
        known = 0 if string is None else cached_estimate(string)
        if known is not None:
            return known
    context.spend_always(_ESTIMATE_STEPS)
    return estimate(_union_of(context, keys)[0])


@_command(
    "PFMERGE destkey [source ...]",
    "write denyoom",
    "Adds the elements of other HyperLogLogs to the first one.",
    keys="rw r",
)
def pfmerge(context: Context, *keys: bytes) -> Reply:
    registers, are_sparse = _union_of(context, keys)
    context.spend_always(_ENCODE_SPARSE_STEPS if are_sparse else _DECODE_STEPS)
    old = string_in(context, keys[0]) or EMPTY
    _store(context, keys[0], encode(registers, old, may_be_sparse=are_sparse))
    return OK
