"""The undo journal, used to roll back a script or transaction that reaches a limit.

The period in which the journal is open is a *recording*, and the values that existed before it are
the *originals*. The journal records only what is needed to restore the originals: each key's
previous value, the old values of individual members, and overwritten bytes. Values created during
the recording are not recorded, and are freed as usual. The journal therefore does not grow when the
same key is written repeatedly.
"""

from typing import Final, Protocol

from quorate.kv.data.hashed_dict import HashedDict
from quorate.kv.data.packing import Encoded, Expiring, Kept, Stored, value_of, with_deadline
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.packed import Packed
from quorate.kv.data.values import Growing, LastChanges, String, Value
from quorate.slices import pause_point

RECORD_BYTES: Final = 50
"""The computed memory of a record, excluding its key or bytes. Fixed by level 7."""
RECORDS_PER_PAUSE: Final = 128
_SHORT_BYTES: Final = 256
"""A string up to this length is recorded whole, as a packed collection is."""


class Journaled(Protocol):
    """The interface of `Database` that the journal uses."""

    def remove_recorded(self) -> None: ...

    def restore_recorded(self) -> None: ...

    def end_recording(self) -> None: ...


class _OldBytes:
    """Saves the overwritten ranges of a string, or the whole string once that is smaller."""

    def __init__(self, string: Growing) -> None:
        self.size = 0
        """The computed memory of the parts."""
        self._string = string
        self._length = len(string)
        self._parts: list[tuple[int, bytearray]] = []
        self._is_whole = False

    def add(self, start: int, stop: int) -> None:
        stop = min(stop, self._length)
        if start >= stop or self._is_whole:
            return
        self.size += RECORD_BYTES + stop - start
        if self.size <= self._length:
            self._parts.append((start, self._string[start:stop]))
            return
        whole = Growing.copy_of(memoryview(self._string)[: self._length], 0)
        self._write_back(whole)
        self._parts.append((0, whole))
        self.size, self._is_whole = self._length, True

    def undo(self) -> None:
        del self._string[self._length :]
        self._write_back(self._string)

    def _write_back(self, string: bytearray) -> None:
        while self._parts:
            start, part = self._parts.pop()
            string[start : start + len(part)] = part
            if len(self._parts) % RECORDS_PER_PAUSE == 0:
                pause_point()


class Journal:
    """Tracks originals that were modified in place or removed. `KeyRecords` tracks the keys."""

    def __init__(self) -> None:
        self.is_open = False
        self.kept_bytes = 0
        """The computed memory of the records, and of the values that only they keep alive.

        A limit applies to this number, so it must depend only on the commands and the content.
        """
        self.message_bytes = 0
        """The computed memory of the messages that are held back until the end."""
        self.databases: list[Journaled] = []
        """The databases that have recorded keys."""
        self.removed: list[Collection] = []
        """Large removed originals, to be freed unless a rollback restores them."""
        self._changed: list[Collection] = []
        self._left: dict[int, Collection] = {}  # keyed by id(), like `_strings`
        self._strings: dict[int, _OldBytes] = {}

    def add_collection(self, value: Collection) -> None:
        """Makes an original collection start recording its changes."""
        if not value.is_journaled and not value.is_small:
            value.is_journaled = True
            self._changed.append(value)
            value.begin_recording()

    def add_left(self, value: Collection) -> None:
        """Notes that an original is being removed from its key."""
        self._left[id(value)] = value
        self.count_members(value)
        self.kept_bytes += value.size

    def count_members(self, value: Collection) -> None:
        """Counts the members that a collection has recorded since the last call."""
        self.kept_bytes += value.kept_bytes
        value.kept_bytes = 0

    def has_left(self, value: Collection) -> bool:
        """Whether this is an original that has left its key, and so must stay intact."""
        return id(value) in self._left

    def add_bytes(self, string: Growing, parts: list[tuple[int, int]]) -> None:
        """Records the length of an original string, and the parts that may be overwritten."""
        old = self._strings.get(id(string))
        if old is None:
            old = self._strings[id(string)] = _OldBytes(string)
        self.kept_bytes -= old.size
        for number, (start, stop) in enumerate(parts, 1):
            old.add(start, stop)
            if number % RECORDS_PER_PAUSE == 0:
                pause_point()
        self.kept_bytes += old.size

    def undo(self) -> None:
        """Restores the old values. Removes all changed keys first, since values may have moved."""
        for database in self.databases:
            database.remove_recorded()
        for value in self._changed:
            value.undo()
            pause_point()
        for old in self._strings.values():
            old.undo()
            pause_point()
        # A flushed database shares its `LastChanges` with its successor.
        for database in self.databases[::-1]:
            database.restore_recorded()
        self.removed.clear()

    def close(self) -> None:
        """Stops recording, and forgets the records."""
        self.is_open = False
        self.kept_bytes = self.message_bytes = 0
        while self.databases:
            self.databases.pop().end_recording()
        while self._changed:
            value = self._changed.pop()
            value.end_recording()
            value.is_journaled, value.kept_bytes = False, 0
            if len(self._changed) % RECORDS_PER_PAUSE == 1:
                pause_point()
        while self._left:
            self._left.popitem()
            pause_point()
        while self._strings:
            self._strings.popitem()
            pause_point()


