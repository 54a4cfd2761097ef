"""Defines the correct sequential behaviour of a key, which the checker tests histories against.

A *specification* says what the operations on one key do when they run one at a time.
`Specification` is the interface that `search` uses, and `KeySpecification` implements it for get,
put, append and delete.

The search works only with small integers. It identifies an operation by its index among the key's
operations, and a state by a number that the specification assigns. Equal states must get equal
numbers. This makes states cheap to compare and hash, however large their values are.

Values can grow to many kilobytes by short appends, so a `KeySpecification` state does not store its
value. A state only needs to determine which reads are valid. All values that the history's reads
returned are sorted once. A state consists of the length of the current value and the range of
sorted values that start with the current value. An append narrows the range by comparing its
argument with the next bytes of those values.

If no read returned a value that starts with the current value, the range is empty, and no read can
be valid until the next put or delete. All such states are merged into one *hopeless* state. They
are distinguished by length only if the history records the results of appends or deletes.
"""

import enum
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Sequence
from itertools import accumulate, chain
from math import inf
from typing import Protocol

from quorate.checker.history import Kind, Operation


class Effect(enum.Enum):
    """Classifies how an operation can affect the state.

    Classifying every operation as an UPDATE is always correct. The other effects let the search
    skip some orders (`search` lists the rules).
    """

    READ = enum.auto()
    """Never changes the state, and is rejected if its result does not match the state."""
    WRITE = enum.auto()
    """Is valid in every state."""
    OVERWRITE = enum.auto()
    """Is valid in every state, and always leads to the same state."""
    UPDATE = enum.auto()
    """May change the state, and is rejected if its result does not match the state."""


class Specification(Protocol):
    """The sequential behaviour of one key."""

    @property
    def initial(self) -> int:
        """The state before any operation."""
        ...

    @property
    def effects(self) -> Sequence[Effect]:
        """The effect of each operation."""
        ...

    @property
    def alike(self) -> Sequence[int]:
        """A number for each operation. Equal numbers mean equal kinds, arguments and results."""
        ...

    @property
    def impossible(self) -> Collection[int]:
        """The reads that are invalid in every state. The collection may be incomplete."""
        ...

    def step(self, state: int, operation: int) -> int | None:
        """Returns the state after the operation; None if its result does not match this state.

        It is not called for a pending READ, which has no result.
        """
        ...

    def is_hopeless(self, state: int) -> bool:
        """Whether the state rejects every READ until the next OVERWRITE.

        After a WRITE, a hopeless state is still hopeless. If any operation on the key is an UPDATE,
        no state is hopeless.
        """
        ...

    def lost_reads(self, before: int, after: int) -> frozenset[int]:
        """Returns reads that a state transition makes impossible, whatever takes effect later.

        Args:
            before: the state before an operation.
            after: the state after that operation.

        Returns:
            Reads that were still possible before the transition. The set may be incomplete.
        """
        ...


Model = Callable[[Sequence[Operation]], Specification]
"""Builds a key's specification from all operations on the key."""


# ---------------------------------------------------------------------- a key with a value

_State = tuple[int, int, int, bool]
"""A key's state: (first, end, the value's length, whether the key exists).

`first` and `end` delimit the sorted read values that start with the key's value. A missing key has
an empty value.
"""

_HOPELESS: _State = (0, 0, 0, True)


