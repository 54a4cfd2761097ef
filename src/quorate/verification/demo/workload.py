"""Runs the clients of `quorate demo`, and checks that their acknowledged appends were stored.

Each key has one writer, which appends `KEY.1;`, `KEY.2;` and so on. The final value therefore shows
which appends were executed, how often, and in which order.
"""

import asyncio
import itertools
from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError

CLERKS = 6
KEYS_PER_CLERK = 8
"""At 20,000 appends a second, 48 keys reach the limit of 1 MiB for a value after three minutes."""
APPEND_TIMEOUT_S = 15.0
"""Longer than any pause that the demo causes, so that the Clerks retry until the servers reply."""


class KeyAppends(msgspec.Struct):
    """The sequence numbers of one key's appends, grouped by outcome."""

    key: bytes
    sent: int = 0
    """How many appends were started; they are numbered from 1."""
    acknowledged: list[int] = []
    unknown: list[int] = []
    """Appends that were executed either once or not at all."""
    refused: list[int] = []
    """Appends that were reported as not executed."""

    def element(self, number: int) -> bytes:
        """Returns the argument of the append with this number."""
        return b"%b.%d;" % (self.key, number)


class Workload:
    """Runs several Clerks. Each has its own keys, and keeps one append in flight per key."""

    def __init__(self, servers: Sequence[str]) -> None:
        self._servers = servers
        self._records = {
            clerk: [KeyAppends(b"c%d.k%d" % (clerk, key)) for key in range(1, KEYS_PER_CLERK + 1)]
            for clerk in range(1, CLERKS + 1)
        }
        self.acknowledged = 0
        self.longest_pause_s = 0.0
        """The longest time without an acknowledgement since `watch_pause`."""
        self._last_acknowledged_at = 0.0
        self._is_stopping = False
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def records(self) -> list[KeyAppends]:
        """The record of each key's appends."""
        return [record for records in self._records.values() for record in records]

    def start(self) -> None:
        self._tasks = [
            asyncio.create_task(self._run_clerk(records)) for records in self._records.values()
        ]

    async def stop(self) -> None:
        """Stops sending appends, and waits for those in flight."""
        self._is_stopping = True
        await asyncio.gather(*self._tasks)

    def cancel(self) -> None:
        """Cancels all appends; their outcomes are not recorded."""
        for task in self._tasks:
            task.cancel()

    def watch_pause(self) -> None:
        """Starts to measure `longest_pause_s`."""
        self._last_acknowledged_at = asyncio.get_running_loop().time()
        self.longest_pause_s = 0.0

    async def _run_clerk(self, records: list[KeyAppends]) -> None:
        async with AsyncClerk(self._servers) as clerk:
            await asyncio.gather(*(self._append_repeatedly(clerk, record) for record in records))

    async def _append_repeatedly(self, clerk: AsyncClerk, record: KeyAppends) -> None:
        while not self._is_stopping:
            record.sent += 1
            number = record.sent
            try:
                await clerk.append(record.key, record.element(number), timeout=APPEND_TIMEOUT_S)
            except NotExecutedError:
                record.refused.append(number)
            except OutcomeUnknownError:
                record.unknown.append(number)
            else:
                record.acknowledged.append(number)
                self._count_acknowledged()

    def _count_acknowledged(self) -> None:
        now = asyncio.get_running_loop().time()
        self.longest_pause_s = max(self.longest_pause_s, now - self._last_acknowledged_at)
        self._last_acknowledged_at = now
        self.acknowledged += 1


# --------------------------------------------------------------------- verification


class WrongAppends(msgspec.Struct, frozen=True, kw_only=True):
    """Counts of wrong appends."""

    lost: int = 0
    """Appends that were acknowledged but are missing from the value."""
    doubled: int = 0
    """Extra copies of appends that occur more than once."""
    misplaced: int = 0
    """Appends that are stored after an append with a higher number."""
    unexpected: int = 0
    """Appends that are stored although they were reported as not executed, or never sent."""

    @property
    def is_clean(self) -> bool:
        return not (self.lost or self.doubled or self.misplaced or self.unexpected)


def verify(record: KeyAppends, value: bytes) -> WrongAppends:
    """Compares the replies to the appends with the value of the key."""
    elements = value.split(b";")
    rest = elements.pop()  # empty, since every element ends with the separator
    numbers = [_number_of(record, element) for element in elements]
    valid = [number for number in numbers if number is not None]
    counts = Counter(valid)
    return WrongAppends(
        lost=sum(1 for number in record.acknowledged if number not in counts),
        doubled=sum(count - 1 for count in counts.values()),
        misplaced=sum(1 for one, next_ in itertools.pairwise(valid) if next_ < one),
        unexpected=len(numbers) - len(valid) + (1 if rest else 0),
    )


def total(tallies: Iterable[WrongAppends]) -> WrongAppends:
    rows = [msgspec.structs.astuple(tally) for tally in tallies]
    lost, doubled, misplaced, unexpected = map(sum, zip(*rows, strict=True))
    return WrongAppends(lost=lost, doubled=doubled, misplaced=misplaced, unexpected=unexpected)


def _number_of(record: KeyAppends, element: bytes) -> int | None:
    """Returns the number of an append; None if it must not be in the value."""
    key, _, digits = element.rpartition(b".")
    if key != record.key or not digits.isdigit():
        return None
    number = int(digits)
    is_possible = 1 <= number <= record.sent and number not in record.refused
    return number if is_possible else None
