"""Tests a change feed with writers under its key prefix, and readers, mirrors and consumers.

The expected ("true") changes come from a second feed that is never trimmed. That feed is checked
first, against the writers' replies and the data. Here, a feed position is represented by the number
of changes up to that point.

A reader must get exactly the committed changes, or be correctly told that its position is too old.
Listings and mirrors must match the data at their position, and a consumer's results must take
effect once.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import msgspec

from quorate.client.core.clerk import operations
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import array
from quorate.client.core.clerk.transactions import Reading, TransactionRun
from quorate.client.core.clerk.transactions import read as read_in_transaction
from quorate.client.core.errors import ClerkError, OutOfMemoryError, PositionTooOldError
from quorate.client.core.feeds.changes import Change, Position
from quorate.client.core.feeds.commands import create_feed, read_range
from quorate.client.core.feeds.consumer import Consumer
from quorate.client.core.feeds.listing import list_values
from quorate.client.core.feeds.mirror import MirrorState
from quorate.client.core.feeds.reader import open_reader
from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.simulator.checks.history import NEVER, NumberedWrite, find_overtaken
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.coordination.base import (
    PAUSE_US,
    CoordinationRun,
    CrashingClient,
    Program,
    SimulatedClerk,
    WatchingClient,
    call,
    commit,
    numbers_in,
    push_number,
)
from quorate.verification.swarm.workloads.expiry import UnixTimeCheck

# ---------------------------------------------------------------------- the check

Values = dict[bytes, int]
"""For each key, the number of the write that has set it."""


class RecordedChange(NamedTuple):
    """A change as a reader gets it; `value` is None if the key is gone or its string is long."""

    position: int
    key: bytes | None
    event: str
    value: bytes | None


class TrueChange(NamedTuple):
    """An entry of the feed that is never trimmed."""

    change: RecordedChange
    """The change as readers must receive it."""
    key: bytes
    write: int | None
    """The number of the write whose value the key then holds; None if the key is gone."""
    log_index: int
    """The index of the log entry that caused the change."""


class RecordedReader(msgspec.Struct):
    """The changes that a reader has received between two positions."""

    name: str
    prefix: bytes
    after: int
    position: int
    changes: list[RecordedChange] = []
    too_old_at: int | None = None
    """The number of committed entries when the reader was told that its position is too old."""


class RecordedListing(NamedTuple):
    """The values below a prefix at a position, according to a listing, a mirror or a read."""

    name: str
    prefix: bytes
    position: int
    values: Values
    unix_ms: int
    """The Unix time of the latest applied entry when the client had the values."""


class FeedHistory:
    """The writes below the prefix of a feed, and all that was read from the feed."""

    def __init__(self, max_length: int) -> None:
        self.max_length = max_length
        """How many changes the readers' feed keeps."""
        self.writes: dict[int, NumberedWrite] = {}
        """The writes by number. Each write sets one key."""
        self.deadlines_ms: dict[int, int] = {}
        """The earliest Unix time at which each write's key can expire, by write number."""
        self.readers: list[RecordedReader] = []
        self.listings: list[RecordedListing] = []

    def check(self, changes: list[TrueChange], final: Values) -> None:
        """Raises `HistoryError` unless everything agrees with the true changes and final data."""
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
        """Checks a listing against the true changes up to its position.

        A key may be missing once its deadline has passed, if its next event is `expired`. That
        event is emitted only when the key is freed.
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


# ---------------------------------------------------------------------- the clients

_PREFIX = b"watched:"
_UNTRIMMED_PREFIX = b"watch"
"""The prefix of the untrimmed feed, which receives the same changes.

