"""The state behind `Clerk.mirror`: a local copy of the string keys under a prefix, and its age.

Fetching an update from the change feed is separate from applying it, so that a driver has to hold
its lock only while applying. Times are in microseconds.
"""

from typing import NamedTuple

from quorate.client.core.clerk.operations import Plan
from quorate.client.core.errors import NoSuchFeedError, PositionTooOldError
from quorate.client.core.feeds.changes import Change, Position
from quorate.client.core.feeds.listing import list_values
from quorate.client.core.feeds.reader import MAX_WAIT_S, PAGE_ENTRIES
from quorate.client.core.feeds.values import Strings, ValueReader


class MirrorUpdate(NamedTuple):
    """The result of `MirrorState.fetch`.

    Attributes:
        began_at: when the fetch started.
        listed: all values if they were reloaded; otherwise None.
        changes: the changes to apply if the values were not reloaded.
        reader: the reader, positioned after this update.
    """

    began_at: int
    listed: Strings | None
    changes: list[Change]
    reader: ValueReader


class MirrorState:
    """A mirror's data, which is empty until the first update. Apply every fetched update.

    Attributes:
        values: the strings as of `position`.
        position: the copy's position in the feed.
        stream: the key of that feed's stream.
        confirmed_at: the copy contains all writes that completed before this time.
    """

    def __init__(self, prefix: bytes, page_entries: int = PAGE_ENTRIES) -> None:
        self.values = Strings()
        self.position = self._changed_at = Position(0, 0)
        self.stream = b""
        self.confirmed_at = 0
        self._prefix = prefix
        self._page_entries = page_entries
        self._reader: ValueReader | None = None
        self._feed_end: tuple[int, Position] | None = None  # a time, and the end of the feed then

    def fetch(self, now: int, wait_s: float) -> Plan[MirrorUpdate]:
        """Waits for changes. Loads all values on the first call, and after missing changes."""
        if now - self.confirmed_at > 2e6 * MAX_WAIT_S:
            wait_s = 0  # waiting would delay the update of `confirmed_at`
        if self._reader is not None:
            try:
                return MirrorUpdate(now, None, (yield from self._reader.read(wait_s)), self._reader)
            except PositionTooOldError, NoSuchFeedError:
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
            self.values.apply(update.changes)
            self._changed_at = update.changes[-1].position
        if self._feed_end is None and source.is_current:
            self._feed_end = update.began_at, source.position
        if self._feed_end is not None and self.position >= self._feed_end[1]:
            self.confirmed_at, self._feed_end = self._feed_end[0], None

    def forget_reader(self) -> None:
        """Makes the next fetch reload all values, in case the last update was not applied."""
        self._reader = None

    def has_reached(self, position: Position) -> bool:
        return position.epoch == self.position.epoch and position <= self.position

    def has_changed(self, since: Position) -> bool:
        """Whether the values may differ from those at an earlier position."""
        return since.epoch != self.position.epoch or since < self._changed_at
