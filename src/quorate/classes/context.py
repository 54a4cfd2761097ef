"""Deterministic time, random numbers and timers for the commands of a replicated class.

All three are derived from the log, so they are identical on all nodes and in every replay. The
`random` module guarantees a stable sequence only for `random()`, so this module implements its own
algorithms. They must never change, because existing logs are replayed with them.
"""

import contextlib
import hashlib
import heapq
import math
from collections import defaultdict
from collections.abc import Callable, Iterator, MutableSequence, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Concatenate
from uuid import UUID

from quorate.classes.decimals import run_as_on_node
from quorate.classes.definition import Arguments, ClassDefinition
from quorate.classes.errors import VersionNotInForceError

MAX_DELAY_S = 1000 * 365 * 24 * 3600
"""The maximum timer delay. It keeps the due time within the range of a node's clocks."""
CHECKED_RUNS = 64
"""Unit tests check the state for this many initial calls of a method, then at each power of two."""

_EPOCH = datetime.fromtimestamp(0, UTC)


class Circumstances:
    """The running method's inputs. The machine sets them, and `CommandContext` exposes them."""

    def __init__(self, definition: ClassDefinition) -> None:
        self.definition = definition
        self.is_replica = False
        """Whether a node owns the object, as opposed to a unit test."""
        self.running_query: str | None = None
        self.depth = 0
        """The nesting depth of the running commands and queries."""
        self.version = definition.version
        """The version in force."""
        self.index = 0
        self.date_ms = 0
        """The entry's or query's Unix time, in stored form (see `quorate.replica.records`)."""
        self.shift_ms = 0
        """The Unix time shown to users minus the stored time."""
        self.random: ClusterRandom | None = None
        """The entry's random number generator, created on first use."""
        self.timers = TimerTable()
        self.runs: defaultdict[str, int] = defaultdict(int)
        """How often this process has run each method, to space out checks of the state."""

    def enter(self, *, index: int, date_ms: int) -> None:
        """Sets the time and the random numbers of an entry."""
        self.index, self.date_ms, self.random = index, date_ms, None

    def count_test_run(self, name: str) -> bool:
        """Counts a method's run in a unit test, and returns whether to check the state."""
        runs = self.runs[name] = self.runs[name] + 1
        return runs <= CHECKED_RUNS or runs.bit_count() == 1

    @contextlib.contextmanager
    def without_caller(self) -> Iterator[None]:
        """Runs a timer or `upgrade`. The methods that it calls are part of one command."""
        self.depth += 1
        try:
            yield
        finally:
            self.depth -= 1

    def require_command(self, action: str) -> None:
        if self.running_query is not None:
            raise RuntimeError(
                f"the query {self.running_query} cannot {action}: mark it with @command"
            )

    def require_version(self, name: str, since: int) -> None:
        if since > self.version:
            raise VersionNotInForceError(
                f"this call of {name} needs version {since}, and version {self.version} is in force"
            )