Readers use the feed with the narrower prefix, and consumers use this feed.
"""
_UNTRIMMED_STREAM = b"quorate:feed:" + _UNTRIMMED_PREFIX
_NEVER_REACHED = 1_000_000
_MAX_WRITES = 2_000
_READ_PREFIXES = (_PREFIX, _PREFIX + b"a")
_KEYS = [_PREFIX + name for name in (b"a1", b"a2", b"b1", b"b2")]
_RESULTS = b"consumed"
_MAX_LENGTHS = (4, 4, 16, 1_000)
_PAGE_ENTRIES = (1, 3, 1_000)
_WAITS_S = (0.1, 2.0)
_LONG_BYTES = 16 * 1024
"""Feeds store only the size of longer strings, so a long value encodes its write in its size."""
_LONG_VALUES = (0.0, 0.15)
"""The fraction of writes with a long value. Each run picks one of these."""
_REOPENINGS = 0.1
_SHORT_PAUSE_US = PAUSE_US // 100
_FULL_PAUSE_US = 50 * PAUSE_US
_READER_PAUSES_US = (_SHORT_PAUSE_US, _SHORT_PAUSE_US, 4 * PAUSE_US)
"""Long pauses make a reader fall behind. They stop with the faults, so the reader can catch up."""


class Feeds:
    """The two feeds of a run, and the record of their use."""

    def __init__(self, run: CoordinationRun, unix_time: UnixTimeCheck) -> None:
        self.is_created = False
        """Whether both feeds exist. Until then, no client reads or writes."""
        self.history = FeedHistory(run.rng.choice(_MAX_LENGTHS))
        self._run = run
        self._unix_time = unix_time
        self._long_values = run.rng.choice(_LONG_VALUES)

    @property
    def _unix_ms(self) -> int:
        return self._unix_time.now.applied_ms

    @property
    def has_room(self) -> bool:
        """Whether the feeds can take another write, and still lose no entry in a full cluster."""
        options = self._run.options
        has_limits = options.has_backlog or options.collections or options.queues
        return (
            not (has_limits and options.may_fill_memory) or len(self.history.writes) < _MAX_WRITES
        )

    def create(self) -> Program[None]:
        if not self.is_created:
            yield create_feed(_UNTRIMMED_PREFIX, _NEVER_REACHED)
            yield create_feed(_PREFIX, self.history.max_length)
            self.is_created = True

    def await_creation(self) -> Program[None]:
        while not self.is_created:
            yield PAUSE_US

    def write(self) -> Program[ClerkError | None]:
        """Sets one key: alone, with a time to live, or in a transaction that deletes another."""
        rng, write = self._run.rng, self._run.begin_write()
        self.history.writes[write.number] = write
        (key, other), value = rng.sample(_KEYS, 2), b"%d" % write.number
        if rng.random() < self._long_values:
            value = value.ljust(_LONG_BYTES + write.number)
        ttl_s = rng.choice((None, None, 0.05, 0.3))
        is_transaction = rng.choice((False, False, True))
        if is_transaction:
            transaction = TransactionRun()
            transaction.delete(other)
            transaction.put(key, value, None)
            return self._run.record(write, commit(transaction))
        if ttl_s is not None:
            self.history.deadlines_ms[write.number] = self._unix_ms + round(ttl_s * 1000)
        put = call(operations.put(key, value, ttl_s))
        return self._run.record(write, put)

    def sample(self) -> Program[None]:
        """Reads the data and the position in one transaction, which checks the feed itself."""
        words = [b"QUORATE.EXEC", b"0"]
        for command in ((b"MGET", *_KEYS), read_range(_UNTRIMMED_STREAM).arguments):
            words += [b"%d" % len(command), *command]
        found, (last, *_) = yield Operation(tuple(words), False, array)
        values = {key: value for key, value in zip(_KEYS, found, strict=True) if value is not None}
        self.add_listing("the cluster", _PREFIX, Position.parse(last), values)

    def add_listing(
        self, name: str, prefix: bytes, position: Position, values: dict[bytes, bytes]
    ) -> None:
        numbers = {key: int(value) for key, value in values.items()}
        listing = RecordedListing(name, prefix, position.counter, numbers, self._unix_ms)
        self.history.listings.append(listing)

    def check(self, node: Node, *, has_consumer: bool) -> None:
        query = node.state.query
        entries = query(read(b"XRANGE", _UNTRIMMED_STREAM, b"-", b"+"))
        assert isinstance(entries, list), entries
        changes = [_true_change(entry) for entry in entries]
        found = {key: query(read(b"GET", key)) for key in _KEYS}
        final: Values = {key: int(each) for key, each in found.items() if isinstance(each, bytes)}
        self.history.check(changes, final)
        results = numbers_in(query(read(b"LRANGE", _RESULTS, b"0", b"-1")))
        if has_consumer and results != [each.change.position for each in changes]:
            raise HistoryError(f"of {len(changes)} changes, the consumer has handled {results}")
        self._run.counts["changes"] += len(changes)
        self._run.counts["expiries"] += sum(each.change.event == "expired" for each in changes)


def _true_change(entry: object) -> TrueChange:
    """Parses an entry without the client's code, which is under test."""
    match entry:
        case [bytes(entry_id), list(words)]:
            fields = dict(zip(words[::2], words[1::2], strict=True))
        case _:
            raise AssertionError(f"a feed has the entry {entry!r}")
    key, value = fields[b"key"], fields.get(b"value")
    change = RecordedChange(int(entry_id.split(b"-")[1]), key, fields[b"event"].decode(), value)
    write = int(fields[b"size"]) - _LONG_BYTES if b"size" in fields else value and int(value)
    return TrueChange(change, key, write, int(fields[b"index"]))


def last_position(node: Node) -> int:
    length = node.state.query(read(b"XLEN", _UNTRIMMED_STREAM))
    assert isinstance(length, int), length
    return length


def has_expiring_keys(node: Node) -> bool:
    """Whether an event `expired` may still come: for a key with a deadline, or one to be freed."""
    state = node.state
    if state.next_deadline_ms is not None and state.next_deadline_ms <= state.time_ms:
        return True
    return any(state.query(read(b"PTTL", key)) not in (-1, -2) for key in _KEYS)


