"""The keys of one database, with their values and their times to live.

A key whose deadline has passed is gone for every command at once. Its memory is freed later, some
keys with each entry of the log (`free_expired`). That is part of the replicated state: every server
frees the same keys with the same entry, so all of them have the same keys in the same order.
"""

from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import Final
from weakref import ReferenceType, ref
from zlib import crc32

from mypy_extensions import mypyc_attr
from sortedcontainers import SortedList

from quorate.kv.changes import Changes
from quorate.kv.hashed_dict import END, HashedDict, Walk
from quorate.kv.values import (
    Expiring,
    Growing,
    Hash,
    LargeHash,
    Leftovers,
    Stored,
    String,
    Value,
    with_deadline,
)

NEVER = 2**63
"""Later than any deadline."""
_TIME_BYTES = 8
_CHANGE_SHIFT: Final = (
    20  # 12 bits of 32: few keys that change share a place with one that is watched
)
_DRAWS = 5
_SAMPLES = 16
_SEARCHED = 3_000
"""A random key is drawn this often, and then searched among this many neighbours."""

LAST_EXPIRED = 10_000
"""Of more keys that expire together, this many are freed at leisure; see `values.Leftovers`."""

MAX_SCANNED_BYTES = 1024 * 1024
"""A scan ends with the key that reaches this, for others wait meanwhile."""


def _due(time_ms: int) -> bytes:
    """Returns the beginning of the deadlines at this time. They sort by time, then by key."""
    return time_ms.to_bytes(_TIME_BYTES)


class Clock:
    """The time by which keys expire, in milliseconds.

    Attributes:
        index: of the entry being applied; 0 at level 1.
        now_ms: that of the entry being applied.
        next_ms: no key expires before it; `NEVER` if none does.
    """

    __slots__ = ("index", "next_ms", "now_ms")

    def __init__(self) -> None:
        self.index = 0
        self.now_ms = 0
        self.next_ms = NEVER


