"""The interface between the search and a sequential specification.

A specification says what the operations on one key do if they are executed one after another. The
search uses only small integers: for an operation, its index among the key's operations; for a
state, any number that the specification has chosen. Equal states must have equal numbers. So the
search compares and hashes states at no cost, however large their values are.
"""

import enum
from collections.abc import Callable, Collection, Sequence
from typing import Protocol

from quorate.testing.checker.history import Operation


class Effect(enum.Enum):
    """What an operation can do in any state.

    The search is correct if every operation is an UPDATE. The other effects let it leave out orders
    (`search` lists the rules).
    """

    READ = enum.auto()
    """Never changes the state. It is refused if its result does not match the state."""
    WRITE = enum.auto()
    """Is never refused."""
    OVERWRITE = enum.auto()
    """Is never refused, and leads to the same state from every state."""
    UPDATE = enum.auto()
    """May change the state, and is refused if its result does not match the state."""


class Specification(Protocol):
    """The sequential behaviour of one key."""

    @property
    def initial(self) -> int:
        """The state before any operation."""
        ...

    @property
    def effects(self) -> Sequence[Effect]:
        """For each operation, what it can do."""
        ...

    @property
    def alike(self) -> Sequence[int]:
        """For each operation a number. Equal numbers mean equal kinds, arguments and results."""
        ...

    @property
    def impossible(self) -> Collection[int]:
        """Reads that are wrong in every state; may be incomplete."""
        ...

    def step(self, state: int, operation: int) -> int | None:
        """Returns the state after the operation; None if its result does not match this state.

        It is not called for a pending READ, which has no result.
        """
        ...

    def is_hopeless(self, state: int) -> bool:
        """Whether the state refuses every READ until the next OVERWRITE.

        A WRITE leads from a hopeless state to a hopeless one. If the key has an UPDATE, no state is
        hopeless.
        """
        ...

    def lost_reads(self, before: int, after: int) -> frozenset[int]:
        """Returns reads that this step makes impossible, whatever takes effect later.

        Args:
            before: a state.
            after: the state after one step from there.

        Returns:
            Reads that were possible before; may be incomplete.
        """
        ...


Model = Callable[[Sequence[Operation]], Specification]
"""Makes the specification of a key from all of the key's operations."""