class KeySpecification:
    """The `Specification` of a key that supports get, put, append and delete."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self._values = sorted({o.result for o in operations if isinstance(o.result, bytes)})
        self._position = {value: position for position, value in enumerate(self._values)}
        self.effects = [_effect(operation) for operation in operations]
        self._reveals_lengths = Effect.UPDATE in self.effects
        numbers: dict[tuple[object, ...], int] = {}
        self.alike = [
            numbers.setdefault((o.kind, o.argument, o.result), len(numbers)) for o in operations
        ]
        self._states: list[_State] = []
        self._numbers: dict[_State, int] = {}
        self._steps: dict[tuple[int, int], int | None] = {}
        self._lost_reads: dict[tuple[int, int], frozenset[int]] = {}
        self._reads: list[list[int]] = [[] for _ in self._values]
        for number, operation in enumerate(operations):
            if isinstance(operation.result, bytes):
                self._reads[self._position[operation.result]].append(number)
        roots, lengths = self._count_roots()
        self.impossible = {
            read
            for reads, count in zip(self._reads, roots, strict=True)
            for read in reads
            if not count
        }
        # The length of each value's only root (see `_count_roots`), or infinity if it has several.
        self._root_lengths = [
            length if count == 1 else inf for count, length in zip(roots, lengths, strict=True)
        ]
        self._missing: _State = (0, len(self._values), 0, False)
        self.initial = self._intern(self._missing)

    def step(self, state: int, operation: int) -> int | None:
        memory = (state, self.alike[operation])
        if memory not in self._steps:
            self._steps[memory] = self._compute(state, self._operations[operation])
        return self._steps[memory]

    def is_hopeless(self, state: int) -> bool:
        return self._states[state] == _HOPELESS and not self._reveals_lengths

    def lost_reads(self, before: int, after: int) -> frozenset[int]:
        """Returns the reads that the transition makes impossible.

        Suppose a read returned a value V that starts with the value in `before`, and V's only root
        (see `_count_roots`) is no longer than the value in `before`. Then that root has already
        taken effect, and only further appends can produce V. If V does not start with the value in
        `after`, all reads of V have become impossible.
        """
        memory = (before, after)
        if memory not in self._lost_reads:
            first, end, length, _ = self._states[before]
            kept_first, kept_end, *_ = self._states[after]
            if not first <= kept_first < kept_end <= end:
                kept_first = kept_end = end
            self._lost_reads[memory] = frozenset(
                read
                for position in chain(range(first, kept_first), range(kept_end, end))
                if self._root_lengths[position] <= length
                for read in self._reads[position]
            )
        return self._lost_reads[memory]

    def _count_roots(self) -> tuple[list[int], list[int]]:
        """Returns the number of roots of each read value, and their total length.

        A *root* is a starting point from which appends could have built the value:

        * each put whose argument is a prefix of the value;
        * the missing key, initially and after each delete, if the value is empty or starts with the
          argument of an append.
        """
        count = len(self._values)
        # Difference arrays. A put or append affects the values that start with its argument.
        roots, lengths, appends = ([0] * (count + 1) for _ in range(3))
        for operation in self._operations:
            if operation.argument is None:
                continue
            first, end, length, _ = self._extended((0, count, 0, True), operation.argument)
            is_put = operation.kind is Kind.PUT
            changes = (roots, is_put), (lengths, length * is_put), (appends, not is_put)
            for changed, change in changes:
                changed[first] += change
                changed[end] -= change
        from_missing = 1 + sum(operation.kind is Kind.DELETE for operation in self._operations)
        counts = [
            puts + (from_missing if appended or not value else 0)
            for value, puts, appended in zip(
                self._values, accumulate(roots), accumulate(appends), strict=False
            )
        ]
        return counts, list(accumulate(lengths))[:count]

    def _compute(self, number: int, operation: Operation) -> int | None:
        state = self._states[number]
        first, end, length, exists = state
        result, argument = operation.result, operation.argument
        match operation.kind:
            case Kind.GET if isinstance(result, bytes):
                is_read = first < end and first == self._position[result]
                return number if is_read and length == len(result) else None
            case Kind.GET:
                return None if exists else number
            case Kind.PUT:
                assert argument is not None
                return self._intern(self._extended((0, len(self._values), 0, True), argument))
            case Kind.APPEND:
                assert argument is not None
                if result is not None and result != length + len(argument):
                    return None
                return self._intern(self._extended(state, argument))
            case Kind.DELETE:
                return self._intern(self._missing) if result in (None, int(exists)) else None

    def _extended(self, state: _State, argument: bytes) -> _State:
        """Returns the state after the argument was appended."""
        first, end, length, _ = state
        longer = length + len(argument)

        def following(value: bytes) -> bytes:
            return value[length:longer]

        first = bisect_left(self._values, argument, first, end, key=following)
        end = bisect_right(self._values, argument, first, end, key=following)
        return first, end, longer, True

    def _intern(self, state: _State) -> int:
        first, end, length, exists = state
        if first == end:
            is_distinct = self._reveals_lengths or not exists
            state = (0, 0, length, exists) if is_distinct else _HOPELESS
        number = self._numbers.setdefault(state, len(self._states))
        if number == len(self._states):
            self._states.append(state)
        return number


def _effect(operation: Operation) -> Effect:
    match operation.kind, operation.result:
        case Kind.GET, _:
            return Effect.READ
        case Kind.PUT, _:
            return Effect.OVERWRITE
        case Kind.APPEND, None:
            return Effect.WRITE
        case Kind.DELETE, None:
            return Effect.OVERWRITE
        case _:
            return Effect.UPDATE
