"""The calls and returns of one key's operations in their order, prepared for the search.

The search handles the operations in the order of their returns. *Place* k is just before return k:
there, the operation that returns is *due*, so it must have taken effect.

An operation is *open* from its call to its return. The search only uses sets of open operations,
which are integers. Each operation has a bit while it is open, which a later operation can reuse. So
a set has as many bits as operations are open at a time, not as many as the history has operations.
Pending operations keep their bits, which are above all others.
"""

from bisect import bisect_left
from collections.abc import Sequence
from heapq import heappop, heappush

import msgspec

from quorate.testing.checker.history import Operation
from quorate.testing.checker.model import Effect


class ReturnPoint(msgspec.Struct, frozen=True):
    """A point in time just before a return. Its sets have no pending operations.

    Attributes:
        due: the operation that returns.
        called: the set of operations called since the place before.
        open: the set of open operations.
        reads: the open operations that only read.
        writes: the open operations that are never refused.
        pending: how many pending operations have been called, without reads.
    """

    due: int
    called: int
    open: int
    reads: int
    writes: int
    pending: int


class Timeline:
    """The places of one key's history.

    Args:
        operations: all operations on one key.
        effects: the effect of each operation.
        end: how many returns to include. Operations that return later count as pending; those
            called after the last included return are left out.

    Attributes:
        places: one for each return.
        bits: for each operation the set that has only it; 0 for a pending read, which has no
            result to check.
        returns: the operations that return.
        first_place: for each operation the first place after its call.
        pending: the pending operations in the order of their calls, without reads.
    """

    def __init__(
        self, operations: Sequence[Operation], effects: Sequence[Effect], end: int
    ) -> None:
        self.places: list[ReturnPoint] = []
        self.bits = [0] * len(operations)
        self.first_place = [0] * len(operations)
        self.pending: list[int] = []
        # For each bit: the operations that have had it, in order, and the places of their returns.
        self._holders: list[list[int]] = []
        self._ends: list[list[int]] = []
        self._lay_out(_events(operations), effects, end)
        for position, operation in enumerate(self.pending, start=len(self._holders)):
            self.bits[operation] = 1 << position

    def open_at(self, place: int, operations: int) -> list[int]:
        """Returns the members of a set in the order of their returns.

        Args:
            place: a place at which the operations are open.
            operations: the set, without pending operations.
        """
        found = []
        while operations:
            lowest = operations & -operations
            operations ^= lowest
            number = lowest.bit_length() - 1
            turn = bisect_left(self._ends[number], place)
            found.append((self._ends[number][turn], self._holders[number][turn]))
        found.sort()
        return [operation for _, operation in found]

    def _lay_out(self, events: list[tuple[int, bool]], effects: Sequence[Effect], end: int) -> None:
        returning = [operation for operation, is_return in events if is_return][:end]
        self.returns = frozenset(returning)
        free: list[int] = []
        called = is_open = reads = writes = 0
        for operation, is_return in events:
            if len(self.places) == len(returning):
                break
            bit = self.bits[operation]
            if is_return:
                place = ReturnPoint(operation, called, is_open, reads, writes, len(self.pending))
                number = bit.bit_length() - 1
                self._ends[number].append(len(self.places))
                self.places.append(place)
                heappush(free, number)
                called, is_open, reads, writes = 0, is_open & ~bit, reads & ~bit, writes & ~bit
                continue
            self.first_place[operation] = len(self.places)
            effect = effects[operation]
            if operation not in self.returns:
                if effect is not Effect.READ:
                    self.pending.append(operation)
                continue
            bit = self._bit_for(operation, free)
            called, is_open = called | bit, is_open | bit
            reads |= bit if effect is Effect.READ else 0
            writes |= bit if effect in (Effect.WRITE, Effect.OVERWRITE) else 0

    def _bit_for(self, operation: int, free: list[int]) -> int:
        """Gives the operation the lowest free bit."""
        if not free:
            heappush(free, len(self._holders))
            self._holders.append([])
            self._ends.append([])
        number = heappop(free)
        self._holders[number].append(operation)
        self.bits[operation] = 1 << number
        return self.bits[operation]


def in_order_of_return(operations: Sequence[Operation]) -> list[int]:
    """Returns the operations that return, in the order of their returns."""
    return [operation for operation, is_return in _events(operations) if is_return]


def _events(operations: Sequence[Operation]) -> list[tuple[int, bool]]:
    """Returns calls and returns in order, each as the operation and whether it is a return.

    At one instant, calls come before returns, because such operations are concurrent.
    """
    events = [(o.called, False, number) for number, o in enumerate(operations)]
    events += [(o.returned, True, n) for n, o in enumerate(operations) if o.returned is not None]
    return [(number, is_return) for _, is_return, number in sorted(events)]
