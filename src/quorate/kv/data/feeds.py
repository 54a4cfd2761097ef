"""Change feeds: streams to which the state machine appends every change under a key prefix.

A feed's stream is an ordinary key in database 0, modified in the same way as by `XADD`. Rollback,
snapshots, computed memory, `WATCH`, caches and blocked readers therefore need no special handling
for feeds. An entry id consists of an *epoch*, which is a fencing token (`tokens`), and a counter
without gaps.

One binary search finds a key's feeds, however many feeds exist. Let Q be the greatest feed prefix
that is not greater than the key. Any feed prefix P of the key satisfies P <= Q <= key, so Q also
starts with P. It is therefore enough to store, for each Q, the few feeds whose prefixes Q starts
with. This list is Q's *chain*.

The log cannot serve as a feed, because it contains commands rather than their effects. Only the
state machine appends to a feed. Keys under `quorate:` are neither evicted nor reported, so a feed
never records its own changes. Every other change has an event, except for changes that consumers
make to their group (`tests/kv/events/test_feed_mirror.py`). An expired key is reported when it is
freed, which may be several entries after it became invisible.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

from quorate.kv.data.database import Database
from quorate.kv.data.deadlines import Clock
from quorate.kv.data.events.stream import EventStream
from quorate.kv.data.feed_definition import (
    CONSUMER_PREFIX,
    INTERNAL_PREFIX,
    MAX_FEED_VALUE_BYTES,
    Feed,
)
from quorate.kv.data.packing import Encoded, Kept, Ledger
from quorate.kv.data.tokens import Tokens
from quorate.kv.data.types.collection import Collection, total_length
from quorate.kv.data.types.packed import Packed
from quorate.kv.data.types.streams.stream import Stream, Trimming
from quorate.kv.data.values import String, copy_string
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.stream_ids import format_id, make_id, next_id, previous_id, split_id
from quorate.slices import pause_point

ALL_DATABASES: Final = -1
"""The field `db` of an entry that concerns every database."""
APPEND_STEPS: Final = 80
"""The work charged for adding an entry to a stream and trimming the oldest one."""
_SEARCH_STEPS: Final = 4
_EPOCH_BYTES: Final = 21
"""The longest epoch in a position, with the dash after it."""
_UNREPORTED: Final = frozenset([b"new", b"xgroup-createconsumer"])
"""Events that feeds omit: another event always follows `new`, and consumers change no data."""


class FeedStreams:
    """Appends changes to the feeds. Its methods may pause, and never fail.

    Args:
        databases: the keyspace's own list, in which the position of a database is its number.
    """

    def __init__(
        self,
        databases: list[Database],
        clock: Clock,
        tokens: Tokens,
        events: EventStream,
        ledger: Ledger,
    ) -> None:
        self.table = NO_FEEDS
        """Only `Keyspace.set_feeds` changes it."""
        self.max_size = 0
        """No stream grows while all keys take more bytes than this; 0 for no limit."""
        self.assured_bytes = 0
        """Each stream may grow to an equal share of this size, even above `max_size`."""
        self.grown_bytes = 0
        """The number of bytes by which the streams have grown during the current write."""
        self._databases = databases
        self._clock = clock
        self._tokens = tokens
        self._events = events
        self._ledger = ledger
        self._trimming = Trimming()

    def stream_of(self, feed: Feed) -> Stream:
        stream = self._databases[0].kept(feed.stream)
        assert isinstance(stream, Stream)
        return stream

    def positions(self, feed: Feed) -> tuple[bytes, bytes]:
        """Returns the last id, and the oldest id after which no entry of its epoch is missing."""
        stream = self.stream_of(feed)
        start = make_id(split_id(stream.last_id)[0], 0)
        return stream.last_id, max(start, previous_id(stream.first_id)) if stream.length else start

    def create(self, feed: Feed, date_ms: int) -> None:
        """Creates the empty stream of a new feed, in a new epoch."""
        stream = Stream()
        stream.last_id = make_id(self._tokens.take(date_ms), 0)
        self._databases[0].update(feed.stream, stream)

    def begin_epochs(self, date_ms: int) -> None:
        """Starts a new epoch in each feed, because readers may have seen changes that were lost.

        The old entries are kept for the consumer groups, which were restored together with the
        data.
        """
        for feed in self.table.by_stream.values():
            fields = self._fields(ALL_DATABASES, b"", b"epoch", None)
            fields += (b"previous", format_id(self.stream_of(feed).last_id))
            self._append(feed, fields, make_id(self._tokens.take(date_ms), 1))

    def record(self, event: bytes, key: bytes, database: object) -> int:
        """Appends the change of a key in a `Database` to its feeds. Returns the steps it took."""
        feeds = self.table.covering(key)
        if not feeds or event in _UNREPORTED:
            return _SEARCH_STEPS
        assert isinstance(database, Database)
        fields = self._fields(self._databases.index(database), key, event, database.kept(key))
        for feed in feeds:
            self._append(feed, fields)
        return len(feeds) * (APPEND_STEPS + 2 * total_length(fields) // COPIED_PER_STEP)

    def record_in_all(self, event: bytes, number: int) -> None:
        """Appends a change of a whole database, or of `ALL_DATABASES`, to every feed."""
        for feed in self.table.by_stream.values():
            self._append(feed, self._fields(number, b"", event, None))

    def advance_consumers(self) -> None:
        """Moves each consumer to the end of its feed, before a flush or swap is recorded.

        The consumer's results are in database 0 too. It must not add to them for earlier changes.
        """
        ends = [format_id(self.stream_of(feed).last_id) for feed in self.table.by_stream.values()]
        by_epoch, database = {end.partition(b"-")[0]: end for end in ends}, self._databases[0]
        for key in [key for key in database.lasting if key.startswith(CONSUMER_PREFIX)]:
            position = database.get(key)
            head = copy_string(position, 0, _EPOCH_BYTES) if isinstance(position, String) else b""
            if end := by_epoch.get(head.partition(b"-")[0]):
                database.set(key, end)
            pause_point()

    def move_from(self, old: Database) -> None:
        """Moves the streams to database 0, if a flush or swap has replaced it."""
        if old is not self._databases[0]:
            for name in self.table.by_stream:
                old.move(name, self._databases[0])
                pause_point()

    def _fields(self, number: int, key: bytes, event: bytes, value: Kept | None) -> list[bytes]:
        index = b"%d" % self._clock.index
        fields = [b"db", b"%d" % number, b"key", key, b"event", event, b"index", index, b"type"]
        if value is None:
            fields.append(b"none")
        elif isinstance(value, Packed):
            fields.append(value.layout.type_name.encode())
        elif isinstance(value, Encoded):
            fields.append(value.kind.type_name.encode())
        elif isinstance(value, Collection):
            fields.append(value.type_name.encode())
        elif len(value) <= MAX_FEED_VALUE_BYTES:
            fields += (b"string", b"value", bytes(value))
        else:
            fields += (b"string", b"size", b"%d" % len(value))
        return fields

    def _append(self, feed: Feed, fields: list[bytes], entry_id: bytes = b"") -> None:
        """Adds an entry, by default with the next id, and trims the stream."""
        database, stream, events = self._databases[0], self.stream_of(feed), self._events
        writer, events.writer = events.writer, 0  # the writing client is unaware of this change
        database.prepare_change(feed.stream, stream)
        old_size = stream.size
        stream.add(entry_id or next_id(stream.last_id), fields)
        if stream.length > feed.max_length:
            self._trim(stream, feed.max_length)
        if 0 < self.max_size < self._ledger.size:
            # A full cluster accepts `EXPIRE` and `RENAME`, which could fill a node's memory here.
            most = max(old_size, self.assured_bytes // len(self.table.by_stream))
            while stream.size > most and stream.length > 1:
                self._trim(stream, stream.length - 1)
        database.update(feed.stream, stream)
        self.grown_bytes += stream.size - old_size
        events.writer = writer
        pause_point()

    def _trim(self, stream: Stream, length: int) -> None:
        self._trimming.max_length = length
        stream.trim(self._trimming)


class FeedTable:
    """An immutable set of feeds. Snapshots and rollback can use it without copying."""

    def __init__(self, feeds: Iterable[Feed]) -> None:
        self.by_stream = {feed.stream: feed for feed in sorted(feeds, key=_stream_of)}
        self.most_per_key = 0
        """The greatest number of feeds that cover one key."""
        self._prefixes: list[bytes] = []
        self._chains: list[list[Feed]] = [[]]  # the first is for keys before all prefixes
        for feed in sorted(self.by_stream.values(), key=_prefix_of):
            chain = [*_covering(self._chains[-1], feed.prefix), feed]
            self._prefixes.append(feed.prefix)
            self._chains.append(chain)
            self.most_per_key = max(self.most_per_key, len(chain))

    def covering(self, key: bytes) -> list[Feed]:
        """Returns the feeds that report the changes of a key."""
        if key.startswith(INTERNAL_PREFIX):
            return []
        return _covering(self._chains[bisect_right(self._prefixes, key)], key)

    def concerns(self, key: bytes) -> bool:
        """Whether a key is covered by a feed, or is itself a feed's stream."""
        return key in self.by_stream or bool(self.covering(key))

    def without(self, stream: bytes) -> list[Feed]:
        """Returns all feeds but the one with this stream."""
        return [feed for feed in self.by_stream.values() if feed.stream != stream]


def _covering(chain: list[Feed], key: bytes) -> list[Feed]:
    return [feed for feed in chain if key.startswith(feed.prefix)]


def _stream_of(feed: Feed) -> bytes:
    return feed.stream


def _prefix_of(feed: Feed) -> bytes:
    return feed.prefix


NO_FEEDS: Final = FeedTable(())
