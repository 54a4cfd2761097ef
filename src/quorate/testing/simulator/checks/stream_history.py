"""The calls on one stream with one group, and the check that no entry is missed or handled twice.

A trim excuses the absence of the entries that it names, from the time at which it was sent.
"""

from collections import Counter
from typing import NamedTuple

from quorate.testing.simulator.checks.numbered_write import NEVER, NumberedWrite, find_overtaken
from quorate.testing.simulator.errors import HistoryError

EntryId = tuple[int, int]
Entries = dict[EntryId, int]
"""The numbers of entries by their ids, in the order of a reply."""


class _StreamRead(NamedTuple):
    """A reply that has all entries between two ids, and none that were trimmed before."""

    after: EntryId
    entries: Entries
    begun: int
    ended: int
    kept_from: EntryId


class StreamHistory:
    """All calls on the stream.

    Attributes:
        additions: by number.
        ids: the id of each entry that a reply has shown, by number.
        kept_from: no trim has named an entry from this id on.
        exact_consumers: the consumers that have got a reply to each of their reads.
    """

    def __init__(self) -> None:
        self.additions: dict[int, NumberedWrite] = {}
        self.ids: dict[int, EntryId] = {}
        self.kept_from: EntryId = (0, 0)
        self.exact_consumers: set[str] = set()
        self._ranges: list[_StreamRead] = []
        self._consumers: dict[EntryId, str] = {}
        self._acknowledged: set[EntryId] = set()

    def note_entries(self, entries: Entries, now: int) -> None:
        """Notes the entries of any reply."""
        if [*entries] != sorted(entries):
            raise HistoryError(f"the ids of a reply do not grow: {[*entries]}")
        for entry_id, number in entries.items():
            if self.ids.setdefault(number, entry_id) != entry_id:
                raise HistoryError(f"entry {number} has the ids {self.ids[number]} and {entry_id}")
            self.additions[number].ended = min(self.additions[number].ended, now)

    def note_range(self, after: EntryId, entries: Entries, begun: int, now: int) -> None:
        """Notes the next entries behind an id. Without entries, the reply says there are none."""
        self.note_entries(entries, now)
        if entries and min(entries) <= after:
            raise HistoryError(f"a read behind {after} has returned {min(entries)}")
        self._ranges.append(_StreamRead(after, entries, begun, now, self.kept_from))

    def note_delivery(self, consumer: str, entries: Entries, now: int) -> None:
        """Notes the reply to a consumer that has asked for new entries."""
        self.note_entries(entries, now)
        for entry_id in entries:
            if entry_id in self._consumers:
                first = self._consumers[entry_id]
                raise HistoryError(f"entry {entry_id} was new to {first}, and then to {consumer}")
            self._consumers[entry_id] = consumer

    def note_acknowledgement(self, entry_id: EntryId) -> None:
        """Notes that `XACK` has answered 1."""
        if entry_id in self._acknowledged:
            raise HistoryError(f"entry {entry_id} was acknowledged twice")
        self._acknowledged.add(entry_id)

    def check(
        self, entries: Entries, *, unread: Entries, pending: dict[EntryId, str], done: set[EntryId]
    ) -> None:
        """Compares all replies with the final state, or raises `HistoryError`.

        Args:
            entries: the whole stream.
            unread: the entries that the group has not reached.
            pending: the consumers of the pending entries.
            done: the ids that transactions have stored together with their `XACK`.
        """
        self.note_range((0, 0), entries, NEVER, NEVER)
        self._ranges.append(
            _StreamRead(max(entries, default=(0, 0)), {}, NEVER, NEVER, self.kept_from)
        )
        self._check_additions()
        for each in self._ranges:
            self._check_range(each)
        for entry_id in entries:
            places = [entry_id in unread, entry_id in pending, entry_id in done]
            if sum(places) != 1 or (entry_id in unread and entry_id in self._consumers):
                raise HistoryError(f"entry {entry_id} is unread, pending, done: {places}")
        for entry_id, consumer in pending.items():
            if consumer in self.exact_consumers and self._consumers.get(entry_id) != consumer:
                raise HistoryError(f"entry {entry_id} is pending for {consumer}, and never arrived")
        if undone := self._acknowledged - done:
            raise HistoryError(f"a part of a transaction took effect: XACK of {sorted(undone)}")

    def _check_additions(self) -> None:
        for entry_id, times in Counter(self.ids.values()).items():
            if times > 1:
                raise HistoryError(f"{times} entries have the id {entry_id}")
        additions = [
            self.additions[number] for number in sorted(self.ids, key=self.ids.__getitem__)
        ]
        if refused := [each.number for each in additions if each.is_refused]:
            raise HistoryError(f"entries {refused} were refused, and are in the stream")
        if pair := find_overtaken(additions):
            raise HistoryError(f"entry {pair[1].number} has a lower id than {pair[0].number}")

    def _check_range(self, read: _StreamRead) -> None:
        last = max(read.entries, default=None)
        for number, entry_id in self.ids.items():
            is_due = self.additions[number].ended <= read.begun if last is None else entry_id < last
            is_wanted = read.after < entry_id and read.kept_from <= entry_id
            if is_due and is_wanted and entry_id not in read.entries:
                raise HistoryError(f"the read that ended at {read.ended} us has missed {entry_id}")
