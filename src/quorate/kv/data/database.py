"""One numbered database: its keys, their values and their expiry deadlines.

A key becomes invisible to every command as soon as its deadline passes. Its memory is freed later:
each log entry frees some expired keys (`free_expired`). This freeing is part of the replicated
state. Every node frees the same keys in the same entry, so all nodes hold the same keys in the same
order.

A snapshot reads the keys through a `DatabaseWalk` while commands keep running. Call
`prepare_change` before modifying a value in place, so that the walk and the rollback journal can
save the old value.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, islice
from typing import Final
from weakref import ReferenceType, ref

from quorate.defragmentation import Mover
from quorate.kv.data.database_walk import DatabaseWalk
from quorate.kv.data.deadlines import Clock, Deadlines, key_of
from quorate.kv.data.events.notifier import EventClass, Notifier
from quorate.kv.data.events.stream import EventStream
from quorate.kv.data.feed_definition import INTERNAL_PREFIX, is_lasting
from quorate.kv.data.hashed_dict import BUCKET_KEYS, END, HashedDict
from quorate.kv.data.journal import RECORDS_PER_PAUSE, Journal, KeyRecords
from quorate.kv.data.packing import (
    KEY_BYTES,
    Expiring,
    Kept,
    Ledger,
    Stored,
    deadline_bytes,
    field_deadline_of,
    hash_in,
    moved,
    size_of,
    unpacked_form,
    unpacking_bytes,
    value_of,
    with_deadline,
)
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.packed import Packed, fits
from quorate.kv.data.values import (
    CHANGE_SHIFT,
    OWN_SLOTS,
    SHARED_SLOTS,
    Growing,
    LastChanges,
    Leftovers,
    String,
    Value,
    copy_string,
)
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.levels import Since
from quorate.slices import pause_point

_DRAWS = 5
_SEARCHED = 3_000
"""`random_key` draws up to `_DRAWS` keys, then searches this many adjacent keys for a live one."""

LAST_EXPIRED = 10_000
"""If more keys than this expire together, the last this many are freed slowly (`Leftovers`)."""

MAX_FREED_AT_ONCE: Final = 1_000
"""A removed collection with more members than this is freed incrementally."""

_MAX_COPIED_MEMBERS: Final = 32_768
"""Above this size, defragmentation moves a collection's members but not the objects around them."""

PACKING_STEPS: Final = 10
"""The work of examining one key, or of packing or unpacking one member. Fixed by level 9."""

_PACKED_PER_FREED: Final = 8
"""Packing this many fields takes about as long as freeing an expired one."""

MAX_SCANNED_BYTES = 1024 * 1024
"""A scan stops once its keys total this many bytes, because other commands wait meanwhile."""

DatabaseCounts = tuple[int, int, int, int]
"""How many keys there are, how many expire, their mean time to live in milliseconds, and how many
hashes have fields that expire."""


