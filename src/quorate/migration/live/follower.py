"""Brings the cluster up to a given replication position of the source, during a live import.

`SourceFollower` loads each `SourceFeed`'s snapshot, and passes later changes to the `SourceMirror`.
It also fetches *stale* keys and function libraries from the source again. Those are the ones whose
changes the mirror could not replay.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

from quorate.kv.data.keyspace import DATABASES
from quorate.migration.comparison import note_keys
from quorate.migration.live.feed import SourceFeed
from quorate.migration.live.mirror import SourceMirror
from quorate.migration.loader import RECORDS_PER_REPORT, ImportContext, Loader
from quorate.migration.reports import counted, named, quoted
from quorate.migration.source import Fetched, SourcePosition
from quorate.migration.target import check_fatal
from quorate.transfer.rdb import read_dump
from quorate.transfer.records import KeyRecord, LibraryRecord, Record, UnsupportedRecord
from quorate.transfer.translation import Key

MAX_FETCHED_KEYS = 256
RECORDS_PER_ADVANCE = 5_000
_LIBRARY_NAME = re.compile(rb"#![^\n]*?\sname=(\w+)", re.IGNORECASE)

Positions = list[SourcePosition]
"""One position for each source server."""


class SourceFollower:
    """Loads the source servers' snapshots, and then follows their changes."""

    def __init__(
        self, context: ImportContext, feeds: list[SourceFeed], mirror: SourceMirror
    ) -> None:
        self.feeds = feeds
        self._context = context
        self._target = context.target
        self._console = context.console
        self._mirror = mirror
        self._codes: dict[bytes, bytes] = {}  # the source's library code, by library name
        self._libraries: list[bytes | None] = []  # names of the libraries loaded in the cluster

    @property
    def has_stale(self) -> bool:
        return bool(self._mirror.stale) or self._mirror.are_libraries_stale

    def load(self, keys: int) -> None:
        """Loads the snapshots into the cluster. `keys` is the total for the progress display."""
        mirror, done = self._mirror, 0
        if self._context.replaces:
            note_keys(self._target, mirror.foreign, self._console)
        loader = Loader(
            self._target, self._skip, mirror.deadlines.hold, may_exist=self._context.replaces
        )
        for number, record in enumerate(self._snapshots(), 1):
            if isinstance(record, KeyRecord):
                done += record.is_first
                mirror.foreign.discard((record.database, record.key))
                loader.add(record)
            else:
                loader.flush()
                if isinstance(record, LibraryRecord):
                    self._load_library(record.code)
                else:
                    self._context.load_code(record)
            if number % RECORDS_PER_REPORT == 0:
                for feed in self.feeds:
                    feed.check()
                self._console.show_progress(f"loading: {done:,} of {counted(keys, 'key')}")
            if number % RECORDS_PER_ADVANCE == 0:
                loader.flush()
                mirror.deadlines.advance()
        loader.flush()
        mirror.deadlines.advance()

    def _snapshots(self) -> Iterator[Record]:
        for feed in self.feeds:
            yield from feed.snapshot()
            feed.begin_changes()

    def _skip(self, key: Key, reason: str) -> None:
        if self._mirror.skipped.add(key):
            self._context.omissions.omit(named(key), reason)

    def positions(self) -> Positions:
        """Returns the current position of each source server."""
        return [feed.source.position() for feed in self.feeds]

    def reach(self, positions: Positions) -> None:
        """Applies the changes up to these positions, and none after them."""
        for feed, position in zip(self.feeds, positions, strict=True):
            self._reach(feed, position)

    def _reach(self, feed: SourceFeed, position: SourcePosition) -> None:
        for changes in feed.changes_before(position):
            self._mirror.apply(feed.source, changes, position.time_ms)
            if not self.has_stale:
                feed.acknowledge()

    def reach_without_writes(self, positions: Positions) -> bool:
        """Like `reach`, but applies only expiries. Returns False on reaching a client's write."""
        for feed, position in zip(self.feeds, positions, strict=True):
            for changes in feed.changes_before(position):
                commands = [command for change in changes for command in change.commands]
                if any(self._mirror.is_write(*command, position.time_ms) for command in commands):
                    feed.postpone(changes)
                    return False
                self._mirror.apply(feed.source, changes, position.time_ms)
        return True

    def refresh(self) -> None:
        """Fetches the keys and libraries that are stale now. Others may become stale meanwhile."""
        mirror = self._mirror
        remaining = len(mirror.stale)
        while remaining > 0 and (keys := mirror.stale.oldest(MAX_FETCHED_KEYS)):
            self._console.show_progress(f"fetching {counted(remaining, 'key')} again")
            remaining -= max(1, sum(self._fetch(feed, keys) for feed in self.feeds))
        if mirror.are_libraries_stale:
            self._replace_libraries()
        if not self.has_stale:
            for feed in self.feeds:
                feed.acknowledge()

    def _fetch(self, feed: SourceFeed, keys: list[Key]) -> int:
        """Fetches and replaces some of the `keys` that this server owns. Returns how many."""
        owned, count = list(filter(feed.source.owns, keys)), 0
        for position, fetched in feed.source.fetch(owned) if owned else []:
            # The fetched values are valid at exactly this position. Advance to it first, so that no
            # change is missed or applied twice.
            self._reach(feed, position)
            self._replace(fetched)
            count += len(fetched)
        return count

    def _replace(self, fetched: list[Fetched]) -> None:
        mirror, refused = self._mirror, set[Key]()

        def skip(key: Key, reason: str) -> None:
            refused.add(key)
            self._skip(key, reason)

        for each in fetched:
            mirror.stale.discard(each.key)
        fetched = sorted(
            e for e in fetched if e.type_name != b"none" or e.key not in mirror.foreign
        )
        for database, group in groupby(fetched, key=lambda each: each.key[0]):
            if database < DATABASES:
                deletions = [[b"DEL", each.key[1]] for each in group]
                for reply in self._target.write(database, deletions):
                    check_fatal(reply)
        loader = Loader(self._target, skip, mirror.deadlines.hold, may_exist=False)
        for each in fetched:
            mirror.foreign.discard(each.key)
            mirror.deadlines.forget(each.key)
            if each.is_hidden:
                mirror.hidden.add(each.key)
            else:
                mirror.hidden.discard(each.key)
            for record in _records_of(each):
                assert isinstance(record, KeyRecord)
                loader.add(record)
        loader.flush()
        for key in {each.key for each in fetched} - refused:
            mirror.skipped.discard(key)
        mirror.deadlines.advance()

    def _replace_libraries(self) -> None:
        """Reloads all libraries. No key depends on them, so the position does not matter."""
        self._mirror.are_libraries_stale = False
        codes = [code for feed in self.feeds for code in feed.source.libraries()]
        for name in filter(None, self._libraries):
            check_fatal(self._target.write(0, [[b"FUNCTION", b"DELETE", name]])[0])
        self._codes, self._libraries = {}, []
        for code in codes:
            self._load_library(code)

    def _load_library(self, code: bytes) -> None:
        """Loads a library, unless an earlier shard supplied a library with the same name."""
        name = found[1] if (found := _LIBRARY_NAME.match(code)) else code
        if name not in self._codes:
            self._codes[name] = code
            record = LibraryRecord(code)
            loaded = self._context.load_code(record)
            self._libraries.append(loaded)
        elif self._codes[name] != code:
            self._console.warn(
                f"the shards have different code for the library {quoted(name)}: the cluster gets "
                "the code from the shard with the lowest slot"
            )


def _records_of(fetched: Fetched) -> Iterable[Record]:
    database, name = fetched.key
    if fetched.payload is not None:
        return read_dump(
            fetched.payload, database=database, key=name, deadline_ms=fetched.deadline_ms
        )
    if fetched.type_name == b"none":
        return []
    type_name = fetched.type_name.decode(errors="replace")
    return [UnsupportedRecord(database=database, key=name, type_name=type_name)]
