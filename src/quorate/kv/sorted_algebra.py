"""Unions, intersections and differences of sorted sets. Members of a plain set have the score 1.

The dicts here are in the order of buckets, which may differ between servers. So results are sorted,
and steps are counted for whole inputs.
"""

import math
from collections.abc import Iterator
from typing import Any, Final

from quorate.kv.collection import total_length
from quorate.kv.doubles import parse_double
from quorate.kv.errors import CommandError
from quorate.kv.hashed_dict import HashedDict
from quorate.kv.keyed import Keyed
from quorate.kv.keyspace import Call
from quorate.kv.parsing import keys_to_read, keys_to_store, parse_at_least, syntax_error
from quorate.kv.replies import Reply
from quorate.kv.set_value import Set
from quorate.kv.sorted_results import (
    BYTES_PER_STEP,
    MEMBER_STEPS,
    SCORED_STEPS,
    STORE_STEPS,
    pairs_of,
    store,
)
from quorate.kv.sorted_sets import command
from quorate.kv.sorted_value import SortedSet, entries_of, member_of
from quorate.kv.syntax import parse_integer
from quorate.kv.values import wrong_type

_KEY_STEPS: Final = 30
_READ_STEPS: Final = 2
_LOOKUP_STEPS: Final = 4
_SORT_STEPS: Final = 4

_SUM: Final = 0
_MIN: Final = 1
_MAX: Final = 2
_AGGREGATES: Final = {b"SUM": _SUM, b"MIN": _MIN, b"MAX": _MAX}
_WEIGHTED: Final = "[WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX>]"

_Scores = dict[bytes, float]


