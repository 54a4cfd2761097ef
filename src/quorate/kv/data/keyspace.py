"""The keyspace: all databases, with their shared settings, memory limits, rollback and freeing.

Limits are checked against *computed memory* (`packing`), an estimate that is equal on all nodes. A
script or transaction runs inside a *recording* (`journal`), so that it can be rolled back if it
reaches a limit.
"""

from collections import deque
from typing import Final

from quorate.kv.data.database import Database
from quorate.kv.data.deadlines import NEVER, Clock
from quorate.kv.data.events.named_subscribers import NamedSubscribers
from quorate.kv.data.events.notifier import Notifier
from quorate.kv.data.events.records import SettingsChanged
from quorate.kv.data.events.stream import EventStream
from quorate.kv.data.events.subscribers import Publisher, SubscriberCounts
from quorate.kv.data.feeds import ALL_DATABASES, NO_FEEDS, FeedStreams, FeedTable
from quorate.kv.data.hashed_dict import END
from quorate.kv.data.journal import Journal
from quorate.kv.data.packing import Ledger
from quorate.kv.data.reserve import Reserve, recording_limit, reserve_bytes
from quorate.kv.data.script_store import ScriptStore
from quorate.kv.data.settings import DEFAULT_SETTINGS, ClusterSettings
from quorate.kv.data.tokens import Tokens
from quorate.kv.data.use_counters import UseCounters
from quorate.kv.data.values import LastChanges
from quorate.kv.errors import NoRoomError, RefusedError, TooManyChangesError, TooManyMessagesError
from quorate.kv.work import STEPS_PER_MS
from quorate.protocol.levels import Since
from quorate.slices import pause_point

DATABASES: Final = 16
DEFAULT_MAX_VALUE_BYTES = 1024 * 1024
LARGEST_VALUE_BYTES: Final = 64 * 1024 * 1024
"""The maximum value length since level 2. A node can be configured with a lower limit."""

FREED_PER_MS = 20
"""How many expired keys are freed for each millisecond between the times of two entries.

Among millions of keys, freeing one takes over 10 µs. At a higher rate, a mass expiry would take
more CPU time than passes, and nodes would fall behind. Fixed by level 2.
"""
MAX_FREED = 200
"""The most keys that one entry frees in this way, however much time has passed."""
_PACKING_PERIOD_MS: Final = 25
_PACKING_BATCH_STEPS: Final = 15_000
"""After an upgrade to level 9, the first entry of each period does this much work on packing.

The share is small, so that even an interpreted node keeps up.
"""
FREED_PER_BATCH = 500
"""How many keys of a dropped database, or members of a value, are freed at a time."""
MAX_EXCESS_BYTES: Final = 4 * 1024 * 1024
"""Live data plus values waiting to be freed may exceed the data's earlier size by this much."""
_DATABASE_BYTES: Final = 8 * 1024
"""The computed memory of a dropped database, excluding its keys. Fixed by level 7."""

_LEAST_MARGIN_BYTES: Final = 1024 * 1024
_LEAST_REPLY_BYTES: Final = 17 * 1024 * 1024
"""The lowest reply limit. It fits the longest element allowed by default, plus its key."""
_LEAST_REPLY_OF_SMALL_NODES_BYTES: Final = 5 * 1024 * 1024
"""Replaces `_LEAST_REPLY_BYTES` when `maxmemory` was derived from the nodes' memory.

Such a `maxmemory` is low only on nodes that do not accept elements that long. A follower holds at
least five copies of a reply.
"""