class FeedWriter(CrashingClient):
    """Creates the feeds, and changes their keys."""

    def __init__(self, name: str, run: CoordinationRun, feeds: Feeds) -> None:
        super().__init__(name, run)
        self._feeds = feeds

    def _programs(self, _clerk: SimulatedClerk) -> list[Program[None]]:
        return [self._write()]

    def _write(self) -> Program[None]:
        while not self._stopped:
            yield from self._run.attempt(self._feeds.create())
            if self._feeds.is_created:
                yield from self._run.attempt(self._feeds.sample())
            if self._feeds.is_created and self._feeds.has_room:
                yield from self._feeds.write()
            yield self._run.rng.choice((PAUSE_US // 10, 2 * PAUSE_US))


class _FeedClient(WatchingClient):
    """Follows the feed, and starts over after each error."""

    def __init__(self, name: str, run: CoordinationRun, feeds: Feeds) -> None:
        super().__init__(name, run)
        self._feeds = feeds
        self._prefix = run.rng.choice(_READ_PREFIXES)
        self._page_entries = run.rng.choice(_PAGE_ENTRIES)
        self._wait_s = run.rng.choice(_WAITS_S)

    def _repeat(self, step: Callable[[], Program[None]]) -> Program[None]:
        yield from self._feeds.await_creation()
        while True:
            try:
                yield from self._run.attempt(step())
            except PositionTooOldError:
                self._run.counts["listings that could not keep up"] += 1
            yield PAUSE_US // 2


class ChangeReader(_FeedClient):
    """Resumes from a position that survives crashes, or starts with a listing if it has none."""

    def __init__(self, name: str, run: CoordinationRun, feeds: Feeds) -> None:
        super().__init__(name, run, feeds)
        self._stored: Position | None = None

    def _programs(self, _clerk: SimulatedClerk) -> list[Program[None]]:
        return [self._repeat(self._resume)]

    def _resume(self) -> Program[None]:
        if self._stored is None:
            values, listed = yield from list_values(self._prefix, self._page_entries)
            self._feeds.add_listing(self.name, self._prefix, listed.position, values)
            self._run.counts["listings"] += 1
            self._stored = listed.position
        after = self._stored.counter
        record = RecordedReader(self.name, self._prefix, after, after)
        self._feeds.history.readers.append(record)
        try:
            yield from self._read(record)
        except PositionTooOldError:
            self._run.counts["positions too old"] += 1
            record.too_old_at, self._stored = self._run.cluster.invariants.committed, None

    def _read(self, record: RecordedReader) -> Program[None]:
        reader = yield from open_reader(self._prefix, self._stored, self._page_entries)
        self._run.counts["readers resumed"] += 1
        while self._run.rng.random() > _REOPENINGS:
            changes = yield from reader.read(self._wait_s)
            self._run.counts["changes read"] += len(changes)
            record.changes += [
                RecordedChange(each.position.counter, each.key, each.event, each.value)
                for each in changes
            ]
            self._stored = reader.position
            self.progress = record.position = reader.position.counter
            yield _SHORT_PAUSE_US if self._stopped else self._run.rng.choice(_READER_PAUSES_US)


class MirrorClient(_FeedClient):
    """Maintains a mirror of the values, and records the mirror after each update."""

    def _programs(self, clerk: SimulatedClerk) -> list[Program[None]]:
        mirror = MirrorState(self._prefix, self._page_entries)
        return [self._repeat(partial(self._update, mirror, clerk))]

    def _update(self, mirror: MirrorState, clerk: SimulatedClerk) -> Program[None]:
        update = yield from mirror.fetch(clerk.process.now, self._wait_s)
        self._run.counts["mirrors updated"] += bool(update.changes)
        self._run.counts["mirrors listed again"] += (
            bool(mirror.stream) and update.listed is not None
        )
        mirror.apply(update)
        self._feeds.add_listing(self.name, self._prefix, mirror.position, mirror.values)
        self.progress = mirror.position.counter


class ConsumingClient(_FeedClient):
    """One process of a consumer. It handles a change by storing the change's position."""

    def _programs(self, _clerk: SimulatedClerk) -> list[Program[None]]:
        return [self._repeat(self._consume)]

    def _consume(self) -> Program[None]:
        try:
            yield from self._handle_changes()
        except OutOfMemoryError:
            # The consumer's results count as data. After the faults, fast retries would keep the
            # log from ever becoming idle.
            yield _FULL_PAUSE_US if self._stopped else PAUSE_US

    def _handle_changes(self) -> Program[None]:
        consumer = Consumer(_UNTRIMMED_PREFIX, "results", None, self._page_entries)
        while True:
            change = yield from consumer.next_change(self._wait_s)
            if change is not None:
                is_handled = consumer.note_transaction((yield from _handle(consumer, change)))
                self._run.counts["changes consumed" if is_handled else "consumers overtaken"] += 1
            if consumer.stored is not None:
                self.progress = Position.parse(consumer.stored).counter


def _handle(consumer: Consumer, change: Change) -> Program[bytes | None]:
    """Runs the transaction of `Clerk.consume`; returns the position that it has found."""
    while True:
        transaction = TransactionRun()
        reading: Reading = yield read_in_transaction(consumer.key)
        transaction.add_reading(consumer.key, reading)
        if reading.value == consumer.stored:
            push_number(transaction, _RESULTS, change.position.counter)
            transaction.put(consumer.key, str(change.position), None)
        if (yield from commit(transaction)):
            return reading.value