class _Operation:
    """The inputs and options of one command.

    Args:
        call: of the command.
        name: of the command.
        words: the number of keys, the keys, then options.
        allowed: the names of its options.
    """

    def __init__(self, call: Call, name: str, words: tuple[bytes, ...], *allowed: bytes) -> None:
        count = parse_integer(words[0])
        if count < 1:
            raise CommandError(f"at least 1 input key is needed for '{name}' command")
        if count >= len(words):
            raise syntax_error()
        call.spend(len(words) * _KEY_STEPS)
        self._call = call
        self._inputs = [_input(call, key) for key in words[1 : count + 1]]
        self._weights = [1.0] * count
        self._aggregate, self._limit, self._has_scores = _SUM, 0, False
        position = count + 1
        while position < len(words):
            option = words[position].upper()
            length = count if option == b"WEIGHTS" else int(option != b"WITHSCORES")
            if option not in allowed or position + length >= len(words):
                raise syntax_error()
            self._set_option(option, words[position + 1 : position + 1 + length])
            position += 1 + length

    def _set_option(self, option: bytes, values: tuple[bytes, ...]) -> None:
        if option == b"WITHSCORES":
            self._has_scores = True
        elif option == b"WEIGHTS":
            self._weights = [_parse_weight(value) for value in values]
        elif option == b"LIMIT":
            self._limit = parse_at_least(values[0], 0, "LIMIT can't be negative")
        elif values[0].upper() in _AGGREGATES:
            self._aggregate = _AGGREGATES[values[0].upper()]
        else:
            raise syntax_error()

    def _smallest_first(self) -> list[tuple[Keyed[Any], float]]:
        """Returns inputs and weights in the order in which Redis adds; it decides the rounding."""
        return sorted(zip(self._inputs, self._weights, strict=True), key=lambda pair: len(pair[0]))

    def _read(self, value: Keyed[Any], weight: float = 1.0) -> _Scores:
        self._call.spend(len(value) * _READ_STEPS + value.content_bytes // BYTES_PER_STEP)
        members = value.members
        buckets = members.buckets() if isinstance(members, HashedDict) else iter([members])
        return {
            member: _number(float(score) * weight)
            for bucket in buckets
            for member, score in bucket.items()
        }

    def _look_up(self, members: list[bytes], value: Keyed[Any], weight: float = 1.0) -> _Scores:
        """Returns the weighted scores of those members that exist; they may be NaN."""
        self._call.spend(len(members) * _LOOKUP_STEPS + total_length(members) // BYTES_PER_STEP)
        return {
            member: float(score) * weight
            for member in members
            if (score := value.get(member)) is not None
        }

    def _combine(self, total: float, score: float) -> float:
        # The weight is applied in another loop: a compiler may fuse `a * b + c`, with one rounding.
        if self._aggregate == _SUM:
            return _number(total + score)
        return score if (score < total if self._aggregate == _MIN else score > total) else total

    def union(self) -> _Scores:
        first, *others = self._smallest_first()
        result = self._read(*first)
        for value, weight in others:
            for member, score in self._read(value, weight).items():
                total = result.get(member)
                result[member] = score if total is None else self._combine(total, score)
        return result

    def intersection(self) -> _Scores:
        first, *others = self._smallest_first()
        result = self._read(*first)
        for value, weight in others:
            found = self._look_up([*result], value, weight)
            result = {
                member: self._combine(result[member], score) for member, score in found.items()
            }
        return result

    def difference(self) -> _Scores:
        result = self._read(self._inputs[0])
        for value in self._inputs[1:]:
            is_smaller = len(value) < len(result)
            for member in self._read(value) if is_smaller else self._look_up([*result], value):
                result.pop(member, None)
        return result

    def count_common(self) -> int:
        if not self._limit:
            return len(self.intersection())
        first, *others = sorted(self._inputs, key=len)
        count = 0
        for member in _in_order(first):
            steps = _LOOKUP_STEPS + len(member) // BYTES_PER_STEP
            self._call.spend(_SORT_STEPS + len(self._inputs) * steps)
            count += all(value.get(member) is not None for value in others)
            if count == self._limit:
                break
        return count

    def reply(self, result: _Scores) -> Reply:
        steps = SCORED_STEPS if self._has_scores else MEMBER_STEPS
        self._call.spend(len(result) * (_SORT_STEPS + steps))
        self._call.check_reply(total_length([*result]))
        members = [member_of(entry) for entry in entries_of(result)]
        # A score of the result may be -0, unlike that of an entry.
        return pairs_of(members, result.__getitem__) if self._has_scores else members

    def store(self, destination: bytes, result: _Scores) -> int:
        self._call.spend(len(result) * (_SORT_STEPS + STORE_STEPS))
        return store(self._call, destination, entries_of(result))


def _input(call: Call, key: bytes) -> Keyed[Any]:
    value = call.database.get(key)
    if value is None:
        return Set()
    if not isinstance(value, (Set, SortedSet)):
        raise wrong_type()
    return value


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
        raise CommandError("weight value is not a float")
    return weight


def _number(score: float) -> float:
    return 0.0 if math.isnan(score) else score


@command(
    "ZINTERCARD numkeys key [key ...] [LIMIT limit]",
    "readonly movablekeys",
    "How many members are in all of the sorted sets.",
    keys=keys_to_read,
)
def zintercard(call: Call, *words: bytes) -> Reply:
    return _Operation(call, "zintercard", words, b"LIMIT").count_common()


@command(
    f"ZINTER numkeys key [key ...] {_WEIGHTED} [WITHSCORES]",
    "readonly movablekeys",
    "The members that are in all of the sorted sets.",
    keys=keys_to_read,
)
def zinter(call: Call, *words: bytes) -> Reply:
    operation = _Operation(call, "zinter", words, b"WEIGHTS", b"AGGREGATE", b"WITHSCORES")
    return operation.reply(operation.intersection())


@command(
    f"ZINTERSTORE destination numkeys key [key ...] {_WEIGHTED}",
    "write denyoom movablekeys",
    "Stores the result of `ZINTER` in a key. Answers how many members it has.",
    keys=keys_to_store,
)
def zinterstore(call: Call, destination: bytes, *words: bytes) -> Reply:
    operation = _Operation(call, "zinterstore", words, b"WEIGHTS", b"AGGREGATE")
    return operation.store(destination, operation.intersection())


@command(
    f"ZUNION numkeys key [key ...] {_WEIGHTED} [WITHSCORES]",
    "readonly movablekeys",
    "The members that are in any of the sorted sets.",
    keys=keys_to_read,
)
def zunion(call: Call, *words: bytes) -> Reply:
    operation = _Operation(call, "zunion", words, b"WEIGHTS", b"AGGREGATE", b"WITHSCORES")
    return operation.reply(operation.union())


@command(
    f"ZUNIONSTORE destination numkeys key [key ...] {_WEIGHTED}",
    "write denyoom movablekeys",
    "Stores the result of `ZUNION` in a key. Answers how many members it has.",
    keys=keys_to_store,
)
def zunionstore(call: Call, destination: bytes, *words: bytes) -> Reply:
    operation = _Operation(call, "zunionstore", words, b"WEIGHTS", b"AGGREGATE")
    return operation.store(destination, operation.union())


@command(
    "ZDIFF numkeys key [key ...] [WITHSCORES]",
    "readonly movablekeys",
    "The members of the first sorted set that are in none of the others.",
    keys=keys_to_read,
)
def zdiff(call: Call, *words: bytes) -> Reply:
    operation = _Operation(call, "zdiff", words, b"WITHSCORES")
    return operation.reply(operation.difference())


@command(
    "ZDIFFSTORE destination numkeys key [key ...]",
    "write denyoom movablekeys",
    "Stores the result of `ZDIFF` in a key. Answers how many members it has.",
    keys=keys_to_store,
)
def zdiffstore(call: Call, destination: bytes, *words: bytes) -> Reply:
    operation = _Operation(call, "zdiffstore", words)
    return operation.store(destination, operation.difference())