class CommandContext:
    """The cluster's time, random numbers and timers: `self.context` of a `Replicated` object.

    They are identical on all nodes and whenever the log is replayed. Without a node, as in a unit
    test, the time starts at 0 and passes only when you call `advance`.
    """

    def __init__(self, instance: object, circumstances: Circumstances) -> None:
        self._instance = instance
        self._circumstances = circumstances

    @property
    def now(self) -> float:
        """Replaces `time.time()`. It goes back only if an operator corrects the cluster's clock."""
        return (self._circumstances.date_ms + self._circumstances.shift_ms) / 1000

    @property
    def date(self) -> datetime:
        """Replaces `datetime.now(UTC)`."""
        shown_ms = self._circumstances.date_ms + self._circumstances.shift_ms
        return _EPOCH + timedelta(milliseconds=shown_ms)

    @property
    def monotonic(self) -> float:
        """Replaces `time.monotonic()`. Timers use this clock, which continues across restarts."""
        return self._circumstances.date_ms / 1000

    @property
    def random(self) -> ClusterRandom:
        """Replaces the `random` module and `uuid.uuid4()`. Only commands may use it."""
        circumstances = self._circumstances
        circumstances.require_command("draw random numbers")
        if circumstances.random is None:
            circumstances.random = ClusterRandom(circumstances.index, circumstances.date_ms)
        return circumstances.random

    @property
    def version(self) -> int:
        """The class version in force. It may be lower than the version this release declares."""
        return self._circumstances.version

    def schedule[**Parameters](
        self,
        delay_s: float,
        method: Callable[Concatenate[Any, Parameters], object],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> int:
        """Schedules a command to run once after a delay, and returns the timer's id.

        The timer is part of the state, so it survives restarts. The arguments are copied
        immediately.

        Args:
            delay_s: the delay in seconds, at least 1 ms. Timers fire in order of their due times.
            method: a command of this class, such as `Bank.add_interest`.
            args: the command's positional arguments.
            kwargs: the command's keyword arguments.
        """
        circumstances = self._circumstances
        circumstances.require_command("schedule a timer")
        if not delay_s <= MAX_DELAY_S:
            raise ValueError(f"a timer has a delay of at most {MAX_DELAY_S} s, not {delay_s}")
        declared = circumstances.definition.method_of(method)
        if not declared.is_command:
            raise TypeError(f"a timer runs a command, and {declared.title} is a query")
        arguments = declared.encode(args, kwargs, version=circumstances.version)
        circumstances.require_version(declared.name, arguments.since)
        # The 1 ms minimum keeps a timer that reschedules itself from blocking time and other
        # commands.
        due_ms = circumstances.date_ms + max(math.ceil(max(delay_s, 0) * 1000), 1)
        return circumstances.timers.add(
            (due_ms, declared.name, arguments.keywords, arguments.values)
        )

    def cancel(self, timer: int) -> bool:
        """Cancels a timer; returns False if it has already fired or been cancelled."""
        self._circumstances.require_command("cancel a timer")
        return self._circumstances.timers.remove(timer) is not None

    def advance(self, seconds: float) -> None:
        """In a unit test, advances the time and runs the timers that become due.

        If a timer raises an exception, it propagates from this call.
        """
        circumstances = self._circumstances
        if circumstances.is_replica or circumstances.depth:
            raise RuntimeError("only a unit test can advance the time")
        if not seconds >= 0:
            raise ValueError(f"the time cannot advance by {seconds} s")
        end_ms, timers = circumstances.date_ms + round(seconds * 1000), circumstances.timers
        while timer := timers.take_due(end_ms):
            due_ms, name, keywords, values = timer
            circumstances.enter(index=circumstances.index + 1, date_ms=due_ms)
            args, kwargs = circumstances.definition.decode(Arguments(1, keywords, values))
            with circumstances.without_caller():
                run_as_on_node(partial(getattr(self._instance, name), *args, **kwargs))
            if circumstances.count_test_run(name):
                circumstances.definition.check_state(self._instance)
        circumstances.enter(index=circumstances.index + 1, date_ms=end_ms)


# ---------------------------------------------------------------------- random numbers


class ClusterRandom:
    """A deterministic generator with the `random.Random` methods that commands need most.

    The numbers are derived from the log entry's index and timestamp, so they are predictable.
    Generate secrets in the caller, and pass them as arguments.
    """

    def __init__(self, index: int, date_ms: int) -> None:
        self._seed = b"%d %d " % (index, date_ms)
        self._draws = 0

    def randbytes(self, n: int) -> bytes:
        """Returns `n` random bytes."""
        self._draws += 1
        return hashlib.shake_128(self._seed + b"%d" % self._draws).digest(n)

    def random(self) -> float:
        """Returns a number from 0 up to, but not including, 1."""
        return (int.from_bytes(self.randbytes(7)) >> 3) / 2**53

    def uniform(self, a: float, b: float) -> float:
        """Returns a number between `a` and `b`."""
        return a + (b - a) * self.random()

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        """Returns an item of `range(start, stop, step)`."""
        numbers = range(0, start, step) if stop is None else range(start, stop, step)
        if not numbers:
            raise ValueError(f"{numbers} is empty")
        count = (numbers[-1] - numbers[0]) // step + 1  # `len` fails for 2**63 items or more
        # With 128 bits more than needed, the bias of the remainder cannot be observed.
        return numbers[int.from_bytes(self.randbytes(count.bit_length() // 8 + 17)) % count]

    def randint(self, a: int, b: int) -> int:
        """Returns a whole number from `a` to `b`, both included."""
        return self.randrange(a, b + 1)

    def choice[ItemT](self, items: Sequence[ItemT]) -> ItemT:
        """Returns one of the items."""
        if not _ordered(items):
            raise IndexError("cannot choose from an empty sequence")
        return items[self.randrange(len(items))]

    def shuffle(self, items: MutableSequence[Any]) -> None:
        """Puts the items into a random order."""
        for last in range(len(_ordered(items)) - 1, 0, -1):
            other = self.randrange(last + 1)
            items[last], items[other] = items[other], items[last]

    def sample[ItemT](self, items: Sequence[ItemT], k: int) -> list[ItemT]:
        """Returns `k` items from different positions, in a random order."""
        count = len(_ordered(items))
        if not 0 <= k <= count:
            raise ValueError(f"cannot take {k} of {count} items")
        moved: dict[int, int] = {}  # a shuffle of the positions that stores only those that moved
        chosen = []
        for first in range(k):
            other = self.randrange(first, count)
            chosen.append(items[moved.get(other, other)])
            moved[other] = moved.get(first, first)
        return chosen

    def uuid(self) -> UUID:
        """Returns a UUID of version 4."""
        return UUID(bytes=self.randbytes(16), version=4)


def _ordered[ItemT](items: Sequence[ItemT] | object) -> Sequence[Any]:
    if not isinstance(items, Sequence):
        raise TypeError(f"a {type(items).__name__} is not a sequence: pass sorted(items)")
    return items


# ---------------------------------------------------------------------- timers

StoredTimer = tuple[int, str, tuple[str, ...], bytes]
"""A timer's due time in stored form, its command name, and its argument keywords and values."""


class TimerTable:
    """The pending timers, indexed by id. They fire in order of due time, then id.

    Args:
        last_id: the last id that was assigned. Ids are never reused.
        pending: the timers that have neither fired nor been cancelled.
    """

    def __init__(self, last_id: int = 0, pending: dict[int, StoredTimer] | None = None) -> None:
        self.last_id = last_id
        self.pending = pending or {}
        # A heap. It may contain cancelled timers, but never at the top.
        self._order: list[tuple[int, int]] = []
        self._rebuild_order()

    @property
    def next_due_ms(self) -> int | None:
        return self._order[0][0] if self._order else None

    def add(self, timer: StoredTimer) -> int:
        self.last_id += 1
        self.pending[self.last_id] = timer
        heapq.heappush(self._order, (timer[0], self.last_id))
        return self.last_id

    def remove(self, timer_id: int) -> StoredTimer | None:
        timer = self.pending.pop(timer_id, None)
        if len(self._order) > 2 * len(self.pending):
            self._rebuild_order()
        while self._order and self._order[0][1] not in self.pending:
            heapq.heappop(self._order)
        return timer

    def take_due(self, date_ms: int) -> StoredTimer | None:
        """Removes and returns the first timer, if it is due."""
        if not self._order or self._order[0][0] > date_ms:
            return None
        return self.remove(self._order[0][1])

    def _rebuild_order(self) -> None:
        self._order = [(timer[0], timer_id) for timer_id, timer in self.pending.items()]
        heapq.heapify(self._order)
