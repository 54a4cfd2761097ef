"""Checks whether a history of multi-key transactions is strictly serializable.

A history is strictly serializable if some order of its transactions explains every read and
respects real time. Trying all orders would take too long. But if no value is written twice, and
each transaction reads the values that it replaces, then the reads reveal the order of each key's
versions. This yields a precedence graph:

* The writer of a version precedes its readers.
* The writer and the readers of a version precede the transaction that replaces it.
* A transaction precedes all transactions that start after it has finished.
* If two transactions incremented a counter, the one with the smaller result comes first.

The history is strictly serializable if the graph has no cycle (Adya, 1999).
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

import msgspec


class Executed(msgspec.Struct, frozen=True, kw_only=True):
    """A transaction that was executed, or may have been."""

    client: str
    begun: int
    """When the transaction was sent, on a clock that all clients share."""
    ended: int | None
    """When the reply arrived. None means no reply, so the transaction may not have run."""
    read: Mapping[str, str | None] = {}
    """The values that the transaction read, by key. None means that the key had no value."""
    written: Mapping[str, str] = {}
    """The values that the transaction wrote. No other transaction writes the same value."""
    counted: Mapping[str, int] = {}
    """The new value of each counter that the transaction incremented by 1."""
    counting: Sequence[str] = ()
    """The counters that the transaction incremented, if it ran, without receiving the result."""

    def __str__(self) -> str:
        parts = [f"{key} was {value}" for key, value in self.read.items()]
        parts += [f"{key} = {value}" for key, value in self.written.items()]
        parts += [f"{key} counts {value}" for key, value in self.counted.items()]
        return f"{self.client} from {self.begun} to {self.ended} ({', '.join(parts)})"


class NotSerializableError(Exception):
    """No order of the transactions explains the history. The message says why."""

    def __init__(self, text: str, *transactions: Executed) -> None:
        super().__init__("; ".join([text, *map(str, transactions)]))
        self.transactions = transactions
        """The transactions that contradict each other."""


def check_transactions(history: Iterable[Executed]) -> int:
    """Checks a history; returns how many transactions were certainly executed.

    Raises:
        NotSerializableError: it is not strictly serializable.
    """
    history = list(history)
    seen = {(key, value) for each in history for key, value in each.read.items()}
    executed = [
        each
        for each in history
        if each.ended is not None or not seen.isdisjoint(each.written.items())
    ]
    rules = _Rules(executed)
    rules.add_versions()
    rules.add_counters(Counter(key for each in history for key in each.counting))
    rules.add_times()
    cycle = rules.find_cycle()
    if cycle:
        raise NotSerializableError("each of these came before the next", *cycle)
    return len(executed)


class _Rules:
    """The precedence graph. Numbers beyond the last transaction stand for points in time."""

    def __init__(self, executed: Sequence[Executed]) -> None:
        self._executed = executed
        self._before: dict[int, set[int]] = defaultdict(set)

    def _add(self, first: int, second: int) -> None:
        if first != second:
            self._before[first].add(second)

    def add_versions(self) -> None:
        """Adds the edges that follow from the values that were read and written."""
        writers: dict[tuple[str, str | None], int] = {}
        replaced_by: dict[tuple[str, str | None], int] = {}
        for number, each in enumerate(self._executed):
            for key, value in each.written.items():
                if (key, value) in writers:
                    raise ValueError(f"{key} was set to {value} twice")
                writers[key, value] = number
                if key not in each.read:
                    continue
                replaced = each.read[key]
                other = replaced_by.setdefault((key, replaced), number)
                if other != number:
                    text = f"both have replaced {key} = {replaced}"
                    raise NotSerializableError(text, self._executed[other], each)
        for number, each in enumerate(self._executed):
            for version in each.read.items():
                if writers.get(version) == number:
                    raise NotSerializableError("it has read what it set only later", each)
                if version in writers:
                    self._add(writers[version], number)
                elif version[1] is not None:
                    raise NotSerializableError(
                        f"no transaction wrote {version[0]} = {version[1]}", each
                    )
                if version in replaced_by:
                    self._add(number, replaced_by[version])

    def add_counters(self, unknown: Counter[str]) -> None:
        """Adds the edges that follow from the results of increments.

        Args:
            unknown: the number of additional increments that each counter may have received.
        """
        sums: dict[str, dict[int, int]] = defaultdict(dict)
        for number, each in enumerate(self._executed):
            for key, total in each.counted.items():
                other = sums[key].setdefault(total, number)
                if other != number:
                    text = f"both have increased {key} to {total}"
                    raise NotSerializableError(text, self._executed[other], each)
        for key, totals in sums.items():
            if max(totals) > len(totals) + unknown[key]:
                text = f"{key} was increased {len(totals)} times, and counts {max(totals)}"
                raise NotSerializableError(text, self._executed[totals[max(totals)]])
            for (_, first), (_, second) in pairwise(sorted(totals.items())):
                self._add(first, second)

    def add_times(self) -> None:
        """Adds the real-time order. A chain of time vertices keeps the number of edges small."""
        instant = len(self._executed)
        times = [(each.begun, 0, number) for number, each in enumerate(self._executed)]
        times += [
            # A request takes time, so at equal times a transaction's end sorts before the starts of
            # other transactions, but never before its own start.
            (each.ended, -1 if each.begun < each.ended else 1, number)
            for number, each in enumerate(self._executed)
            if each.ended is not None
        ]
        for _, is_end, number in sorted(times):
            if is_end:
                self._add(instant, instant + 1)
                instant += 1
                self._add(number, instant)
            else:
                self._add(instant, number)

    def find_cycle(self) -> list[Executed]:
        """Returns the transactions of a cycle, in order; empty if there is no cycle."""
        waits = dict.fromkeys(range(len(self._executed)), 0)
        for later in self._before.values():
            for number in later:
                waits[number] = waits.get(number, 0) + 1
        free = [number for number in {*waits, *self._before} if not waits.get(number)]
        while free:
            number = free.pop()
            waits.pop(number, None)
            for later_one in self._before.get(number, ()):
                waits[later_one] -= 1
                if not waits[later_one]:
                    free.append(later_one)
        return self._walk_cycle(set(waits)) if waits else []

    def _walk_cycle(self, rest: set[int]) -> list[Executed]:
        """Returns a cycle among vertices that all have a predecessor in `rest`."""
        earlier: dict[int, int] = {}
        for number in rest:
            for later in self._before.get(number, ()):
                earlier[later] = number
        path = [next(iter(rest))]
        while path[-1] not in path[:-1]:
            path.append(earlier[path[-1]])
        cycle = path[path.index(path[-1]) + 1 :]
        return [self._executed[each] for each in reversed(cycle) if each < len(self._executed)]
