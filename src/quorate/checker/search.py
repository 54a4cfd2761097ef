"""Searches for a linearization of one key's history. This is the checker's core algorithm.

Wing and Gong ("Testing and verifying concurrent objects", 1993) search depth first for an order of
the operations that the sequential specification allows. Lowe ("Testing for linearizability", 2017)
caches the visited configurations, and postpones each operation until an operation that is about to
return needs it. Keys can be checked independently (Herlihy and Wing, "Linearizability: a
correctness condition for concurrent objects", 1990, theorem 1).

An operation is *open* from its call to its return. *Place* k in the timeline is the moment just
before return number k. The operation that returns there is *due*.

A *configuration* consists of a place, a state, and the status of each open operation:

* *required*: the operation must take effect before it returns.
* *done*: the operation has taken effect.
* *optional*: the operation may or may not take effect. Pending operations are optional. An open
  write also becomes optional when an overwrite takes effect, because the write may have happened
  unobserved just before the overwrite. If such a write returns without being done, the search
  assumes exactly that.

The search processes the returns in order. The due operation must take effect before it returns. If
it cannot take effect immediately, the search tries other open operations first, and backtracks if
no order works. The problem is NP-complete (Gibbons and Korach, "Testing shared memories", 1997), so
the following rules skip an order whenever another order is at least as good. The tests compare the
results with a brute-force search that tries every order.

1. A read that is valid in the current state takes effect immediately. A read changes nothing, so
   moving it here from a later position keeps an order valid.
2. Dominated configurations are dropped. Configuration A *dominates* B if both have the same place
   and state, and A's required and done operations are subsets of B's. A can continue in every way
   that B can, in at most as many steps, so no solution is lost.
3. Only the due operation may make the state *hopeless*, meaning that no recorded read can be valid
   until the next overwrite. Any other operation that would do so can wait until it is due or
   optional, because a hopeless state rejects all reads anyway.
4. Operations with the same kind, argument and result are interchangeable, so the one that returns
   first goes first. This does not apply if the first is optional and the other is required.
5. No step may make a required read impossible. Suppose that a recorded value can only have grown
   from one put (or from the initially missing key), and that this put has taken effect. The value
   must then stay reachable by appends until all reads of it have taken effect.
6. A read of a value that no write could have produced is illegal, without any search.

Because of rule 5, the search may fail long before it reaches the offending return. So `verdict`
also searches prefixes of an illegal history, to find the longest linearizable prefix.
"""

import enum
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from heapq import heappop, heappush

import msgspec

from quorate.checker.history import Operation
from quorate.checker.model import Effect, Specification


class Outcome(enum.Enum):
    """Whether a history, or one key of it, is linearizable."""

    OK = "ok"
    """A linearization exists."""
    ILLEGAL = "illegal"
    """No linearization exists."""
    UNKNOWN = "unknown"
    """The search reached its step or time limit without a decision."""


class SearchResult(msgspec.Struct, frozen=True):
    """The result of a search."""

    outcome: Outcome
    linearization: tuple[int, ...]
    """Operation indices, in an order that explains the results of the first `returns` returns."""
    returns: int
    """The number of returns that the search explained: all of them if the outcome is OK."""


class LinearizationStep(msgspec.Struct, frozen=True):
    """One operation of a linearization, linked to the step before it."""

    before: LinearizationStep | None
    operation: int
    place: int
    count: int


class SearchConfiguration(msgspec.Struct, frozen=True):
    """A node of the search tree."""

    place: int
    """The next return to explain."""
    state: int
    required: int
    """The set of open operations that must take effect before they return."""
    done: int
    """The set of open operations that have taken effect."""
    last: LinearizationStep | None
    """The latest step that led here."""

    @property
    def progress(self) -> tuple[int, int]:
        """The number of explained returns, and the number of operations that took effect."""
        return self.place, 0 if self.last is None else self.last.count