class Database:
    """Values by key.

    Args:
        clock: of all databases of a server.
        removed: gets large values that were removed, so that their memory is freed in steps.

    Attributes:
        changes: when its keys changed last.
    """

    __slots__ = (
        "_are_many_expired",
        "_clock",
        "_deadlines",
        "_removed",
        "_values",
        "_walk",
        "_walks",
        "changes",
    )

    def __init__(self, clock: Clock, removed: list[LargeHash | Leftovers]) -> None:
        self.changes = Changes()
        self._clock = clock
        self._removed = removed
        self._walk: ReferenceType[DatabaseWalk] | None = None
        self._walks = 0
        # Time and key as one string, which takes less memory than a tuple and never occupies the
        # garbage collector.
        self._deadlines: SortedList[bytes] = SortedList()
        self._values: HashedDict[Stored] = HashedDict()
        self._are_many_expired = False

    def __len__(self) -> int:
        return len(self._values) - self._expired

    @property
    def is_unused(self) -> bool:
        """Whether it is like a new one, without keys to be freed."""
        return self._values.is_unused

    @property
    def _expired(self) -> int:
        """How many keys are gone and not freed."""
        return self._deadlines.bisect_left(_due(self._clock.now_ms + 1)) if self._deadlines else 0

    def get(self, key: bytes) -> Value | None:
        """Returns the value of a key, or None if it does not exist."""
        stored = self._values.get(key)
        if type(stored) is Expiring:
            return stored.value if stored.deadline_ms > self._clock.now_ms else None
        return stored  # type: ignore[return-value]  # nothing else is left

    def deadline(self, key: bytes) -> int | None:
        """Returns when a key expires, in milliseconds; None if it does not."""
        stored = self._values.get(key)
        return stored.deadline_ms if type(stored) is Expiring else None

    def set(self, key: bytes, value: Value, deadline_ms: int | None = None) -> None:
        """Sets the value of a key, and when it expires. Without a deadline it does not."""
        key_hash = crc32(key)
        self.changes.of_some[key_hash >> _CHANGE_SHIFT] = self._clock.index
        if deadline_ms is None:
            old = self._values.set_by_hash(key_hash, key, value)
            if old is None or type(old) is bytes:  # by far the most frequent
                return
        else:
            old = self._values.set_by_hash(key_hash, key, Expiring(value, deadline_ms))
        if old is not None:
            self._forget(key, old, value)
        if deadline_ms is not None:
            self._deadlines.add(_due(deadline_ms) + key)
            self._clock.next_ms = min(self._clock.next_ms, deadline_ms)

    def delete(self, key: bytes) -> bool:
        """Removes a key. Returns whether it existed."""
        self._note_change(key)
        old = self._values.pop(key)
        if old is None or type(old) is bytes:
            return old is not None
        self._forget(key, old)
        return self._exists(old)

    def _forget(self, key: bytes, old: Stored, new: Value | None = None) -> None:
        """Removes the deadline of a value that was removed, and has its memory freed in steps."""
        if isinstance(old, Expiring):
            self._deadlines.remove(_due(old.deadline_ms) + key)
            old = old.value
        if old is not new:
            self._free_later(key, old)

    def _free_later(self, key: bytes, old: Stored) -> None:
        value, _ = with_deadline(old)
        if isinstance(value, LargeHash):
            self.prepare_change(key, value)
            self._removed.append(value)

    @property
    def _is_walked(self) -> bool:
        return self._walk is not None and self._walk() is not None

    def prepare_change(self, key: bytes, value: Value) -> None:
        """To be called before a value changes in place, so that a snapshot has the old one."""
        self._note_change(key)
        if self._walk is not None and (walk := self._walk()) is not None:
            walk.keep(key, value)

    def counts(self) -> tuple[int, int, int]:
        """Returns the numbers of keys and of those that expire, and their mean time to live.

        The mean, in milliseconds, is that of a few keys.
        """
        first, now_ms = self._expired, self._clock.now_ms
        expiring = len(self._deadlines) - first
        if not expiring:
            return len(self), 0, 0
        samples = self._deadlines[first :: -(-expiring // _SAMPLES)]
        times_ms = [int.from_bytes(deadline[:_TIME_BYTES]) - now_ms for deadline in samples]
        return len(self), expiring, sum(times_ms) // len(times_ms)

    def growing(self, key: bytes) -> Growing:
        """Returns the string in a key, which may be changed in place. It begins empty."""
        self._note_change(key)
        old = self.get(key)
        if type(old) is Growing and (old.walks == self._walks or not self._is_walked):
            return old
        assert old is None or isinstance(old, String)
        growing = Growing(old or b"", self._walks)
        self.set(key, growing, None if old is None else self.deadline(key))
        return growing

    def append(self, key: bytes, value: bytes) -> int:
        """Appends to the string in a key, which begins empty. Returns the new length."""
        growing = self.growing(key)
        growing += value
        return len(growing)

    def rename(self, key: bytes, new: bytes) -> None:
        """Gives an existing value another key, with its time to live."""
        self.set(new, *self._take_out(key))

    def move(self, key: bytes, to: "Database") -> None:
        """Moves an existing key to another database, which does not have it."""
        value, deadline_ms = self._take_out(key)
        if isinstance(value, Growing):  # the databases count their walks by themselves
            value = bytes(value)
        to._let_go(value)  # noqa: SLF001 - of this class
        to.set(key, value, deadline_ms)

    def _take_out(self, key: bytes) -> tuple[Value, int | None]:
        """Removes an existing key. Returns its value, which is used again, and its deadline."""
        value, deadline_ms = self.get(key), self.deadline(key)
        assert value is not None
        self.prepare_change(key, value)
        self._let_go(value)
        if deadline_ms is not None:
            self._deadlines.remove(_due(deadline_ms) + key)
        self._values.pop(key)
        return value, deadline_ms

    def _let_go(self, value: Value) -> None:
        if self._walk is not None and (walk := self._walk()) is not None:
            walk.let_go(value)

    def _note_change(self, key: bytes) -> None:
        self.changes.of_some[crc32(key) >> _CHANGE_SHIFT] = self._clock.index

    def note_change_of_all(self) -> None:
        """Notes that the database has another content than before."""
        self.changes = Changes(self._clock.index)

    def has_changed(self, key: bytes, *, since: int) -> bool:
        """Whether a key, or one that shares its place in `changes`, has changed after an entry.

        That a key has expired is no change.
        """
        changes = self.changes
        return max(changes.of_all, changes.of_some.get(crc32(key) >> _CHANGE_SHIFT, 0)) > since

    def _exists(self, stored: Stored) -> bool:
        return type(stored) is not Expiring or stored.deadline_ms > self._clock.now_ms

    # ------------------------------------------------------------------ all keys

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Returns about `count` keys, and the cursor with which to go on; 0 at the end.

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

    def beginning_with(self, start: bytes) -> list[bytes]:
        """Returns the keys that begin with these bytes, sorted."""
        buckets = self._values.buckets()
        found = [key for bucket in buckets for key in bucket if key.startswith(start)]
        if self._expired:
            found = [key for key in found if self.get(key) is not None]
        return sorted(found)

    def random_key(self, below: Callable[[int], int]) -> bytes | None:
        """Returns a random key; None if there is none.

        Args:
            below: returns a random number that is less than its argument.
        """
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
        return key  # an expired one, as from a replica of Redis

    # ------------------------------------------------------------------ expiry

    @property
    def next_deadline_ms(self) -> int:
        """When the next key expires; `NEVER` if none does."""
        return int.from_bytes(self._deadlines[0][:_TIME_BYTES]) if self._deadlines else NEVER

    def free_expired(self, count: int) -> int:
        """Frees up to `count` keys that have expired. Returns how many it freed."""
        expired = self._expired
        due = min(count, expired)
        self._are_many_expired = expired > LAST_EXPIRED or (self._are_many_expired and due == count)
        if due:
            leftovers = Leftovers()
            deadlines = self._deadlines[:due]
            del self._deadlines[:due]
            for deadline in deadlines:
                key = deadline[_TIME_BYTES:]
                if (old := self._values.pop(key)) is not None:
                    self._free_later(key, old)
                    leftovers.append((deadline, key, old))
            if self._are_many_expired and expired <= LAST_EXPIRED:
                self._removed.append(leftovers)
        return due

    def free(self, count: int) -> bool:
        """Frees the memory of about `count` keys of a dropped database; returns if there is more.

        Only walks that have begun may go on.
        """
        if self._deadlines:
            del self._deadlines[-count:]
            return True
        for key, stored in self._values.take(count):
            if type(stored) is not bytes:
                self._free_later(key, stored)
        return not self._values.is_taken

    # ------------------------------------------------------------------ snapshots

    def walk(self) -> "DatabaseWalk":
        """Returns the content as of now, as an iterator, while this object changes."""
        self._walks += 1
        walk = DatabaseWalk(self._values.walk())
        self._walk = ref(walk)
        return walk

    def restore_hash(
        self, key: bytes, fields: dict[bytes, bytes], deadline_ms: int, *, new: Callable[[], Hash]
    ) -> None:
        """Adds a part of a hash, which is made if this is the first part.

        Args:
            key: of the hash.
            fields: to add.
            deadline_ms: when the key expires; 0 if it does not.
            new: makes a hash.
        """
        stored = self._values.get(key)
        if stored is None:
            stored = new()
            self.set(key, stored, deadline_ms or None)
        value, _ = with_deadline(stored)
        if isinstance(value, dict):
            value.update(fields)
        else:
            assert isinstance(value, LargeHash)
            for field, content in fields.items():
                value.set(field, content)

    def items(self) -> Iterator[tuple[int, bytes, Stored]]:
        """Yields hash, key and value of all keys in order."""
        return self._values.items()


Item = tuple[bytes, "String | dict[bytes, bytes] | Walk[bytes]", int]
"""A key, its value, and when it expires; 0 if it does not. A large hash is walked over."""


@mypyc_attr(native_class=False)  # for weak references
class DatabaseWalk:
    """The keys of a database as they were when the walk began, in order; an iterator over lists."""

    def __init__(self, keys: Walk[Stored]) -> None:
        self._keys = keys
        self._kept: dict[int, tuple[Hash, dict[bytes, bytes] | Walk[bytes]]] = {}  # by its id
        self._let_go: dict[int, Value] = {}

    def keep(self, key: bytes, value: Value) -> None:
        """Keeps a value that is about to change, if the walk has not come to its key yet."""
        if isinstance(value, String) or self._keys.has_passed(key):
            return
        if id(value) not in self._kept and id(value) not in self._let_go:
            self._kept[id(value)] = value, _as_of_now(value)

    def let_go(self, value: Value) -> None:
        """Notes that a value gets another key, under which it does not belong to the walk.

        The walk keeps it as it is under its old key, or has come to that already. Strings need no
        note, because they are never kept.
        """
        if not isinstance(value, String):
            self._let_go[id(value)] = value

    def __iter__(self) -> Iterator[list[Item]]:
        return self

    def __next__(self) -> list[Item]:
        items: list[Item] = []
        for key, stored in next(self._keys).items():
            value, deadline_ms = with_deadline(stored)
            if isinstance(value, String):
                items.append((key, value, deadline_ms))
            else:
                kept = self._kept.pop(id(value), None)
                items.append((key, _as_of_now(value) if kept is None else kept[1], deadline_ms))
        return items


def _as_of_now(value: Hash) -> dict[bytes, bytes] | Walk[bytes]:
    return dict(value) if isinstance(value, dict) else value.walk()
