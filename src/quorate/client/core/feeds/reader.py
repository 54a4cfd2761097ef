"""Reads the changes under a prefix from a feed, in order, and verifies that none is missing.

The counters in a feed's entry ids are consecutive, so a gap reveals a missing change. The reader's
only state is its position, so any node can serve the next read. Iterators, listings, mirrors and
consumers all build on this reader.
"""

from quorate.client.core.clerk.operations import Plan
from quorate.client.core.errors import (
    CommandError,
    NoPermissionError,
    NoSuchFeedError,
    PositionTooOldError,
)
from quorate.client.core.feeds import commands
from quorate.client.core.feeds.changes import Change, FeedInfo, Position, position_before
from quorate.client.core.feeds.commands import FeedEntry, FeedRange
from quorate.client.core.pipelines.waiting import MAX_SLICE_US

PAGE_ENTRIES = 1000
"""How many entries one read asks for."""
MAX_WAIT_S = MAX_SLICE_US / 1e6
"""Deleting a feed does not wake its readers. After waiting this long, a reader checks that the
feed still exists.
"""

_START_AGAIN = "Read the present state with `listing`, and continue from its position"


class FeedReader:
    """Follows the keys in database 0 that start with `prefix`. Create it with `open_reader`.

    Attributes:
        feed: the feed as it was when the reader was opened.
        position: all changes up to this position have been returned. It also advances past changes
            to other keys.
        is_current: whether the last read reached the end of the feed.
    """

    def __init__(self, feed: FeedInfo, prefix: bytes, after: Position, page_entries: int) -> None:
        self.feed = feed
        self.position = after
        self.is_current = False
        self._prefix = prefix
        self._page_entries = self._count = page_entries
        # Changes that are held back, because their log entry may continue on the next page.
        self._held: list[FeedEntry] = []
        self._begins_anywhere = False

    def rewind(self) -> None:
        """Makes the next read start at the oldest change that the feed contains at that time.

        A fixed position would not work, because a full feed drops its oldest change on each write.
        """
        self.position, self._held, self._begins_anywhere = self.feed.oldest, [], True

    def read(self, wait_s: float) -> Plan[list[Change]]:
        """Returns the next changes, if any. A transaction's changes are returned together.

        Raises:
            PositionTooOldError: the next change is not in the feed.
            NoSuchFeedError: the feed was deleted.
        """
        after = self._fetched
        page, is_full = yield from self._fetch(after, 0 if self._held else min(wait_s, MAX_WAIT_S))
        if page:
            if self._begins_anywhere and page[0].change.position.epoch == after.epoch:
                self.position = after = position_before(page[0].change.position)
            self._check_sequence(after, page)
        else:
            yield from self.present_position()
        entries = self._held + page
        end = len(entries)
        while is_full and end and entries[end - 1].change.index == page[-1].change.index:
            end -= 1
        self._held, self.is_current, self._begins_anywhere = entries[end:], not is_full, False
        if end:
            self.position = entries[end - 1].change.position
        return [entry.change for entry in entries[:end] if self._is_wanted(entry)]

    def present_position(self) -> Plan[Position]:
        """Returns the position of the feed's newest change; raises like `read`."""
        try:
            found: FeedRange = yield commands.read_range(self.feed.stream)
        except NoSuchFeedError:
            raise NoSuchFeedError(f"the feed of {_shown(self.feed.prefix)} was deleted") from None
        _check_resumable(self._fetched, found)
        return found.last

    @property
    def _fetched(self) -> Position:
        return self._held[-1].change.position if self._held else self.position

    def _fetch(self, after: Position, wait_s: float) -> Plan[tuple[list[FeedEntry], bool]]:
        """Returns a page, and whether it is full. Pages shrink until they fit into a reply."""
        while True:
            count = self._count
            try:
                page = yield commands.read_entries(self.feed.stream, after, count, wait_s)
            except CommandError as error:
                if count == 1 or not commands.is_reply_too_long(error):
                    raise
                self._count = count // 2
            else:
                self._count = min(self._page_entries, count + count // 8 + 1)
                return page, len(page) == count

    def _check_sequence(self, after: Position, page: list[FeedEntry]) -> None:
        for entry in page:
            found = entry.change.position
            if position_before(found) != after:
                raise _missing(after, position_before(found))
            after = found

    def _is_wanted(self, entry: FeedEntry) -> bool:
        key = entry.change.key
        if key is None:
            return entry.database == 0 or entry.change.event == "flushall"
        return entry.database == 0 and key.startswith(self._prefix)


def open_reader(
    prefix: bytes, after: Position | None, page_entries: int = PAGE_ENTRIES
) -> Plan[FeedReader]:
    """Returns a reader for the changes after `after`, or from now on if `after` is None.

    The reader uses the feed that the position came from. Without a position, it uses the narrowest
    feed that covers the prefix and that the user may read.

    Raises:
        NoSuchFeedError: no feed covers the prefix.
        NoPermissionError: the user may not read any of the covering feeds.
        PositionTooOldError: no covering feed can be resumed from the position.
    """
    feeds: list[FeedInfo] = yield commands.list_feeds()
    covering = [feed for feed in feeds if prefix.startswith(feed.prefix)]
    if not covering:
        raise NoSuchFeedError(
            f"no feed covers the prefix {_shown(prefix)}: create one with "
            f"`clerk.create_feed({_shown(prefix)})`, as an administrator"
        )
    covering.sort(key=lambda feed: len(feed.prefix), reverse=True)
    if after is not None:
        covering = [feed for feed in covering if feed.last.epoch == after.epoch] or covering
    refusals = []
    for feed in covering:
        try:
            found: FeedRange = yield commands.read_range(feed.stream)
        except NoPermissionError as error:
            refusals.append(error)
            continue
        if after is not None:
            _check_resumable(after, found)
        return FeedReader(feed, prefix, after or found.last, page_entries)
    stream = covering[0].stream.decode(errors="backslashreplace")
    raise NoPermissionError(f"{refusals[0]}; a reader of this feed needs `+@read %R~{stream}`")


def _check_resumable(position: Position, found: FeedRange) -> None:
    if position.epoch != found.last.epoch or position < found.oldest:
        raise _missing(position, found.oldest)
    if position > found.last:
        raise PositionTooOldError(
            f"position {position} is beyond the end of its feed, {found.last}. {_START_AGAIN}"
        )


def _missing(position: Position, oldest: Position) -> PositionTooOldError:
    if position.epoch != oldest.epoch:
        return PositionTooOldError(
            f"position {position} is from another feed, or from before this feed was created again "
            f"or the cluster was restored. {_START_AGAIN}"
        )
    return PositionTooOldError(
        f"the feed has dropped {oldest.counter - position.counter} of the changes after "
        f"position {position}. {_START_AGAIN}; a greater `max_length` gives readers more time"
    )


def _shown(prefix: bytes) -> str:
    return repr(prefix.decode() if prefix.isascii() else prefix)