class KeyRecords:
    """The values that one database's keys held before their first change in a recording.

    The database creates this object at its first change, passing its current `LastChanges`.
    """

    def __init__(self, journal: Journal, values: HashedDict[Stored], changes: LastChanges) -> None:
        self.stored: dict[bytes, Stored | None] = {}
        """What each changed key held."""
        self.originals: set[bytes] = set()
        """The changed keys that still hold an original that is neither short nor packed."""
        self._journal = journal
        self._values = values
        self._changes = changes
        self._indices = changes.of_some
        self._changed_slots: list[int] = []
        self._old_indices: list[int | None] = []  # of those slots; cheaper to fill than a dict

    def add(self, key: bytes) -> None:
        """Records what a key holds, before it changes."""
        if key in self.stored:
            return
        stored = self._values.get(key)
        size = RECORD_BYTES + len(key)
        if stored is not None:
            value = stored.value if type(stored) is Expiring else stored
            if isinstance(value, (Packed, Encoded)):
                size += len(value.data)
            elif isinstance(value, Collection) or len(value) > _SHORT_BYTES:
                self.originals.add(key)
            else:
                size += len(value)
                if type(value) is not bytes:  # it may change in place
                    copy = bytes(value)
                    stored = (
                        Expiring(copy, stored.deadline_ms) if type(stored) is Expiring else copy
                    )
        self.stored[key] = stored
        self._journal.kept_bytes += size

    def set_index(self, changes: LastChanges, slot: int, index: int) -> None:
        """Sets the index of a slot in the present `changes`, and records the old one."""
        if changes is not self._changes:  # created by a later swap; rollback drops it entirely
            changes.of_some[slot] = index
            return
        old = self._indices.get(slot)
        if old is None or old != index:  # true only once, since a recording has a single index
            self._changed_slots.append(slot)
            self._old_indices.append(old)
            self._indices[slot] = index

    def add_removal(self, key: bytes) -> None:
        """Records that a key's value is about to be removed."""
        self.add(key)
        self._release(key)

    def add_replacement(self, key: bytes, value: Kept, *, is_packed: bool = False) -> Kept:
        """Records that a key gets a value. Returns that value, or the original if it is equal.

        `is_packed` says that the key gets a packed copy of the collection instead.
        """
        self.add(key)
        if isinstance(value, Collection):
            self._journal.count_members(value)
        original = self._original(key)
        if original is None:
            return value
        if isinstance(value, Collection):
            if value is original and not (is_packed or value.is_small):
                return value
        # String identity differs between nodes, but equality does not.
        elif value is original or (isinstance(original, String) and value == original):
            return original
        self._release(key)
        return value

    def _original(self, key: bytes) -> Value | None:
        """Returns the value of a key if it is an original, expired or not."""
        stored = self._values.get(key) if key in self.originals else None
        return None if stored is None else value_of(with_deadline(stored)[0])

    def _release(self, key: bytes) -> None:
        value = self._original(key)
        if value is None:
            return
        self.originals.remove(key)
        if isinstance(value, Collection):
            self._journal.add_left(value)
        else:
            self._journal.kept_bytes += len(value)

    def restore_changes(self) -> None:
        """Restores the old indices of the recorded slots."""
        indices = self._indices
        for slot, index in zip(self._changed_slots, self._old_indices, strict=True):
            if index is None:
                del indices[slot]
            else:
                indices[slot] = index

    def free(self) -> None:
        """Frees all but a few records, with pause points."""
        while len(self.stored) > RECORDS_PER_PAUSE:
            for _ in range(RECORDS_PER_PAUSE):
                self.originals.discard(self.stored.popitem()[0])
            pause_point()
