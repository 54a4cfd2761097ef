"""Queues a node's idle blocked clients (*waiters*), and checks whether elements are available.

Each *source* that clients wait on, such as a list, has a queue with the longest-waiting client
first. A *probe* queries the node's local state for what the waiters could get. It must not run
while the state is busy with a long command.

On a follower, a probe's result may be stale, so it normally only decides when to make an attempt.
After the waiter's read index, the result can be relied on: from then on, the local state is a state
that the cluster had during the call.
"""

from bisect import bisect_left, insort
from collections import OrderedDict
from typing import Final

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.data.events.records import AllKeysChanged, KeyChanged
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.reads import Query
from quorate.node.connections.waiter import Source, Waiter
from quorate.protocol.replies import Reply
from quorate.replica.replica import Replica

_MANY_KEYS: Final = 8


def _rank(waiter: Waiter) -> tuple[int, int]:
    return waiter.rank


def _is_ahead(waiter: Waiter, other: Waiter) -> bool:
    """Compares the ranks. Compiled code would build two tuples for `<`."""
    since, arrival = waiter.rank
    other_since, other_arrival = other.rank
    return since < other_since or (since == other_since and arrival < other_arrival)


class WaitQueues:
    """The queues of idle waiters, by source.

    A waiter leaves its queues during an attempt, and returns to its old position if the attempt
    finds nothing.
    """

    def __init__(self, interest: KeyInterest) -> None:
        self.changed: OrderedDict[Source, None] = OrderedDict()
        """The sources whose queues may be served, oldest first."""
        self._interest = interest
        self._queues: dict[Source, list[Waiter]] = {}
        self._sources: dict[bytes, dict[Source, None]] = {}  # by key

    @property
    def has_waiters(self) -> bool:
        return bool(self._queues)

    def first(self, source: Source) -> Waiter | None:
        """Returns the next waiter to serve; None if there is none."""
        queue = self._queues.get(source)
        return None if queue is None else queue[0]

    def sources_at(self, database: int, key: bytes) -> list[Source]:
        """Returns the sources in one key that have a queue."""
        sources = self._sources.get(key)
        return [] if sources is None else [each for each in sources if each[0] == database]

    def add(self, waiter: Waiter, only: Source | None = None) -> None:
        """Queues a waiter for all its sources, or for one of them."""
        waiter.queued_for = waiter.sources if only is None else [only]
        for source in waiter.queued_for:
            queue = self._queues.get(source) or self._open(source)
            if queue and _is_ahead(waiter, queue[-1]):
                insort(queue, waiter, key=_rank)
            else:
                queue.append(waiter)
            self.changed[source] = None

    def remove(self, waiter: Waiter) -> None:
        """Removes a waiter, if it is in its queues."""
        sources, waiter.queued_for = waiter.queued_for, None
        if sources is None:
            return
        for source in sources:
            queue = self._queues[source]
            del queue[0 if queue[0] is waiter else bisect_left(queue, waiter.rank, key=_rank)]
            if not queue:
                self._close(source)

    def note_change(self, source: Source) -> None:
        if source in self._queues:
            self.changed[source] = None

    def take_event(self, event: KeyChanged | AllKeysChanged) -> None:
        if not isinstance(event, KeyChanged):
            self.note_change_of_all()
        elif event.key in self._sources:
            self.changed.update(self._sources[event.key])

    def note_change_of_all(self) -> None:
        self.changed.update(dict.fromkeys(self._queues))

    def _open(self, source: Source) -> list[Waiter]:
        key = source[1][1]
        queue: list[Waiter] = []
        self._queues[source] = queue
        self._sources.setdefault(key, {})[source] = None
        self._interest.add(key)
        return queue

    def _close(self, source: Source) -> None:
        key = source[1][1]
        del self._queues[source]
        del self._sources[key][source]
        if not self._sources[key]:
            del self._sources[key]
        self.changed.pop(source, None)
        self._interest.remove(key)


class Probes:
    """Runs the probes of a `Demand`."""

    def __init__(self, replica: Replica[Query, Reply]) -> None:
        self._replica = replica

    def supply(self, source: Source) -> int | None:
        """Returns the number of available elements; None on an error, such as a wrong type."""
        answer = self._ask(source)
        return answer if isinstance(answer, int) else None

    def first_to_pop(self, waiter: Waiter) -> Source | None:
        """Returns the source from which a pop with many keys would take now, if there is one."""
        if waiter.demand.side is None or len(waiter.sources) < _MANY_KEYS:
            return None
        keys = [probe[1] for _, probe in waiter.sources]
        position = self._ask((waiter.database, (b"FIRSTKEY", *keys)))
        return waiter.sources[position] if isinstance(position, int) else None

    def is_empty(self, waiter: Waiter) -> bool:
        """Whether no source of a waiter has an element."""
        return not any(map(self.supply, waiter.sources))

    def only_waits(self, waiter: Waiter) -> bool:
        """Whether `examine` would find no reason to execute a pop before it has an element."""
        return not waiter.demand.conditions and None not in map(self.supply, waiter.sources)

    def examine(self, waiter: Waiter, known: dict[Source, int | None]) -> None:
        """Records what is available to a waiter, once the state has reached its read index.

        `known` caches the results of `supply` for this state across waiters, and is updated.
        """
        if waiter.demand.open_arguments:
            self._fix_arguments(waiter)
        for source in waiter.sources:
            if source not in known:
                known[source] = self.supply(source)
        supplies = [known[source] for source in waiter.sources]
        waiter.was_empty = not any(supplies)
        waiter.is_due |= (
            None in supplies  # running the command gives the exact error
            or (not waiter.was_empty and not waiter.demand.count)
            or any(self.supply((waiter.database, each)) for each in waiter.demand.conditions)
        )

    def _fix_arguments(self, waiter: Waiter) -> None:
        arguments, waits_for = waiter.arguments.copy(), waiter.command.waits_for
        for position, probe in waiter.demand.open_arguments:
            value = self._ask((waiter.database, probe))
            assert isinstance(value, bytes)
            arguments[position] = value
        demand = None if waits_for is None else waits_for(arguments)
        assert demand is not None
        waiter.set_call(arguments, demand)
        if waiter.wants_ticket:  # the client needs these values for its later slices
            waiter.end_with(arguments)

    def _ask(self, source: Source) -> Reply:
        database, probe = source
        return self._replica.query(Query(INTERNAL.commands[probe[0]], [*probe], database))