class Database:
    """Maps keys to values. The constructor's arguments are shared by all databases."""

    def __init__(
        self,
        clock: Clock,
        ledger: Ledger,
        journal: Journal,
        events: EventStream,
        notifier: Notifier,
    ) -> None:
        self._events = events
        self._notifier = notifier
        self._journal = journal
        self._recorded: KeyRecords | None = None
        self.changes = LastChanges()
        # These three attributes remember the last write by `_note_index`.
        self._noted: LastChanges | None = None
        self._noted_hash = self._noted_index = 0
        self.size = 0
        """The computed memory of all keys in bytes (`packing`), including expired ones."""
        self.lasting: dict[bytes, None] = {}
        """The keys that are `is_lasting`, including expired ones, as an ordered set; read-only."""
        self._clock = clock
        self._ledger = ledger
        self._walk: ReferenceType[DatabaseWalk] | None = None
        self._walks = 0
        self._deadlines = Deadlines()
        self._field_deadlines = Deadlines()  # the earliest field deadline of each hash
        self._values: HashedDict[Stored] = HashedDict()
        self._are_many_expired = False
        self._mean_ttl_ms = 0

    def __len__(self) -> int:
        return len(self._values) - self._expired

    @property
    def is_unused(self) -> bool:
        """Whether the database is as empty as a new one, with no keys left to free."""
        return self._values.is_unused

    @property
    def _expired(self) -> int:
        """The number of keys that have expired but are not freed yet."""
        now_ms = self._clock.now_ms
        return 0 if now_ms < self._clock.next_ms else self._deadlines.count_due(now_ms)

    def get(self, key: bytes) -> Value | None:
        """Returns the value of a key, or None if it does not exist."""
        kept = self.kept(key)
        return kept if kept is None or type(kept) is bytes else value_of(kept)

    def kept(self, key: bytes) -> Kept | None:
        """Does what `get` does, but leaves a small collection packed. `set` accepts the result."""
        stored = self._values.get(key)
        if stored is None or type(stored) is bytes:  # by far the most frequent
            return stored
        if not self._exists(stored):
            return None
        return stored.value if type(stored) is Expiring else stored

    def size_of(self, key: bytes) -> int | None:
        """Returns the computed memory of a key in bytes, or None if it does not exist."""
        stored = self._values.get(key)
        return (
            size_of(key, stored, self._ledger.level)
            if stored is not None and self._exists(stored)
            else None
        )

    def deadline(self, key: bytes) -> int | None:
        """Returns when a key expires, in milliseconds; None if it does not."""
        stored = self._values.get(key)
        return stored.deadline_ms if type(stored) is Expiring else None

    def set(self, key: bytes, value: Kept, deadline_ms: int | None = None) -> None:
        """Sets a key's value and deadline. Without a deadline, the key never expires."""
        if self._journal.is_open:
            value = self._records().add_replacement(key, value)
        self._note_index(key)
        self._events.key_changed(key)
        if self._notifier.is_active:
            self._report_if_new(key, value)
        if type(value) is not bytes or deadline_ms is not None:
            packs = isinstance(value, Collection) and not value.counted_bytes and self._packs(value)
            self._replace(key, self._values.get(key), value, deadline_ms, packs=packs)
            return
        old = self._values.set(key, value)
        if type(old) is bytes:  # by far the most frequent
            self._grow(len(value) - len(old))
            return
        self._grow(KEY_BYTES + len(key) + len(value))
        if old is not None:
            self._forget(key, old)
        else:
            self._note_new(key)

    def _note_new(self, key: bytes) -> None:
        if key.startswith(INTERNAL_PREFIX) and is_lasting(key):
            self.lasting[key] = None

    def _pop(self, key: bytes) -> Stored | None:
        if self.lasting:
            self.lasting.pop(key, None)
        return self._values.pop(key)

    def _packs(self, value: Collection) -> bool:
        level = self._ledger.level
        return level >= Since.PACKED_COLLECTIONS and value.should_be_packed(level)

    def _grow(self, size: int) -> None:
        self.size += size
        self._ledger.size += size

    def update(self, key: bytes, value: Collection) -> None:
        """Stores a new collection, or one that was modified after `prepare_change`.

        The key keeps its time to live. If the collection is empty, the key is deleted.
        """
        if type(value) is Hash and self._ledger.level >= Since.EARLY_PACKING:
            value.count_write()
        self._store(key, value)

    def _store(self, key: bytes, value: Collection) -> None:
        packs = self._packs(value)
        if self._journal.is_open:
            self._records().add_replacement(key, value, is_packed=packs)
        if not len(value):
            self.delete(key)
            return
        self._note_index(key)
        self._events.key_changed(key)
        if self._notifier.is_active:
            self._report_if_new(key, value)
        old = self._values.get(key)
        if not (packs or value.counted_bytes) and type(kept := self.kept(key)) is Packed:
            self._ledger.unpacked_bytes += unpacking_bytes(kept, self._ledger.level)
        if type(old) is Expiring and (old.value is value or self._exists(old)):
            self._replace(key, old, value, old.deadline_ms, packs=packs)
        else:
            self._replace(key, old, value, None, packs=packs)

    def _report_if_new(self, key: bytes, value: Kept) -> None:
        """Reports the keyspace events that are due before a value is stored."""
        old = self._values.get(key)
        if old is not None:
            if self._exists(old) or (isinstance(value, Hash) and with_deadline(old)[0] is value):
                return  # the current change may have removed the hash's last live field
            self._report_expiry(key, old)
        self._notifier.notify(EventClass.NEW, b"new", key, self)

    def _report_expiry(self, key: bytes, old: Stored) -> None:
        """Reports that a key is being freed because the key, or all its fields, expired."""
        if type(old) is Expiring and old.deadline_ms <= self._clock.now_ms:
            self._notifier.notify(EventClass.EXPIRED, b"expired", key, self)
        else:
            self._notifier.notify(EventClass.HASH, b"hexpired", key, self)
            self._notifier.notify(EventClass.GENERIC, b"del", key, self)

    def _replace(
        self,
        key: bytes,
        old: Stored | None,
        value: Kept,
        deadline_ms: int | None,
        *,
        packs: bool = False,
    ) -> None:
        self._move_deadline(key, old, deadline_ms)
        if old is not None:
            self._uncount(key, old, value)
        else:
            self._note_new(key)
        kept = value
        if isinstance(value, Collection):
            is_new = not value.counted_bytes
            kept = value.pack() if packs else unpacked_form(value, self._ledger.level)
            if is_new and kept is value:
                self._exclude_from_walk(value)
        stored: Stored = kept if deadline_ms is None else Expiring(kept, deadline_ms)
        self._values.set(key, stored)
        self._grow(size_of(key, stored, self._ledger.level))
        if isinstance(kept, Hash):
            kept.counted_deadline_ms = kept.next_deadline_ms
        self._index_fields(key, kept)

    def _index_fields(self, key: bytes, kept: Kept) -> None:
        if deadline_ms := field_deadline_of(kept):
            self._field_deadlines.add(deadline_ms, key)
            self._clock.next_ms = min(self._clock.next_ms, deadline_ms)

    def _move_deadline(self, key: bytes, old: Stored | None, deadline_ms: int | None) -> None:
        if type(old) is Expiring:
            if deadline_ms is not None and deadline_ms == old.deadline_ms:
                return
            key = self._deadlines.remove(old.deadline_ms, key)
        elif old is not None and deadline_ms is not None:
            key = self._values.held_key(key)
        if deadline_ms is not None:
            self._deadlines.add(deadline_ms, key)
            self._clock.next_ms = min(self._clock.next_ms, deadline_ms)

    def delete(self, key: bytes) -> bool:
        """Removes a key. Returns whether it existed."""
        old = self._values.get(key)
        if old is None:
            self._set_index(self._values.hash_of(key) >> CHANGE_SHIFT)  # required by level 2
            return False
        if self._journal.is_open:
            self._records().add_removal(key)
        self._note_index(key)
        self._pop(key)
        self._events.key_changed(key)
        existed = self._exists(old)
        if not existed:
            self._report_expiry(key, old)
        self._forget(key, old)
        return existed

    def _forget(self, key: bytes, old: Stored, used_again: Kept | None = None) -> None:
        """Removes the deadlines and the counted memory of a removed value."""
        if type(old) is Expiring:
            self._deadlines.remove(old.deadline_ms, key)
        self._uncount(key, old, used_again)

    def _uncount(self, key: bytes, old: Stored, used_again: Kept | None = None) -> None:
        """Does what `_forget` does, but keeps the deadline of the key."""
        self._grow(-size_of(key, old, self._ledger.level))
        value = old.value if type(old) is Expiring else old
        if deadline_ms := field_deadline_of(value):
            self._field_deadlines.remove(deadline_ms, key)
        if not isinstance(value, Collection):
            return
        value.counted_deadline_ms = 0
        if value is not used_again:
            if isinstance(value, Hash) and value.is_hashed:
                self._note_change(key)  # even on expiry, as level 2 requires
            self._free_later(key, value)

    def _free_later(self, key: bytes, value: Collection) -> None:
        if len(value) > MAX_FREED_AT_ONCE:
            self._keep_for_walk(key, value)
            if self._journal.has_left(value):
                self._journal.removed.append(value)
            else:
                self._ledger.free_later(value, value.counted_bytes)

    @property
    def _is_walked(self) -> bool:
        return self._walk is not None and self._walk() is not None

    def prepare_change(self, key: bytes, value: Value) -> None:
        """Must be called before an in-place change, so that a snapshot keeps the old value."""
        self._note_change(key)
        self._keep_for_walk(key, value)
        if self._holds_original(key) and isinstance(value, Collection):
            self._journal.add_collection(value)

    def _keep_for_walk(self, key: bytes, value: Value) -> None:
        if self._walk is not None and (walk := self._walk()) is not None:
            walk.keep(key, value)

    def counts(self) -> DatabaseCounts:
        """Counts the keys. The mean time to live is estimated from a small sample."""
        first = self._expired
        if first < len(self._deadlines):
            self._mean_ttl_ms = self._deadlines.mean_ms(first) - self._clock.now_ms
        return self.quick_counts()

    def quick_counts(self) -> DatabaseCounts:
        """Like `counts`, but reuses the mean time to live from the last call to `counts`."""
        expired = self._expired
        expiring = len(self._deadlines) - expired
        mean_ms = self._mean_ttl_ms if expiring else 0
        return len(self._values) - expired, expiring, mean_ms, len(self._field_deadlines)

    def growing(self, key: bytes, length: int, parts: list[tuple[int, int]]) -> Growing:
        """Returns a key's string in mutable form, zero-padded to `length`. May pause.

        `parts` lists the half-open byte ranges that the caller may overwrite in place.
        """
        growing = self._growing(key, parts)
        if length > len(growing):
            self._grow(length - len(growing))
            growing.pad(length)
        return growing

    def _growing(self, key: bytes, parts: list[tuple[int, int]]) -> Growing:
        value = self.get(key)
        if value is None:
            value = Growing(self._walks)
            self.set(key, value)
        elif not isinstance(value, Growing) or (value.walks != self._walks and self._is_walked):
            assert isinstance(value, String)
            # The content does not change, so nothing is recorded and the journal keeps no second
            # copy.
            value = Growing.copy_of(value, self._walks)
            deadline_ms = self.deadline(key)
            self._values.set(key, value if deadline_ms is None else Expiring(value, deadline_ms))
        self._note_change(key)
        if self._holds_original(key):
            self._journal.add_bytes(value, parts)
        return value

    def append(self, key: bytes, value: bytes) -> int:
        """Appends to a key's string, creating it if necessary. Returns the new length."""
        growing = self._growing(key, [])
        growing += value
        self._grow(len(value))
        return len(growing)

    def rename(self, key: bytes, new: bytes) -> None:
        """Renames an existing key, keeping its time to live."""
        value, deadline_ms, is_original = self._take_out(key)
        self._put_in(new, value, deadline_ms, is_original=is_original)

    def move(self, key: bytes, to: Database) -> None:
        """Moves an existing key to another database, where the key must not exist."""
        value, deadline_ms, is_original = self._take_out(key)
        # Whether the string is copied differs between nodes, so always count it.
        if is_original and isinstance(value, String):
            self._journal.kept_bytes += len(value)
            is_original = False
        if isinstance(value, Growing):  # each database counts its own walks
            value = copy_string(value)
        to._exclude_from_walk(value)
        to._put_in(key, value, deadline_ms, is_original=is_original)

    def _take_out(self, key: bytes) -> tuple[Value, int | None, bool]:
        """Removes an existing key. Returns value, deadline, and whether it is an original."""
        value, deadline_ms = self.get(key), self.deadline(key)
        assert value is not None
        self.prepare_change(key, value)
        self._exclude_from_walk(value)
        old = self._pop(key)
        assert old is not None
        self._forget(key, old, value)
        is_original = self._holds_original(key)
        if is_original:
            self._records().originals.remove(key)
        return value, deadline_ms, is_original

    def _put_in(
        self, key: bytes, value: Value, deadline_ms: int | None, *, is_original: bool
    ) -> None:
        if self._journal.is_open:
            self._records().add_removal(key)
        self.set(key, value, deadline_ms)
        if is_original:
            self._records().originals.add(key)

    def _exclude_from_walk(self, value: Value) -> None:
        if self._walk is not None and (walk := self._walk()) is not None:
            walk.exclude(value)

    def _note_change(self, key: bytes) -> None:
        if self._journal.is_open:
            self._records().add(key)
        self._note_index(key)
        self._events.key_changed(key)

    def _note_index(self, key: bytes) -> None:
        """Writes to `changes`, unless that repeats the last write, as most commands would."""
        changes, key_hash, index = self.changes, self._values.hash_of(key), self._clock.index
        if changes is not self._noted or key_hash != self._noted_hash or index != self._noted_index:
            self._noted, self._noted_hash, self._noted_index = changes, key_hash, index
            self._set_index(key_hash >> CHANGE_SHIFT)
            if SHARED_SLOTS + key_hash in changes.of_some:
                self._set_index(SHARED_SLOTS + key_hash)

    def _set_index(self, slot: int) -> None:
        index = self._clock.index
        if not index:  # level 1 has no indices
            return
        if self._journal.is_open:
            self._records().set_index(self.changes, slot, index)
        else:
            self.changes.of_some[slot] = index

    def add_own_slot(self, key: bytes) -> None:
        """Gives a key its own slot, so that `has_changed` ignores later changes to other keys.

        The journal must not be open. If there is no room for the slot, all other keys lose their
        own slots, which never hides a change.
        """
        changes, slot = self.changes, SHARED_SLOTS + self._values.hash_of(key)
        if slot in changes.of_some:
            return
        if len(changes.of_some) >= SHARED_SLOTS + OWN_SLOTS:
            indices = changes.of_some.items()
            changes.of_some = {each: at for each, at in indices if each < SHARED_SLOTS}
        self._set_index(slot)

    def note_change_of_all(self) -> None:
        self.changes = LastChanges(self._clock.index)

    def has_changed(self, key: bytes, *, since: int) -> bool:
        """Whether a key, or another key in its `changes` slot, changed after entry `since`.

        A key's expiry does not count as a change. A field's expiry counts until the field is freed.
        Correcting the cluster's Unix time counts as a change to all keys with deadlines.
        """
        if since < self._clock.shifted_index and self._has_deadlines(key):
            return True
        value = self.get(key) if len(self._field_deadlines) else None
        if isinstance(value, Hash) and value.expired_at(self._clock.now_ms):
            return True
        changes, key_hash = self.changes, self._values.hash_of(key)
        shared = changes.of_some.get(key_hash >> CHANGE_SHIFT, 0)
        own = changes.of_some.get(SHARED_SLOTS + key_hash, shared)
        return max(changes.of_all, min(shared, own)) > since

    def _has_deadlines(self, key: bytes) -> bool:
        stored = self._values.get(key)
        if stored is None or not self._exists(stored):
            return False
        return type(stored) is Expiring or field_deadline_of(stored) > 0

    def _exists(self, stored: Stored) -> bool:
        now_ms = self._clock.now_ms
        if type(stored) is Expiring:
            return stored.deadline_ms > now_ms and self._exists(stored.value)
        if 0 < field_deadline_of(stored) <= now_ms:
            fields = hash_in(stored)
            return fields.expired_at(now_ms) < len(fields)
        return True

    # ------------------------------------------------------------------ for the journal

    def _records(self) -> KeyRecords:
        """Returns this database's records in the open journal, creating them on first use."""
        if self._recorded is None:
            self._recorded = KeyRecords(self._journal, self._values, self.changes)
            self._journal.databases.append(self)
        return self._recorded

    def _holds_original(self, key: bytes) -> bool:
        return self._recorded is not None and key in self._recorded.originals

    def remove_recorded(self) -> None:
        """Removes the keys that have changed, and leaves the originals intact."""
        for number, key in enumerate(self._records().stored):
            if number % RECORDS_PER_PAUSE == 0:
                pause_point()
            stored = self._pop(key)
            if stored is None:
                continue
            value = with_deadline(stored)[0]
            self._forget(key, stored, value)
            if (
                isinstance(value, Collection)
                and len(value) > MAX_FREED_AT_ONCE
                and not (self._holds_original(key) or self._journal.has_left(value))
            ):
                self._ledger.free_later(value, value.counted_bytes)

    def restore_recorded(self) -> None:
        """Restores the old values of the removed keys."""
        for number, (key, stored) in enumerate(self._records().stored.items()):
            if number % RECORDS_PER_PAUSE == 0:
                pause_point()
            if type(stored) is Expiring:
                self._replace(key, None, stored.value, stored.deadline_ms)
            elif stored is not None:
                self._replace(key, None, stored, None)
        self._records().restore_changes()
        self._noted = None

    def end_recording(self) -> None:
        self._records().free()
        self._recorded = None

    # ------------------------------------------------------------------ all keys

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Returns about `count` keys, and the next cursor; 0 at the end.

        A scan from 0 to 0 returns every key that existed all the time.
        """
        found: list[bytes] = []
        last, size = cursor, 0
        for position, (key_hash, key, stored) in enumerate(self._values.items(cursor)):
            if (position >= count or size >= MAX_SCANNED_BYTES) and key_hash != last:
                return key_hash, found
            last = key_hash
            size += len(key)
            if self._exists(stored):
                found.append(key)
        return 0, found

    def buckets(self) -> Iterator[Iterable[bytes]]:
        """Yields all keys in groups that differ between nodes, including expired ones."""
        return self._values.buckets()

    @property
    def stored(self) -> tuple[int, int]:
        """The number and the total length of the keys in `buckets`."""
        return len(self._values), self._values.key_bytes

    def existing(self, keys: list[bytes]) -> list[bytes]:
        """Returns the keys from `buckets` that have not expired."""
        if self._expired or len(self._field_deadlines):
            return [key for key in keys if self.size_of(key) is not None]
        return keys

    def random_key(self, below: Callable[[int], int]) -> bytes | None:
        """Returns a random key; None if there is none. See `HashedDict.choose`."""
        if not len(self):
            return None
        for _ in range(_DRAWS):
            key = self._values.choose(below)
            if self.get(key) is not None:
                return key
        # Most keys have expired and are not freed yet.
        start = below(END)
        neighbours = chain(self._values.items(start), self._values.items(0, start))
        for _, key, stored in islice(neighbours, _SEARCHED):
            if self._exists(stored):
                return key
        return key  # an expired key, which a Redis replica may also return

    # ------------------------------------------------------------------ expiry

    @property
    def deadlines(self) -> Deadlines:
        """The keys that expire; read-only."""
        return self._deadlines

    @property
    def next_deadline_ms(self) -> int:
        """When the next key or field expires; `NEVER` if none does."""
        return min(self._deadlines.first_ms, self._field_deadlines.first_ms)

    def is_overdue(self, key: bytes, date_ms: int) -> bool:
        """Whether a key or one of its fields expires after the last entry, but by this time."""
        stored, now_ms = self._values.get(key), self._clock.now_ms
        if type(stored) is Expiring and stored.deadline_ms <= date_ms:
            return stored.deadline_ms > now_ms
        if not 0 < field_deadline_of(stored) <= date_ms:
            return False
        fields = hash_in(stored)
        return fields.expired_at(date_ms) > fields.expired_at(now_ms)

    def has_overdue(self, date_ms: int) -> bool:
        """Whether `is_overdue` may be true for any key."""
        return self.next_deadline_ms <= date_ms

    def free_expired_fields(self, count: int) -> tuple[int, int]:
        """Frees up to `count` expired fields. A fully expired hash counts as one field.

        Returns how much of `count` was used, and the actual number of fields freed.
        """
        freed, uncounted, now_ms = 0, 0, self._clock.now_ms
        while freed < count and self._field_deadlines.first_ms <= now_ms:
            key = key_of(self._field_deadlines.at(0))
            stored = self._values.get(key)
            fields = hash_in(stored)
            is_packed = fields.is_temporary  # `_store` would take it for a new key's value
            if fields.expired_at(now_ms) == len(fields) or (is_packed and self.kept(key) is None):
                uncounted += len(fields) - 1
                self.delete(key)
                freed += 1
            else:
                self.prepare_change(key, fields)
                freed += fields.free_expired(now_ms, count - freed)
                if (
                    not is_packed
                    and self._ledger.level >= Since.EARLY_PACKING
                    and self._packs(fields)
                ):
                    packing = min(count - freed, len(fields) // _PACKED_PER_FREED)
                    freed, uncounted = freed + packing, uncounted - packing
                self._store(key, fields)
                self._notifier.notify(EventClass.HASH, b"hexpired", key, self)
        return freed, freed + uncounted

    def free_expired(self, count: int) -> int:
        """Frees up to `count` keys that have expired. Returns how many it freed."""
        expired = self._expired
        due = min(count, expired)
        self._are_many_expired = expired > LAST_EXPIRED or (self._are_many_expired and due == count)
        if due:
            leftovers, size = Leftovers(), self.size
            for key in self._deadlines.take_first(due):
                if (old := self._pop(key)) is not None:
                    self._uncount(key, old)
                    self._events.key_changed(key)
                    self._notifier.notify(EventClass.EXPIRED, b"expired", key, self)
                    leftovers.append((key, old))
            if self._are_many_expired and expired <= LAST_EXPIRED:
                self._ledger.free_later(leftovers, size - self.size)
        return due

    def free(self, count: int) -> bool:
        """Frees about `count` keys of a dropped database; returns whether more remain.

        Only walks that have already started may still read the database. `size` decreases, but the
        ledger's size does not.
        """
        for deadlines in (self._deadlines, self._field_deadlines):
            if len(deadlines):
                deadlines.take_first(count)
                return True
        for key, stored in self._values.take(count):
            self.size -= size_of(key, stored, self._ledger.level)
            value = stored.value if type(stored) is Expiring else stored
            if isinstance(value, Collection):
                self._free_later(key, value)
        if self._values.is_taken:
            self.size = 0  # the formulas may have changed since the database was dropped
        return not self._values.is_taken

    # ------------------------------------------------------------------ a new level

    def recount(self, old_level: int) -> None:
        """Corrects the computed memory after the level has changed. May pause."""
        keys, key_bytes = len(self._deadlines), self._deadlines.key_bytes
        new_bytes = deadline_bytes(self._ledger.level, keys=keys, key_bytes=key_bytes)
        self._grow(new_bytes - deadline_bytes(old_level, keys=keys, key_bytes=key_bytes))
        if old_level < Since.COMPACT_LISTS <= self._ledger.level:
            for bucket in self._values.buckets():
                for stored in bucket.values():
                    if isinstance(value := _collection_in(stored), List):
                        old_bytes = value.counted_bytes
                        unpacked_form(value, self._ledger.level)
                        self._grow(value.counted_bytes - old_bytes)

    def pack_from(self, start: int, max_steps: int) -> tuple[int, int]:
        """Packs the collections that fit, from a position in hash order on. May pause.

        Clients see no change to these keys. Returns the next position and the work done.
        """
        found: list[tuple[bytes, Stored, Collection]] = []
        following, last, steps = END, start, 0
        for key_hash, key, stored in self._values.items(start):
            if steps >= max_steps and key_hash != last:
                following = key_hash
                break
            last, steps = key_hash, steps + PACKING_STEPS + len(key) // COPIED_PER_STEP
            value = value_of(with_deadline(stored)[0])
            if not isinstance(value, Collection) or value.is_temporary:
                continue
            if value.can_be_packed and fits(len(value), value.content_bytes):
                found.append((key, stored, value))
                steps += PACKING_STEPS * len(value) + value.content_bytes // COPIED_PER_STEP
        for key, stored, collection in found:
            self._replace(key, stored, collection, with_deadline(stored)[1] or None, packs=True)
        return following, steps

    # ------------------------------------------------------------------ defragmentation

    def move_in_memory(self, mover: Mover) -> Iterator[None]:
        """See `quorate.defragmentation`. Must not advance during a command or after `free`."""
        for bucket in self._values.move(mover, partial(moved, mover)):
            keys = []
            for key, stored in bucket.items():
                if type(stored) is Expiring:
                    self._deadlines.share(stored.deadline_ms, key)
                if deadline_ms := field_deadline_of(stored):
                    self._field_deadlines.share(deadline_ms, key)
                if _collection_in(stored) is not None:
                    keys.append(key)
            yield
            for key in keys:
                yield from self._move_collection(key, mover)
        yield from self._deadlines.move(mover)
        yield from self._field_deadlines.move(mover)
        indices = self.changes.of_some.items()
        self.changes.of_some = {mover.integer(slot): mover.integer(at) for slot, at in indices}

    def _move_collection(self, key: bytes, mover: Mover) -> Iterator[None]:
        value = _collection_in(self._values.get(key))
        if value is None:
            return
        if len(value) <= _MAX_COPIED_MEMBERS and not self._is_walked:  # walks track values by id()
            value = self._replace_with_copy(key, value, mover)
            if len(value) <= BUCKET_KEYS:
                mover.move_copy(value.move(mover))
                yield
                return
        for _ in value.move(mover):
            yield
            if _collection_in(self._values.get(key)) is not value:
                return  # the collection may be partly freed

    def _replace_with_copy(self, key: bytes, value: Collection, mover: Mover) -> Collection:
        copy, deadline_ms = value.copy(), self.deadline(key)
        copy.counted_bytes = mover.integer(value.counted_bytes)
        copy.counted_deadline_ms = mover.integer(value.counted_deadline_ms)
        stored: Stored = copy if deadline_ms is None else Expiring(copy, deadline_ms)
        mover.keep(self._values.set(key, stored))
        return copy

    # ------------------------------------------------------------------ snapshots

    def walk(self) -> DatabaseWalk:
        """Returns an iterator over the current content, unaffected by later changes."""
        self._walks += 1
        walk = DatabaseWalk(self._values.walk(), self._ledger)
        self._walk = ref(walk)
        return walk

    def restore(self, key: bytes, value: bytes | Packed, deadline_ms: int) -> None:
        """Adds a whole value from a snapshot. The deadline is 0 if the key does not expire."""
        stored: Stored = Expiring(value, deadline_ms) if deadline_ms else value
        if (old := self._values.load(key, stored)) is not None:
            self._forget(key, old)
        self._note_new(key)
        if deadline_ms:
            self._deadlines.load(deadline_ms, key, self._values.hash_of(key))
            self._clock.next_ms = min(self._clock.next_ms, deadline_ms)
        self._index_fields(key, value)
        self._grow(size_of(key, stored, self._ledger.level))

    def restore_part(
        self, key: bytes, kind: type[Collection], part: object, deadline_ms: int | None
    ) -> None:
        """Adds a snapshot part to a collection. The first part creates it, with type `kind`."""
        old = self._values.get(key)
        value = None if old is None else value_of(with_deadline(old)[0])
        collection = value if isinstance(value, Collection) else kind()
        collection.restore(part)
        if len(collection):
            self._replace(key, old, collection, deadline_ms)

    def items(self) -> Iterator[tuple[int, bytes, Stored]]:
        """Yields hash, key and value of all keys in order."""
        return self._values.items()


def _collection_in(stored: Stored | None) -> Collection | None:
    value = stored.value if type(stored) is Expiring else stored
    return value if isinstance(value, Collection) else None