class OrderSearch:
    """A depth-first search for a linearization of one key's history.

    Args:
        end: how many returns to explain. Operations that return later count as pending.
        max_steps: the maximum number of configurations to visit.
        is_expired: called periodically. The search stops if it returns True.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        specification: Specification,
        *,
        end: int,
        max_steps: int | None,
        is_expired: Callable[[], bool],
    ) -> None:
        self._specification = specification
        self._effects = specification.effects
        self._timeline = _Timeline(operations, self._effects, end)
        self._places = self._timeline.places
        self._visited = _Visited()
        self._lost_reads: dict[tuple[int, int], tuple[frozenset[int], int]] = {}
        self._max_steps = max_steps
        self._is_expired = is_expired

    def run(self) -> SearchResult:
        start = SearchConfiguration(0, self._specification.initial, self._called_at(0), 0, None)
        furthest = start
        branches = [iter((start,))]
        steps = 0
        while branches:
            entered = next(branches[-1], None)
            if entered is None:
                branches.pop()
                continue
            configuration = self._advance(entered)
            if configuration.progress > furthest.progress:
                furthest = configuration
            if configuration.place == len(self._places):
                return SearchResult(Outcome.OK, self._order(configuration), len(self._places))
            if not self._visited.add(configuration):
                continue
            if steps == self._max_steps or (steps % 256 == 0 and self._is_expired()):
                return self._failed(Outcome.UNKNOWN, furthest)
            steps += 1
            branches.append(self._next(configuration))
        return self._failed(Outcome.ILLEGAL, furthest)

    def _failed(self, outcome: Outcome, furthest: SearchConfiguration) -> SearchResult:
        return SearchResult(outcome, self._order(furthest), furthest.place)

    def _advance(self, configuration: SearchConfiguration) -> SearchConfiguration:
        """Advances to the next return that needs a choice, or to the end."""
        place, required, done = configuration.place, configuration.required, configuration.done
        state, last = configuration.state, configuration.last
        while place < len(self._places):
            here = self._places[place]
            # A read that matches the state can take effect now, because it changes nothing.
            for read in self._timeline.open_at(place, required & here.reads):
                if self._specification.step(state, read) is not None:
                    last = self._step(last, read, place)
                    required ^= self._timeline.bits[read]
                    done |= self._timeline.bits[read]
            bit = self._timeline.bits[here.due]
            if not done & bit:
                break
            place += 1
            done ^= bit
            required |= self._called_at(place)
        return SearchConfiguration(place, state, required, done, last)

    def _called_at(self, place: int) -> int:
        return self._places[place].called if place < len(self._places) else 0

    def _next(self, configuration: SearchConfiguration) -> Iterator[SearchConfiguration]:
        """Yields the configurations after one more operation, the most promising first.

        The due operation comes first. No other operation needs to make the state hopeless: it can
        wait until it is due itself, or until an overwrite makes it optional.
        """
        due = self._places[configuration.place].due
        after = self._state_after(configuration, due)
        is_last_resort = after is not None and self._specification.is_hopeless(after)
        if after is not None and not is_last_resort:
            yield self._after(configuration, due, after)
        for operation in self._candidates(configuration):
            state = self._state_after(configuration, operation)
            if state is not None and not self._specification.is_hopeless(state):
                yield self._after(configuration, operation, state)
        if not configuration.required & self._timeline.bits[due]:
            yield self._without_due(configuration)
        elif after is not None and is_last_resort:
            yield self._after(configuration, due, after)

    def _state_after(self, configuration: SearchConfiguration, operation: int) -> int | None:
        """Returns the state after the operation; None if it, or a later read, would be wrong."""
        before = configuration.state
        after = self._specification.step(before, operation)
        if after is None or after == before:
            return after
        change = (before, after)
        if change not in self._lost_reads:
            reads = self._specification.lost_reads(before, after) & self._timeline.returns
            latest = max(map(self._timeline.first_place.__getitem__, reads), default=0)
            self._lost_reads[change] = (reads, latest)
        reads, latest = self._lost_reads[change]
        place = configuration.place
        if latest > place:
            return None
        if reads:
            waiting = configuration.required & self._places[place].reads
            if not reads.isdisjoint(self._timeline.open_at(place, waiting)):
                return None
        return after

    def _without_due(self, configuration: SearchConfiguration) -> SearchConfiguration:
        """Lets the due operation, which is optional, return without having taken effect."""
        place = configuration.place + 1
        required = configuration.required | self._called_at(place)
        return msgspec.structs.replace(configuration, place=place, required=required)

    def _candidates(self, configuration: SearchConfiguration) -> Iterator[int]:
        """Yields the operations that may take effect before the due one, in order of return.

        Identical operations are interchangeable, so only the first is yielded. The exception is a
        required operation whose earlier duplicate is optional.
        """
        here = self._places[configuration.place]
        required, done = configuration.required, configuration.done
        alike, bits = self._specification.alike, self._timeline.bits
        required_kinds: set[int] = set()
        optional_kinds: set[int] = set()
        (required_kinds if required & bits[here.due] else optional_kinds).add(alike[here.due])
        not_done = here.open & ~done & ~here.reads & ~bits[here.due]
        for operation in self._timeline.open_at(configuration.place, not_done):
            kind, is_required = alike[operation], bool(required & bits[operation])
            if kind in required_kinds or (kind in optional_kinds and not is_required):
                continue
            (required_kinds if is_required else optional_kinds).add(kind)
            yield operation
        for position in range(here.pending):
            operation = self._timeline.pending[position]
            kind = alike[operation]
            if not done & bits[operation] and kind not in required_kinds | optional_kinds:
                optional_kinds.add(kind)
                yield operation

    def _after(
        self, configuration: SearchConfiguration, operation: int, state: int
    ) -> SearchConfiguration:
        bit = self._timeline.bits[operation]
        required = configuration.required & ~bit
        if self._effects[operation] is Effect.OVERWRITE:
            required &= ~self._places[configuration.place].writes
        return SearchConfiguration(
            configuration.place,
            state,
            required,
            configuration.done | bit,
            self._step(configuration.last, operation, configuration.place),
        )

    @staticmethod
    def _step(before: LinearizationStep | None, operation: int, place: int) -> LinearizationStep:
        return LinearizationStep(
            before, operation, place, 1 if before is None else before.count + 1
        )

    def _order(self, configuration: SearchConfiguration) -> tuple[int, ...]:
        """Returns the linearization so far, including writes that were overwritten unobserved."""
        steps: list[LinearizationStep] = []
        step = configuration.last
        while step is not None:
            steps.append(step)
            step = step.before
        steps.reverse()
        unseen = deque(self._unseen(configuration.place, {step.operation for step in steps}))
        order: list[int] = []
        for step in steps:
            if self._effects[step.operation] is Effect.OVERWRITE:
                while unseen and unseen[0][0] <= step.place:
                    order.append(unseen.popleft()[1])
            order.append(step.operation)
        assert not unseen, "what returned without having taken effect was overwritten"
        return tuple(order)

    def _unseen(self, place: int, done: set[int]) -> list[tuple[int, int]]:
        """Returns the operations that returned before `place` without being done.

        The result is a list of (first place where the operation was open, operation), by place.
        """
        returned = {here.due for here in self._places[:place]} - done
        return [
            (number, operation)
            for number, here in enumerate(self._places[:place])
            for operation in self._timeline.open_at(number, here.called)
            if operation in returned
        ]


class _Visited:
    """The configurations that the search has visited, by place and state.

    A visited configuration dominates a new one if its required and done operations are subsets of
    the new one's. The new configuration then offers no additional choices, so it is skipped.
    """

    def __init__(self) -> None:
        self._visited: dict[tuple[int, int], list[tuple[int, int]]] = {}

    def add(self, configuration: SearchConfiguration) -> bool:
        """Adds a configuration; returns False if a visited one dominates it."""
        required, done = configuration.required, configuration.done
        visited = self._visited.setdefault((configuration.place, configuration.state), [])
        for other_required, other_done in visited:
            if not other_required & ~required and not other_done & ~done:
                return False
        visited.append((required, done))
        return True


# ---------------------------------------------------------------------- the timeline


class _ReturnPoint(msgspec.Struct, frozen=True):
    """A place: the moment just before a return. Its bit sets exclude pending operations."""

    due: int
    """The operation that returns."""
    called: int
    """The set of operations called since the previous place."""
    open: int
    """The set of open operations."""
    reads: int
    """The open operations that only read."""
    writes: int
    """The open operations that are valid in every state."""
    pending: int
    """The number of pending operations called so far, excluding reads."""


class _Timeline:
    """The places of one key's history, up to `end` returns.

    Operations that return after the last place count as pending. Operations that are called after
    it are left out.

    Sets of open operations are bit masks. An operation owns a bit only while it is open, and a
    later operation can reuse the bit. A mask's width therefore depends on the number of concurrent
    operations, not on the length of the history. Pending operations keep their bits, which are
    higher than all others.
    """

    def __init__(
        self, operations: Sequence[Operation], effects: Sequence[Effect], end: int
    ) -> None:
        self.places: list[_ReturnPoint] = []
        self.bits = [0] * len(operations)
        """Each operation's bit mask, or 0 for a pending read, which has no result to check."""
        self.first_place = [0] * len(operations)
        """The first place after each operation's call."""
        self.pending: list[int] = []
        """The pending operations in call order, excluding reads."""
        # For each bit: the operations that owned it, in order, and the places where they return.
        self._holders: list[list[int]] = []
        self._ends: list[list[int]] = []
        self._lay_out(_events(operations), effects, end)
        for position, operation in enumerate(self.pending, start=len(self._holders)):
            self.bits[operation] = 1 << position

    def open_at(self, place: int, operations: int) -> list[int]:
        """Lists the operations in a bit mask, in order of return.

        They must be open at `place`, and not pending.
        """
        found = []
        while operations:
            lowest = operations & -operations
            operations ^= lowest
            number = lowest.bit_length() - 1
            holder = bisect_left(self._ends[number], place)
            found.append((self._ends[number][holder], self._holders[number][holder]))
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
                place = _ReturnPoint(operation, called, is_open, reads, writes, len(self.pending))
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
    """Returns all calls and returns in time order, as pairs of (operation, is_return).

    At equal times, calls sort before returns, because such operations are concurrent.
    """
    events = [(o.called, False, number) for number, o in enumerate(operations)]
    events += [(o.returned, True, n) for n, o in enumerate(operations) if o.returned is not None]
    return [(number, is_return) for _, is_return, number in sorted(events)]
