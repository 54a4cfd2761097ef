"""Unions, intersections and differences of sorted sets. Members of a plain set have the score 1.

Members are visited in bucket order, which may differ between nodes. To stay deterministic, the
commands sort their results and charge for a whole input at a time.
"""

import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from quorate.kv.commands.members import check_replacement, order_steps
from quorate.kv.commands.sets.inputs import KEY_STEPS, Inputs
from quorate.kv.commands.sorted_sets.results import (
    BYTES_PER_STEP,
    MEMBER_STEPS,
    SCORED_STEPS,
    STORE_STEPS,
    members_of,
    pairs_of,
    store,
)
from quorate.kv.data.hashed_dict import BUCKET_KEYS, HashedDict
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.sorted_value import SortedSet, entries_in
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import keys_to_read, keys_to_store, parse_at_least, syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.parts import string_parts
from quorate.protocol.doubles import parse_double
from quorate.protocol.replies import Reply
from quorate.slices import PART_ITEMS, pause_point

SORTED_ALGEBRA = Family("sorted-set")
_command = partial(SORTED_ALGEBRA.command, level=5, is_raw=True)

_READ_STEPS: Final = 2
_LOOKUP_STEPS: Final = 4
_SORT_STEPS: Final = 4
_GATHER_STEPS: Final = 3
"""The cost of adding each input member to the result."""
_SORTED_PER_STEP: Final = 32
"""Result bytes per step. They are copied, and compared many times."""

_SUM: Final = 0
_MIN: Final = 1
_MAX: Final = 2
_AGGREGATES: Final = {b"SUM": _SUM, b"MIN": _MIN, b"MAX": _MAX}
_WEIGHTED: Final = "[WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX>]"

_Scores = Keyed[float]