class Keyspace:
    """The databases and their shared state. `events` and `counts` are not replicated."""

    def __init__(self, max_value_bytes: int = DEFAULT_MAX_VALUE_BYTES) -> None:
        self.max_value_bytes = max_value_bytes
        """The maximum value length. Replicated, because it decides whether a command succeeds."""
        self.settings = DEFAULT_SETTINGS
        """Changed only by `configure`, as are the copies below, which speed up compiled code."""
        self.max_memory = DEFAULT_SETTINGS.max_memory
        self.max_work_ms = DEFAULT_SETTINGS.max_work_ms
        self.ceiling_ms = DEFAULT_SETTINGS.ceiling_ms
        self.max_reply_bytes = _max_reply_bytes(DEFAULT_SETTINGS)
        """Since level 7, the size limit for replies in a log entry, including inside scripts."""
        self.evicts = self._counts_reads = False
        self.counts = KeyCounts()
        self.use_counters = UseCounters(DEFAULT_SETTINGS.eviction_policy, DATABASES)
        self.tolerated_bytes = 0
        """The size that the data may reach during a write that can evict or free keys; else 0.

        While this is non-zero, the keyspace does not count as full.
        """
        self.refused_bytes = 0
        """The size that the data would have had when `require_room` last raised."""
        self.admitted_size = 0
        """Replaces `greatest_size` during a write governed by an `Admission`; otherwise 0."""
        self.has_reserve = False
        """Whether the rules of `Since.RESERVE` hold; read-only."""
        self.keeps_lasting = False
        """Whether the rules of `Since.LASTING_LOCKS` hold; read-only."""
        self.has_expired = False
        """Whether the last freeing in this entry left expired keys or fields behind; read-only."""
        self.packing_position: int | None = None
        """How far the collections from before level 9 are packed; None if all are.

        The position is a database's number times `END`, plus a position in its hash order.
        """
        self.reserve = Reserve()
        self.clock = Clock()
        self.scripts = ScriptStore()
        self.tokens = Tokens()
        self.must_undo = False
        """Whether a nested recording has requested a rollback of the outermost one."""
        self._ledger = Ledger()
        self.subscribers = SubscriberCounts(self._ledger)
        self.named_subscribers = NamedSubscribers(self.subscribers)
        self._dropped: deque[Database] = deque()
        self._most_bytes = MAX_EXCESS_BYTES
        self._journal = Journal()
        self.events = EventStream(self._journal)
        self.publisher = Publisher(self.subscribers, self.events, self.clock)
        self.databases: list[Database] = []
        self.notifier = Notifier(self.publisher, self.events, self.databases)
        self.feeds = FeedStreams(self.databases, self.clock, self.tokens, self.events, self._ledger)
        self.has_feeds = False
        self._old_feeds = NO_FEEDS
        self._recordings = self._old_size = self._old_token = 0
        self._old_next_ms = NEVER
        self._recorded_drops: list[Database] = []
        self._old_databases: list[tuple[Database, LastChanges]] = []
        self.databases += [self._new_database() for _ in range(DATABASES)]

    def _new_database(self) -> Database:
        return Database(self.clock, self._ledger, self._journal, self.events, self.notifier)

    def configure(self, settings: ClusterSettings) -> None:
        """Replaces the settings, and reports them to the node if they differ."""
        if settings != self.settings:
            policy = settings.eviction_policy
            if policy is not self.settings.eviction_policy or not settings.evicts:
                self.use_counters = UseCounters(policy, DATABASES)
            self.evicts = settings.evicts
            self._counts_reads = settings.evicts and policy.has_counters
            self.settings = settings
            self.max_memory, self.max_work_ms = settings.max_memory, settings.max_work_ms
            self.ceiling_ms = settings.ceiling_ms
            self.max_reply_bytes = _max_reply_bytes(settings)
            self._limit_reports()
            self.resume_key_events()
            self.events.add(SettingsChanged(settings))

    def set_level(self, level: int) -> None:
        self.has_reserve = level >= Since.RESERVE
        self.keeps_lasting = level >= Since.LASTING_LOCKS
        old_level, self._ledger.level = self._ledger.level, level
        size = self.size
        for database in self.databases:
            database.recount(old_level)
            if database.size and old_level < Since.PACKED_COLLECTIONS <= level:
                self.packing_position = 0
        if level >= Since.COMPACT_LISTS:
            self.repay(size - self.size, [])
        self._limit_reports()

    def _limit_reports(self) -> None:
        """Limits the size of feeds and keyspace events, leaving room for a script's messages."""
        drops_events = self._ledger.level >= Since.DROPPED_EVENTS
        self.notifier.max_held_bytes = self.max_reply_bytes * 7 // 8 if drops_events else 0
        room = self._margin if self.has_reserve else reserve_bytes(self.max_memory)
        self.feeds.max_size = self.max_memory + room if self.max_memory else 0
        self.feeds.assured_bytes = room if self.has_reserve else 0

    def set_feeds(self, table: FeedTable) -> None:
        """Replaces the feeds. Each needs its stream in database 0 before the next change."""
        self.feeds.table, self.has_feeds = table, bool(table.by_stream)
        self.resume_key_events()

    def suspend_key_events(self) -> None:
        """Suspends keyspace events, because keys restored from a snapshot are not new."""
        self.notifier.configure(0, 0, None)

    def resume_key_events(self) -> None:
        feeds = self.feeds if self.has_feeds else None
        self.notifier.configure(self.settings.key_events, self.max_work_ms * STEPS_PER_MS, feeds)

    # ------------------------------------------------------------------ limits on memory

    @property
    def size(self) -> int:
        """The computed memory of all keys, in bytes."""
        return self._ledger.size

    @property
    def written_size(self) -> int:
        """`size` without the current write's feed entries, which have their own limit."""
        return self._ledger.size - self.feeds.grown_bytes

    @property
    def unpacked_bytes(self) -> int:
        """See `Ledger.unpacked_bytes`."""
        return self._ledger.unpacked_bytes

    def reset_growth(self) -> None:
        """Starts to count what a write adds to feeds, and by unpacking."""
        self.feeds.grown_bytes = self._ledger.unpacked_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether writes are being rejected because of `max_memory`."""
        return 0 < self.max_memory < self._ledger.size and not self.tolerated_bytes

    @property
    def reports_reads(self) -> bool:
        """Whether reads must update use counters: the policy needs them and memory is near full."""
        return self._counts_reads and self._ledger.size * 10 > self.max_memory * 9

    @property
    def greatest_size(self) -> int:
        """The data size that no write may exceed, if `max_memory` is set.

        This is the limit plus a *margin*, or `tolerated_bytes` if that is larger. The margin is an
        eighth of the limit, but at least 1 MiB.
        """
        return max(self.max_memory + self._margin, self.tolerated_bytes)

    @property
    def _margin(self) -> int:
        return max(_LEAST_MARGIN_BYTES, self.max_memory >> 3)

    @property
    def _counted_size(self) -> int:
        """The size that `has_room_for` checks against the limit.

        A producer's feed entries count, so the producer is rolled back before they push other
        entries out of a feed. A removal or a worker's write never fails because of its feed
        entries.
        """
        if not self.has_reserve:
            return self._ledger.size + self._journal.kept_bytes
        if self.admitted_size or (self._recordings and self.written_size < self._old_size):
            return self.written_size
        return self._ledger.size

    def has_room_for(self, size: int) -> bool:
        """Whether the data may grow by this many bytes, up to `greatest_size`.

        A recording may always use the size that the data had when it began.
        """
        if not self.max_memory:
            return True
        most = self.admitted_size or self.greatest_size
        if self._recordings:
            most = max(most, self._old_size)
        return self._counted_size + size <= most

    def require_room(self, size: int) -> None:
        """Raises `NoRoomError` unless the data may grow by this many bytes."""
        if not self.has_room_for(size):
            self.refused_bytes = self._counted_size + size
            raise NoRoomError

    def check_recording(self) -> None:
        """Rejects a script or transaction if data plus journal need too much memory."""
        most = recording_limit(self.max_memory, data_bytes=self._old_size, level=self._ledger.level)
        if self._ledger.size + self._journal.kept_bytes > most:
            raise TooManyChangesError(most - self._old_size)

    def repay(self, size: int, key_hashes: list[int], *, took_job: bool = False) -> None:
        """Returns freed bytes to the reserve; see `Reserve.repay`."""
        if not 0 < self.max_memory < self._ledger.size:
            self.reserve.cancel_debts()
        elif size > 0:
            self.reserve.repay(size, key_hashes, took_job=took_job)

    def check_held_messages(self) -> None:
        """Rejects a script or transaction whose messages together exceed the reply size limit."""
        size = self._journal.message_bytes
        if size and size > self.max_reply_bytes:
            raise TooManyMessagesError(self.max_reply_bytes)

    def too_long(self) -> RefusedError:
        """Returns the error for a value that is longer than the limit."""
        limit = self.max_value_bytes
        return RefusedError(f"string exceeds maximum allowed size ({limit} bytes)")

    # ------------------------------------------------------------------ whole databases

    def swap(self, one: int, other: int) -> None:
        """Swaps two databases. Feed streams, and since level 11 lasting keys, stay in place."""
        self._record_databases()
        databases, first = self.databases, self.databases[0]
        if self.keeps_lasting and 0 in (one, other):
            self.feeds.advance_consumers()
        databases[one], databases[other] = databases[other], databases[one]
        databases[one].note_change_of_all()
        databases[other].note_change_of_all()
        self._exchange_lasting(databases[one], databases[other])
        self.feeds.move_from(first)
        self.feeds.record_in_all(b"swapdb", one)
        self.feeds.record_in_all(b"swapdb", other)
        self.events.all_keys_changed()

    def clear(self, only: Database | None = None, *, changes_all: bool = True) -> None:
        """Removes all keys, or all keys in one database. `free` releases their memory later.

        Feed streams are kept, so that their readers learn about the flush. Since level 11, so are
        the keys that are `is_lasting`.

        If `changes_all` is false, the record of changes is left untouched. A transaction still
        notices if a watched key is gone, or was set and removed after the `WATCH`.
        """
        self._record_databases()
        if self.keeps_lasting and only in (None, self.databases[0]):
            self.feeds.advance_consumers()
        if only is None:
            self.feeds.record_in_all(b"flushall", ALL_DATABASES)
        else:
            self.feeds.record_in_all(b"flushdb", self.databases.index(only))
        for number, database in enumerate(self.databases):
            if only not in (None, database):
                continue
            if not database.is_unused:
                self.databases[number] = self._new_database()
            if changes_all:
                self.databases[number].note_change_of_all()
            else:
                self.databases[number].changes = database.changes
            if number == 0:
                self.feeds.move_from(database)
            if database is not self.databases[number]:
                self._exchange_lasting(database, self.databases[number])
                self._drop_or_keep(database)
        self.clock.next_ms = min(database.next_deadline_ms for database in self.databases)
        self.events.all_keys_changed()

    def _exchange_lasting(self, one: Database, other: Database) -> None:
        """Returns lasting keys to their database number, after `one` has replaced `other`."""
        if not self.keeps_lasting or not (one.lasting or other.lasting):
            return
        self.suspend_key_events()  # clients see no change to these keys
        spare = self._new_database()
        for source, target in ((other, spare), (one, other), (spare, one)):
            for key in list(source.lasting):
                if source.kept(key) is not None:
                    source.move(key, target)
                pause_point()
        self.resume_key_events()

    def _drop_or_keep(self, database: Database) -> None:
        """Drops a replaced database, or keeps it for `undo`."""
        self._ledger.size -= database.size
        if self._journal.is_open:
            self._recorded_drops.append(database)
            self._journal.kept_bytes += _DATABASE_BYTES + database.size
        else:
            self._drop(database)

    def _drop(self, database: Database) -> None:
        self._dropped.append(database)
        self._ledger.waiting_bytes += _DATABASE_BYTES + database.size

    # ------------------------------------------------------------------ undo

    def begin_recording(self) -> None:
        """Starts recording changes for `undo`. `enter` and snapshots must wait until it ends.

        Recordings nest, and only the outermost one can be rolled back.
        """
        self._recordings += 1
        if self._recordings == 1:
            self._journal.is_open = True
            self._old_size, self._old_next_ms = self._ledger.size, self.clock.next_ms
            self._old_token, self._old_feeds = self.tokens.last, self.feeds.table

    def _record_databases(self) -> None:
        if self._journal.is_open and not self._old_databases:
            self._old_databases = [(each, each.changes) for each in self.databases]

    def undo(self) -> None:
        """Reverts all changes since `begin_recording`; an inner recording sets `must_undo`."""
        if self._recordings > 1:
            self.must_undo = True
            return
        self._journal.undo()
        self.events.drop_held()
        self.reset_growth()
        for number, (database, changes) in enumerate(self._old_databases):
            self.databases[number], database.changes = database, changes
        self._recorded_drops.clear()
        self._ledger.size, self.clock.next_ms = self._old_size, self._old_next_ms
        self.tokens.last = self._old_token
        self.set_feeds(self._old_feeds)

    def end_recording(self) -> None:
        self._recordings -= 1
        if self._recordings:
            return
        self._journal.close()
        self.must_undo = False
        removed = self._journal.removed
        while removed:
            value = removed.pop()
            self._ledger.free_later(value, value.counted_bytes)
        while self._recorded_drops:
            self._drop(self._recorded_drops.pop())
        self._old_databases.clear()
        if self.events.held:
            self.events.release_held()

    def abandon(self) -> None:
        """Queues all data for `free`, even if a recording was cancelled partway through."""
        self._recordings = 1
        self.end_recording()
        self.scripts = ScriptStore()
        self.set_feeds(NO_FEEDS)
        self.keeps_lasting = False
        self.clear()

    # ------------------------------------------------------------------ expiry and freeing

    @property
    def next_deadline_ms(self) -> int | None:
        """No entry is needed before this time to expire or pack keys; None if none is needed."""
        if self.packing_position is not None:
            return self.clock.now_ms
        return None if self.clock.next_ms == NEVER else self.clock.next_ms

    def enter(self, date_ms: int) -> int:
        """Sets the time of the next entry, and frees and packs some keys.

        Returns the work of packing and of keyspace events. Freeing has its own limit instead.
        """
        self.notifier.begin_entry()
        last_ms, self.clock.now_ms = self.clock.now_ms, date_ms
        # `next_ms` differs between nodes, but `free_expired` corrects both attributes.
        self.has_expired = date_ms >= self.clock.next_ms
        if self.has_expired:
            self.free_expired(min(FREED_PER_MS * max(0, date_ms - last_ms), MAX_FREED))
        steps, position = self.notifier.take_steps(), self.packing_position
        if position is not None and date_ms // _PACKING_PERIOD_MS > last_ms // _PACKING_PERIOD_MS:
            steps += self._pack_from(position)
        return steps

    def _pack_from(self, position: int) -> int:
        size, steps = self.size, 0
        while position < DATABASES * END and steps < _PACKING_BATCH_STEPS:
            number, start = divmod(position, END)
            following, used = self.databases[number].pack_from(start, _PACKING_BATCH_STEPS - steps)
            position, steps = number * END + following, steps + used
        self.packing_position = position if position < DATABASES * END else None
        self.repay(size - self.size, [])
        return steps

    def free_expired(self, count: int, *, repays: bool = True) -> int:
        """Frees up to `count` expired keys and fields. Returns how many it freed.

        If `repays` is false, the caller must `repay` the freed bytes.
        """
        left, size, next_ms = count, self.written_size, NEVER
        for database in self.databases:
            if not database.size:
                continue
            freed = database.free_expired(left)
            used, fields = database.free_expired_fields(left - freed)
            self.counts.expired += freed
            self.counts.expired_fields += fields
            left -= freed + used
            next_ms = min(next_ms, database.next_deadline_ms)
        if repays and self.written_size < size:  # freeing nothing must not affect the state
            self.repay(size - self.written_size, [])
        self.clock.next_ms, self.has_expired = next_ms, next_ms <= self.clock.now_ms
        return count - left

    @property
    def waiting_to_be_freed(self) -> int:
        """How many large values and dropped databases are left for `free`."""
        return len(self._ledger.removed) + len(self._dropped)

    def free(self) -> bool:
        """Frees some keys of dropped databases or large values. Returns whether there are more."""
        ledger, dropped = self._ledger, self._dropped
        if not ledger.removed and dropped:
            database = dropped[0]
            size = database.size
            if not database.free(FREED_PER_BATCH):
                dropped.popleft()
                size += _DATABASE_BYTES
            ledger.waiting_bytes -= size - database.size
        ledger.free(FREED_PER_BATCH)
        return bool(ledger.removed or dropped)

    def free_excess(self, needed: int = 0) -> None:
        """Frees removed values until `needed` more bytes fit in the memory that was used before.

        A large value is thus freed slowly, unless new data needs its space sooner. May pause.
        """
        ledger = self._ledger
        while ledger.waiting_bytes:
            if ledger.size + ledger.waiting_bytes + needed <= self._most_bytes or not self.free():
                return
            pause_point()
        self._most_bytes = ledger.size + self._journal.kept_bytes + MAX_EXCESS_BYTES


class KeyCounts:
    """One node's key statistics for `INFO` and the metrics. They are not replicated.

    The node owns the counters, so they keep their values when a snapshot replaces the machine.
    """

    def __init__(self) -> None:
        self.hits = 0
        self.misses = 0
        self.expired = 0
        """The expired keys that were freed."""
        self.expired_fields = 0
        self.evicted = 0
        self.purges = 0
        """The calls of `MEMORY PURGE` that the process has yet to act on."""

    def reset(self) -> None:
        self.hits = self.misses = self.expired = self.expired_fields = self.evicted = 0


def databases_at(level: int) -> int:
    return 1 if level < Since.DATABASES else DATABASES


def _max_reply_bytes(settings: ClusterSettings) -> int:
    if not settings.max_memory:
        return LARGEST_VALUE_BYTES
    is_fitted = settings.is_max_memory_proposed and settings.is_max_memory_fitted
    least = _LEAST_REPLY_OF_SMALL_NODES_BYTES if is_fitted else _LEAST_REPLY_BYTES
    return min(LARGEST_VALUE_BYTES, max(least, settings.max_memory // 4))
