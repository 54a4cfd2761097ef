"""Blocking pops from lists and sorted sets, such as `BLPOP` and `BZPOPMIN`.

Each function makes one attempt and returns immediately. `node.features.blocking` does the waiting.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.commands.lists.basic import lmove, lmpop, lpop, rpop
from quorate.kv.commands.sorted_sets.removal import zmpop, zpopmax, zpopmin
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns, Run
from quorate.kv.definitions.demand import Demand, Side, parse_timeout_s
from quorate.kv.definitions.parsing import keys_to_pop_after_timeout, parse_either, parse_multi_pop
from quorate.kv.parts import string_parts
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, Reply

BLOCKING_LISTS = Family("list")
BLOCKING_SORTED_SETS = Family("sorted-set")
_list_command = partial(BLOCKING_LISTS.command, level=Since.BLOCKING, is_raw=True)
_sorted_command = partial(BLOCKING_SORTED_SETS.command, level=Since.BLOCKING, is_raw=True)

_KEY_STEPS: Final = 5


@INTERNAL.command("LLEN key", "readonly fast", "How many elements wait in a list.")
def waiting_elements(context: Context, key: bytes) -> Reply:
    return len(context.collection(key, List))


@INTERNAL.command("ZCARD key", "readonly fast", "How many members wait in a sorted set.")
def waiting_members(context: Context, key: bytes) -> Reply:
    return len(context.collection(key, SortedSet))


@INTERNAL.command(
    "FIRSTKEY key [key ...]", "readonly fast", "The position of the first key that exists."
)
def first_key(context: Context, *keys: bytes) -> Reply:
    database = context.database
    for position, key in enumerate(keys):
        if database.kept(key) is not None:
            return position
    return None


def _demand(keys: Sequence[bytes], timeout: bytes, side: Side, count: int = 1) -> Demand:
    probe = b"ZCARD" if side is Side.BY_SCORE else b"LLEN"
    return Demand(tuple([(probe, key) for key in keys]), parse_timeout_s(timeout), count, side)


def _pop_demand(side: Side, call: list[bytes]) -> Demand:
    return _demand(call[1:-1], call[-1], side)


def _pop_first(context: Context, arguments: tuple[bytes, ...], pop: Run) -> Reply:
    """Pops from the first key that exists. Returns that key, followed by the result of `pop`."""
    parse_timeout_s(arguments[-1])
    context.spend(_KEY_STEPS * len(arguments))
    for part in string_parts(arguments[:-1]):
        for key in part:
            popped = pop(context, key)
            if isinstance(popped, bytes):
                return [key, popped]
            if isinstance(popped, list) and popped:
                return [key, *popped]
    return NULL_ARRAY


# ---------------------------------------------------------------------- lists


@_list_command(
    "BLPOP key [key ...] timeout",
    "write blocking",
    "Removes and returns the first element of the first non-empty list, or waits for one.",
    keys="rw",
    waits_for=partial(_pop_demand, Side.LEFT),
)
def blpop(context: Context, *arguments: bytes) -> Reply:
    return _pop_first(context, arguments, lpop)


@_list_command(
    "BRPOP key [key ...] timeout",
    "write blocking",
    "Removes and returns the last element of the first non-empty list, or waits for one.",
    keys="rw",
    waits_for=partial(_pop_demand, Side.RIGHT),
)
def brpop(context: Context, *arguments: bytes) -> Reply:
    return _pop_first(context, arguments, rpop)


def _blmpop_demand(call: list[bytes]) -> Demand:
    keys, is_left, count = parse_multi_pop(call[2:], b"LEFT", b"RIGHT")
    return _demand(keys, call[1], Side.LEFT if is_left else Side.RIGHT, count)


@_list_command(
    "BLMPOP timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    "write blocking movablekeys",
    "Like `LMPOP`, but waits for an element.",
    keys=keys_to_pop_after_timeout,
    waits_for=_blmpop_demand,
)
def blmpop(context: Context, timeout: bytes, *arguments: bytes) -> Reply:
    parse_multi_pop(arguments, b"LEFT", b"RIGHT")  # report these errors before a bad timeout
    parse_timeout_s(timeout)
    return lmpop(context, *arguments)


def _move_demand(call: list[bytes]) -> Demand:
    return Demand(((b"LLEN", call[1]),), _move_timeout(call[3:]))


def _move_timeout(arguments: Sequence[bytes]) -> int:
    """Validates any `LEFT` or `RIGHT` arguments, and returns the timeout that follows them."""
    for end in arguments[:-1]:
        parse_either(end, b"LEFT", b"RIGHT")
    return parse_timeout_s(arguments[-1])


@_list_command(
    "BLMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout",
    "write denyoom blocking",
    "Like `LMOVE`, but waits for an element.",
    keys="rw w",
    returns=Returns.ELEMENT,
    waits_for=_move_demand,
)
def blmove(context: Context, source: bytes, destination: bytes, *arguments: bytes) -> Reply:
    _move_timeout(arguments)
    return lmove(context, source, destination, arguments[0], arguments[1])


@_list_command(
    "BRPOPLPUSH source destination timeout",
    "write denyoom blocking",
    "Like `BLMOVE` with `RIGHT LEFT`.",
    keys="rw w",
    returns=Returns.ELEMENT,
    waits_for=_move_demand,
)
def brpoplpush(context: Context, source: bytes, destination: bytes, timeout: bytes) -> Reply:
    return blmove(context, source, destination, b"RIGHT", b"LEFT", timeout)


# ---------------------------------------------------------------------- sorted sets


@_sorted_command(
    "BZPOPMIN key [key ...] timeout",
    "write blocking fast",
    "Pops the lowest-scoring member of the first non-empty sorted set, or waits for one.",
    keys="rw",
    waits_for=partial(_pop_demand, Side.BY_SCORE),
)
def bzpopmin(context: Context, *arguments: bytes) -> Reply:
    return _pop_first(context, arguments, zpopmin)


@_sorted_command(
    "BZPOPMAX key [key ...] timeout",
    "write blocking fast",
    "Pops the highest-scoring member of the first non-empty sorted set, or waits for one.",
    keys="rw",
    waits_for=partial(_pop_demand, Side.BY_SCORE),
)
def bzpopmax(context: Context, *arguments: bytes) -> Reply:
    return _pop_first(context, arguments, zpopmax)


def _bzmpop_demand(call: list[bytes]) -> Demand:
    keys, _, count = parse_multi_pop(call[2:], b"MIN", b"MAX")
    return _demand(keys, call[1], Side.BY_SCORE, count)


@_sorted_command(
    "BZMPOP timeout numkeys key [key ...] <MIN | MAX> [COUNT count]",
    "write blocking movablekeys",
    "Like `ZMPOP`, but waits for a member.",
    keys=keys_to_pop_after_timeout,
    waits_for=_bzmpop_demand,
)
def bzmpop(context: Context, timeout: bytes, *arguments: bytes) -> Reply:
    parse_multi_pop(arguments, b"MIN", b"MAX")  # report these errors before a bad timeout
    parse_timeout_s(timeout)
    return zmpop(context, *arguments)