class _Combination:
    """The inputs and options of one command.

    Args:
        context: the command's context.
        name: the command's name, used in errors and as the keyspace event.
        arguments: the number of keys, the keys, then options.
        allowed: the options that the command accepts.
        destination: the key for the result; None if the result is the reply.
    """

    def __init__(
        self,
        context: Context,
        name: str,
        arguments: tuple[bytes, ...],
        *allowed: bytes,
        destination: bytes | None = None,
    ) -> None:
        count = parse_integer(arguments[0])
        if count < 1:
            raise RefusedError(f"at least 1 input key is needed for '{name}' command")
        if count >= len(arguments):
            raise syntax_error()
        context.spend_always(len(arguments) * KEY_STEPS)
        self._context = context
        self._name = name
        self._destination = destination
        self._result: _Scores = Keyed()
        self._inputs = Inputs(context, arguments[1 : count + 1], destination, may_be_sorted=True)
        self._weights = [1.0] * count
        self._aggregate, self._limit, self._has_scores = _SUM, 0, False
        position = count + 1
        while position < len(arguments):
            if position > PART_ITEMS:
                pause_point()
            option = arguments[position].upper()
            length = count if option == b"WEIGHTS" else int(option != b"WITHSCORES")
            if option not in allowed or position + length >= len(arguments):
                raise syntax_error()
            self._set_option(option, arguments[position + 1 : position + 1 + length])
            position += 1 + length

    def _set_option(self, option: bytes, values: tuple[bytes, ...]) -> None:
        if option == b"WITHSCORES":
            self._has_scores = True
        elif option == b"WEIGHTS":
            self._weights = [_parse_weight(each) for part in string_parts(values) for each in part]
        elif option == b"LIMIT":
            self._limit = parse_at_least(values[0], 0, "LIMIT can't be negative")
        elif values[0].upper() in _AGGREGATES:
            self._aggregate = _AGGREGATES[values[0].upper()]
        else:
            raise syntax_error()

    def _pay_for_reading(self, value: Keyed[Any]) -> None:
        self._context.spend_always(len(value) * _READ_STEPS + value.content_bytes // BYTES_PER_STEP)
        self._context.spend(len(value) * _GATHER_STEPS)

    def _pay_for_looking_up(self, result: _Scores) -> None:
        self._context.spend_always(
            len(result) * _LOOKUP_STEPS + result.content_bytes // BYTES_PER_STEP
        )
        self._context.spend(len(result) * _GATHER_STEPS)

    def _combine(self, total: float, score: float) -> float:
        # The weight is applied in a separate loop, because a compiler could fuse `a * b + c` and
        # round only once.
        if self._aggregate == _SUM:
            return _number(total + score)
        return score if (score < total if self._aggregate == _MIN else score > total) else total

    def _add(self, number: int) -> None:
        """Combines the result with the weighted scores of an input."""
        result = self._result
        value, weight, before = self._inputs.at(number), self._weights[number], len(result)
        self._pay_for_reading(value)
        for piece in value.pieces():
            weighted = {member: _number(float(score) * weight) for member, score in piece.items()}
            for member, score in weighted.items():
                total = result.set(member, score)
                if total is not None:
                    result.set(member, self._combine(total, score))
        self._inputs.count_taken(value, len(result) - before)

    def _replace_result(self, result: _Scores) -> None:
        self._result.release()
        self._result = result

    def unite(self) -> None:
        for number in self._inputs.smallest_first():  # Redis's order, which affects rounding
            self._add(number)

    def intersect(self) -> None:
        numbers = self._inputs.smallest_first()
        self._add(numbers[0])
        for number in numbers[1:]:
            result, value, weight = self._result, self._inputs.at(number), self._weights[number]
            self._pay_for_looking_up(result)
            common: _Scores = Keyed()
            for piece in result.pieces():
                weighted = {  # the products may be NaN
                    member: float(found) * weight
                    for member in piece
                    if (found := value.get(member)) is not None
                }
                for member, score in weighted.items():
                    common.set(member, self._combine(piece[member], score))
            self._replace_result(common)

    def subtract(self) -> None:
        self._add(0)
        for number in range(1, len(self._inputs.keys)):
            result, value = self._result, self._inputs.at(number)
            if len(value) < len(result):
                self._pay_for_reading(value)
                for piece in value.pieces():
                    for member in piece:
                        result.pop(member)
                continue
            self._pay_for_looking_up(result)
            left: _Scores = Keyed()
            for piece in result.pieces():
                for member, score in piece.items():
                    if value.get(member) is None:
                        left.set(member, score)
            self._replace_result(left)

    def answer(self, combine: Callable[[], None]) -> Reply:
        """Combines the inputs, and returns or stores the result."""
        try:
            combine()
            key = self._destination
            return self._reply(self._result) if key is None else self._store(key, self._result)
        finally:
            self._result.release()  # otherwise an exception would free it without pausing

    def count_common(self) -> int:
        if not self._limit:
            try:
                self.intersect()
                return len(self._result)
            finally:
                self._result.release()
        inputs, count = self._inputs, 0
        numbers = inputs.smallest_first()
        first, others = inputs.at(numbers[0]), numbers[1:]
        if first.is_hashed:  # iterating sorts the set's first bucket
            self._context.spend(order_steps(first) * BUCKET_KEYS // max(len(first), BUCKET_KEYS))
        for member in _in_order(first):
            steps = _LOOKUP_STEPS + len(member) // BYTES_PER_STEP
            self._context.spend_always(_SORT_STEPS + len(numbers) * steps)
            count += all(inputs.at(number).get(member) is not None for number in others)
            if count == self._limit:
                break
        return count

    def _reply(self, result: _Scores) -> Reply:
        steps = SCORED_STEPS if self._has_scores else MEMBER_STEPS
        self._context.spend_always(len(result) * (_SORT_STEPS + steps))
        self._context.check_reply(result.content_bytes)
        members = members_of(self._entries(result))
        # A score of the result may be -0, unlike the score in an entry.
        return pairs_of(members, result.get) if self._has_scores else members

    def _store(self, destination: bytes, result: _Scores) -> int:
        self._context.spend_always(len(result) * (_SORT_STEPS + STORE_STEPS))
        size = SortedSet().size_for(len(result), result.content_bytes)
        check_replacement(self._context, destination, size)  # before allocating the entries
        entries = self._entries(result)
        result.release()
        return store(self._context, destination, entries, self._name.encode())

    def _entries(self, result: _Scores) -> list[bytes]:
        self._context.spend(result.content_bytes // _SORTED_PER_STEP)
        return entries_in(result)


def _in_order(value: Keyed[Any]) -> Iterator[bytes]:
    members = value.members
    if isinstance(members, HashedDict):
        for _, member, _ in members.items():
            yield member
    else:
        yield from members


def _parse_weight(text: bytes) -> float:
    weight = parse_double(text)
    if weight is None:
        raise RefusedError("weight value is not a float")
    return weight


def _number(score: float) -> float:
    return 0.0 if math.isnan(score) else score


@_command(
    "ZINTERCARD numkeys key [key ...] [LIMIT limit]",
    "readonly movablekeys",
    "Returns the size of the sorted sets' intersection.",
    keys=keys_to_read,
)
def zintercard(context: Context, *arguments: bytes) -> Reply:
    return _Combination(context, "zintercard", arguments, b"LIMIT").count_common()


@_command(
    f"ZINTER numkeys key [key ...] {_WEIGHTED} [WITHSCORES]",
    "readonly movablekeys",
    "Returns the intersection of the sorted sets.",
    keys=keys_to_read,
)
def zinter(context: Context, *arguments: bytes) -> Reply:
    operation = _Combination(context, "zinter", arguments, b"WEIGHTS", b"AGGREGATE", b"WITHSCORES")
    return operation.answer(operation.intersect)


@_command(
    f"ZINTERSTORE destination numkeys key [key ...] {_WEIGHTED}",
    "write denyoom movablekeys",
    "Stores the result of `ZINTER` in a key. Returns the number of members.",
    keys=keys_to_store,
)
def zinterstore(context: Context, destination: bytes, *arguments: bytes) -> Reply:
    operation = _Combination(
        context, "zinterstore", arguments, b"WEIGHTS", b"AGGREGATE", destination=destination
    )
    return operation.answer(operation.intersect)


@_command(
    f"ZUNION numkeys key [key ...] {_WEIGHTED} [WITHSCORES]",
    "readonly movablekeys",
    "Returns the union of the sorted sets.",
    keys=keys_to_read,
)
def zunion(context: Context, *arguments: bytes) -> Reply:
    operation = _Combination(context, "zunion", arguments, b"WEIGHTS", b"AGGREGATE", b"WITHSCORES")
    return operation.answer(operation.unite)


@_command(
    f"ZUNIONSTORE destination numkeys key [key ...] {_WEIGHTED}",
    "write denyoom movablekeys",
    "Stores the result of `ZUNION` in a key. Returns the number of members.",
    keys=keys_to_store,
)
def zunionstore(context: Context, destination: bytes, *arguments: bytes) -> Reply:
    operation = _Combination(
        context, "zunionstore", arguments, b"WEIGHTS", b"AGGREGATE", destination=destination
    )
    return operation.answer(operation.unite)


@_command(
    "ZDIFF numkeys key [key ...] [WITHSCORES]",
    "readonly movablekeys",
    "Returns the members of the first sorted set that are in none of the others.",
    keys=keys_to_read,
)
def zdiff(context: Context, *arguments: bytes) -> Reply:
    operation = _Combination(context, "zdiff", arguments, b"WITHSCORES")
    return operation.answer(operation.subtract)


@_command(
    "ZDIFFSTORE destination numkeys key [key ...]",
    "write denyoom movablekeys",
    "Stores the result of `ZDIFF` in a key. Returns the number of members.",
    keys=keys_to_store,
)
def zdiffstore(context: Context, destination: bytes, *arguments: bytes) -> Reply:
    operation = _Combination(context, "zdiffstore", arguments, destination=destination)
    return operation.answer(operation.subtract)
