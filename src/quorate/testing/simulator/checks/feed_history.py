"""What the readers of a change feed have seen, and the checks of it.

The true changes come from a second feed that is never trimmed. That feed is checked first, against
the writers' replies and the data. A position is the number of changes up to it.
"""

from collections import Counter
from typing import NamedTuple

import msgspec

from quorate.testing.simulator.checks.numbered_write import NEVER, NumberedWrite, find_overtaken
from quorate.testing.simulator.errors import HistoryError

Values = dict[bytes, int]
"""For each key, the number of the write that has set it."""


class RecordedChange(NamedTuple):
    """A change as a reader gets it; `value` is None if the key is gone or its string is long."""

    position: int
    key: bytes | None
    event: str
    value: bytes | None


class TrueChange(NamedTuple):
    """An entry of the feed that is never trimmed.

    Attributes:
        change: what readers must get.
        key: the key that has changed.
        write: the number of the write whose value the key has afterwards; None if it is gone.
        log_index: the entry of the log that has caused it.
    """

    change: RecordedChange
    key: bytes
    write: int | None
    log_index: int


class RecordedReader(msgspec.Struct):
    """The changes that a reader has received between two positions.

    Attributes:
        too_old_at: how many log entries were committed when it was told that it is too far behind.
    """

    name: str
    prefix: bytes
    after: int
    position: int
    changes: list[RecordedChange] = []
    too_old_at: int | None = None


class RecordedListing(NamedTuple):
    """The values below a prefix at a position, according to a listing, a mirror or a read.

    Attributes:
        unix_ms: the Unix time of the latest applied entry when the client had the values.
    """

    name: str
    prefix: bytes
    position: int
    values: Values
    unix_ms: int


class FeedHistory:
    """The writes below the prefix of a feed, and all that was read from the feed.

    Attributes:
        max_length: how many changes the readers' feed keeps.
        writes: by number; each sets one key.
        deadlines_ms: by number, the earliest Unix time at which a write's key can expire.
    """

    def __init__(self, max_length: int) -> None:
        self.max_length = max_length
        self.writes: dict[int, NumberedWrite] = {}
        self.deadlines_ms: dict[int, int] = {}
        self.readers: list[RecordedReader] = []
        self.listings: list[RecordedListing] = []

    def check(self, changes: list[TrueChange], final: Values) -> None:
        """Raises `HistoryError` unless everything agrees with the true changes.

        Args:
            changes: all entries of the feed that is never trimmed.
            final: the data at the end.
        """
        self._check_complete(changes, final)
        records: list[RecordedReader | RecordedListing] = [*self.readers, *self.listings]
        for record in records:
            if record.position > len(changes):
                raise HistoryError(f"{record} is beyond the end of the feed, {len(changes)}")
        for reader in self.readers:
            self._check_reader(reader, changes)
        for listing in self.listings:
            self._check_listing(listing, changes)

    def _check_complete(self, changes: list[TrueChange], final: Values) -> None:
        for expected, each in enumerate(changes, 1):
            if each.change.position != expected:
                raise HistoryError(f"the feed has a gap: {each} is its entry number {expected}")
        numbers = [each.write for each in changes if each.write and each.change.event == "set"]
        times = Counter(numbers)
        for write in self.writes.values():
            if write.ended < NEVER and not times[write.number]:
                raise HistoryError(f"the feed has a gap: it lacks {write}")
            if times[write.number] > int(not write.is_refused):
                raise HistoryError(f"{write} is {times[write.number]} times in the feed")
        if (overtaken := find_overtaken(self.writes[number] for number in numbers)) is not None:
            raise HistoryError(f"the feed has {overtaken[0]} after {overtaken[1]}")
        if (replayed := _replay(changes)) != final:
            raise HistoryError(f"the feed has a gap: it leads to {replayed}, not to {final}")

    def _check_reader(self, reader: RecordedReader, changes: list[TrueChange]) -> None:
        passed = _below(reader.prefix, changes[reader.after : reader.position])
        if reader.changes != (expected := [each.change for each in passed]):
            raise HistoryError(
                f"{reader.name} has a gap or a wrong change: {reader.changes}, not {expected}"
            )
        if reader.too_old_at is not None:
            last = sum(each.log_index <= reader.too_old_at for each in changes)
            if reader.position >= last - self.max_length:
                raise HistoryError(
                    f"{reader.name} was told that position {reader.position} is too old, but the "
                    f"feed keeps {self.max_length} changes, and there were only {last}"
                )

    def _check_listing(self, listing: RecordedListing, changes: list[TrueChange]) -> None:
        """A key may be missing from its deadline on, if its next event is `expired`.

        That event comes only when the key is freed.
        """
        name, prefix, position, values, unix_ms = listing
        true = _replay(_below(prefix, changes[:position]))
        for key in true.keys() - values.keys():
            events = (each.change.event for each in changes[position:] if each.key == key)
            is_due = self.deadlines_ms.get(true[key], NEVER) <= unix_ms
            if is_due and next(events, None) == "expired":
                del true[key]
        if values != true:
            raise HistoryError(f"{name} has {values} at position {position}, not {true}")


def _below(prefix: bytes, changes: list[TrueChange]) -> list[TrueChange]:
    return [each for each in changes if each.key.startswith(prefix)]


def _replay(changes: list[TrueChange]) -> Values:
    last = {each.key: each.write for each in changes}
    return {key: write for key, write in last.items() if write is not None}
