"""A copy of the strings below a prefix, and how old it may be.

Fetching an update and applying it are separate, so that a driver needs its lock only for the
second. Times are in microseconds.
"""

from typing import NamedTuple

from quorate.client.core.clerk.operations import Plan
from quorate.client.core.errors import NoSuchFeedError, PositionTooOldError
from quorate.client.core.feeds.changes import Change, Position
from quorate.client.core.feeds.listing import list_values
from quorate.client.core.feeds.reader import MAX_WAIT_S, PAGE_ENTRIES
from quorate.client.core.feeds.values import ValueReader, apply_changes


class MirrorUpdate(NamedTuple):
    """What `MirrorState.fetch` has found.

    Attributes:
        began_at: when the fetch began.
        listed: all values, if they were listed again.
        changes: otherwise the changes.
        reader: the reader after these.
    """

    began_at: int
    listed: dict[bytes, bytes] | None
    changes: list[Change]
    reader: ValueReader


class MirrorState:
    """The copy is empty until the first update. Each fetched update has to be applied.

    Attributes:
        values: the strings as they were at `position`.
        position: where the copy is in the feed.
        stream: the key of that feed's stream.
        confirmed_at: the copy has all writes that were completed before this time.
    """

    def __init__(self, prefix: bytes, page_entries: int = PAGE_ENTRIES) -> None:
        self.values: dict[bytes, bytes] = {}
        self.position = self._changed_at = Position(0, 0)
        self.stream = b""
        self.confirmed_at = 0
        self._prefix = prefix
        self._page_entries = page_entries
        self._reader: ValueReader | None = None
        self._feed_end: tuple[int, Position] | None = None  # a time, and the end of the feed then

    def fetch(self, now: int, wait_s: float) -> Plan[MirrorUpdate]:
        """Waits for changes. Lists all values at first, and when changes were missed."""
        if now - self.confirmed_at > 2e6 * MAX_WAIT_S:
            wait_s = 0  # a wait would put off the confirmation
        if self._reader is not None:
            try:
                return MirrorUpdate(now, None, (yield from self._reader.read(wait_s)), self._reader)
            except (PositionTooOldError, NoSuchFeedError):
                self._reader = None
        values, reader = yield from list_values(self._prefix, self._page_entries)
        return MirrorUpdate(now, values, [], reader)

    def apply(self, update: MirrorUpdate) -> None:
        self._reader, source = update.reader, update.reader.reader
        self.position, self.stream = update.reader.position, source.feed.stream
        if update.listed is not None:
            self.values, self._changed_at = update.listed, self.position
            self._feed_end = update.began_at, self.position
        elif update.changes:
            apply_changes(self.values, update.changes)
            self._changed_at = update.changes[-1].position
        if self._feed_end is None and source.is_current:
            self._feed_end = update.began_at, source.position
        if self._feed_end is not None and self.position >= self._feed_end[1]:
            self.confirmed_at, self._feed_end = self._feed_end[0], None

    def forget_reader(self) -> None:
        """Makes the next fetch list all values, after one that may not have been applied."""
        self._reader = None

    def has_reached(self, position: Position) -> bool:
        return position.epoch == self.position.epoch and position <= self.position

    def has_changed(self, since: Position) -> bool:
        """Whether the values may differ from those at an earlier position."""
        return since.epoch != self.position.epoch or since < self._changed_at
