"""The idle waiters of one node: a queue for each source, the longest wait first."""

from bisect import bisect_left, insort
from collections import OrderedDict

from quorate.kv.data.events.records import AllKeysChanged, KeyChanged
from quorate.kv.data.events.stream import KeyInterest
from quorate.node.connections.waiter import Source, Waiter


def _rank(waiter: Waiter) -> tuple[int, int]:
    return waiter.rank


def _is_ahead(waiter: Waiter, other: Waiter) -> bool:
    """Compares the ranks. Compiled code would build two tuples for `<`."""
    since, arrival = waiter.rank
    other_since, other_arrival = other.rank
    return since < other_since or (since == other_since and arrival < other_arrival)


class WaitQueues:
    """A waiter leaves its queues for an attempt, and returns to its old place if that is empty.

    Args:
        interest: gets the keys that have a queue.

    Attributes:
        changed: the sources whose queues may be served, oldest first.
    """

    def __init__(self, interest: KeyInterest) -> None:
        self.changed: OrderedDict[Source, None] = OrderedDict()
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

    def add(self, waiter: Waiter) -> None:
        waiter.is_queued = True
        for source in waiter.sources:
            queue = self._queues.get(source) or self._open(source)
            if queue and _is_ahead(waiter, queue[-1]):
                insort(queue, waiter, key=_rank)
            else:
                queue.append(waiter)
            self.changed[source] = None

    def remove(self, waiter: Waiter) -> None:
        """Removes a waiter, if it is in its queues."""
        if not waiter.is_queued:
            return
        waiter.is_queued = False
        for source in waiter.sources:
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
