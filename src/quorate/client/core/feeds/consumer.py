"""Decides which change a named feed consumer handles next, so that each takes effect once.

This is the logic behind `Clerk.consume`. The consumer's position is stored in a key. The
transaction for a change first reads that key. It runs the handler and advances the position only if
the key still has the value that this process saw last. If two processes use the same consumer name,
only one of them commits each change, and the other learns the new position.

A flush deletes the handler's results, and moves the position to just before the flush. That leaves
the same data as if the consumer had handled the earlier changes before the flush.

Before level 11, a flush deletes the position, and the consumer searches the feed for the flush.
Once the feed has dropped that event, a flushed consumer cannot be told from a new one. A consumer
with neither a position nor a `start` therefore starts only if the feed still has all its changes.
"""

from collections import deque

from quorate.client.core.clerk import operations
from quorate.client.core.clerk.arguments import encode
from quorate.client.core.clerk.operations import Plan
from quorate.client.core.errors import PositionTooOldError
from quorate.client.core.feeds.changes import Change, Position, position_before
from quorate.client.core.feeds.commands import FeedEntry, read_entries
from quorate.client.core.feeds.reader import PAGE_ENTRIES, FeedReader, open_reader

MAX_UNSAVED_ENTRIES = 1000
"""The position is saved after skipping this many unrelated changes, or a quarter of the feed.

Otherwise, if the consumer's keys rarely change, a busy feed would have dropped the saved position
by the consumer's next restart.
"""


class Consumer:
    """One process's view of a consumer.

    For each change from `next_change`, a driver runs a transaction that reads `key`. If the value
    equals `stored`, the transaction runs the handler and sets `key` to the change's position. The
    driver then calls `note_transaction`.

    Attributes:
        key: the key that stores the position as text.
        stored: the last known value of that key.
    """

    def __init__(
        self,
        prefix: bytes,
        name: bytes | str,
        start: Position | None,
        page_entries: int = PAGE_ENTRIES,
    ) -> None:
        encoded = encode("name", name)
        if not encoded or b":" in encoded:
            raise ValueError(f"a consumer's name must not be empty or contain ':'; got {name!r}")
        self.key = b"quorate:consumer:%b:%b" % (encoded, prefix)
        self.stored: bytes | None = None
        self._prefix = prefix
        self._start = start
        self._page_entries = page_entries
        self._reader: FeedReader | None = None
        self._changes: deque[Change] = deque()
        self._saved: Position | None = None  # `stored` as a position

    @property
    def is_current(self) -> bool:
        """Whether the last read has reached the end of the feed."""
        return self._reader is not None and self._reader.is_current

    def next_change(self, wait_s: float) -> Plan[Change | None]:
        """Returns the first change after the stored position; None if one read has found none.

        Raises:
            PositionTooOldError: the feed does not have that change.
        """
        if not self._changes:
            try:
                yield from self._read(wait_s)
            except PositionTooOldError as error:
                self._reader = None
                if (yield operations.get_or_none(self.key)) == self.stored:
                    raise PositionTooOldError(
                        f"{error}. The consumer's position is the key {self.key!r}: set it to the "
                        "position at which to continue"
                    ) from None
                # Another process with this name is further ahead.
        return self._changes[0] if self._changes else None

    def note_transaction(self, found: bytes | None) -> bool:
        """Records the value of `key` that a completed transaction has read.

        Returns whether that transaction handled the change.
        """
        if found != self.stored:
            self._follow(found)
            return False
        self._note_saved(self._changes.popleft().position)
        return True

    def _note_saved(self, position: Position) -> None:
        self.stored, self._saved = str(position).encode(), position

    def _follow(self, found: bytes | None) -> None:
        """Continues from a value of `key` that this process has not written."""
        if found is not None and self._reader is not None and self._saved is not None:
            position = self._parse(found)
            if self._saved <= position <= self._reader.position:
                self.stored, self._saved = found, position
                while self._changes and self._changes[0].position <= position:
                    self._changes.popleft()
                return
        self._reader = None
        self._changes.clear()

    def _read(self, wait_s: float) -> Plan[None]:
        if self._reader is None:
            self._reader = yield from self._open()
        reader = self._reader
        self._changes += yield from reader.read(wait_s if self._saved else 0)
        done = position_before(self._changes[0].position) if self._changes else reader.position
        limit = min(MAX_UNSAVED_ENTRIES, reader.feed.max_length // 4)
        # Save the first position immediately. The consumer detects a flush by the disappearance of
        # its key, so the key must exist.
        if not self._saved or (not self._changes and done.counter - self._saved.counter > limit):
            if (yield operations.compare_and_set(self.key, self.stored, str(done))):
                self._note_saved(done)
            else:
                self._follow((yield operations.get_or_none(self.key)))

    def _open(self) -> Plan[FeedReader]:
        self.stored = stored = yield operations.get_or_none(self.key)
        if stored is not None:
            self._saved = self._parse(stored)
            return (yield from open_reader(self._prefix, self._saved, self._page_entries))
        self._start, self._saved = self._saved or self._start, None
        flush = yield from self._last_flush()
        after = position_before(flush) if flush else self._start or (yield from self._beginning())
        return (yield from open_reader(self._prefix, after, self._page_entries))

    def _last_flush(self) -> Plan[Position | None]:
        """Returns the position of the last flush or swap after the start, if there is one."""
        reader = yield from open_reader(self._prefix, self._start, self._page_entries)
        if self._start is None:
            reader.rewind()
        flush = None
        while not reader.is_current:
            for change in (yield from reader.read(0)):
                if change.key is None:
                    flush = change.position
        return flush

    def _beginning(self) -> Plan[Position]:
        """Returns the feed's initial position; raises if any change since then is missing."""
        feed = (yield from open_reader(self._prefix, None)).feed
        first: list[FeedEntry] = yield read_entries(feed.stream, feed.oldest, 1, 0)
        if feed.oldest.counter or (first and first[0].change.event == "epoch"):
            raise PositionTooOldError(
                "the consumer has no position, because it is new or was flushed, and its feed has "
                "dropped changes or was restored. Give it a `start`, such as a listing's position"
            )
        return feed.oldest

    def _parse(self, stored: bytes) -> Position:
        try:
            return Position.parse(stored)
        except ValueError as error:
            raise ValueError(f"the key {self.key!r} does not hold a position: {error}") from None
