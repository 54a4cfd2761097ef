"""What a script or transaction has changed, so that it can be undone if it reaches a limit.

Only what is needed to get the *originals* back is recorded, the values from before the recording:
what a key held, the old values of single members, the bytes that were overwritten. Values that were
made meanwhile are not recorded, and are freed as always. So the records do not grow when one key is
written again and again.
"""

from typing import Final, Protocol

from quorate.kv.data.collection import Collection
from quorate.kv.data.values import Growing
from quorate.slices import pause_point

RECORD_BYTES: Final = 50
"""The computed memory of a record, without its key or bytes. It belongs to level 7."""
RECORDS_PER_PAUSE: Final = 128


class Journaled(Protocol):
    """A `Database`."""

    def remove_recorded(self) -> None: ...

    def restore_recorded(self) -> None: ...

    def end_recording(self) -> None: ...


class _OldBytes:
    """The overwritten parts of a string; all of it, once that takes less memory.

    Attributes:
        size: the computed memory of the parts.
    """

    def __init__(self, string: Growing) -> None:
        self.size = 0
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
    """The originals that have changed in place or left their keys. Each database records its keys.

    Attributes:
        is_open: whether changes are recorded.
        kept_bytes: the computed memory of the records, and of what only they keep alive. It counts
            against `maxmemory`, so it follows from commands and content alone.
        databases: those that have recorded keys.
        removed: large originals that are to be freed unless they come back.
    """

    def __init__(self) -> None:
        self.is_open = False
        self.kept_bytes = 0
        self.databases: list[Journaled] = []
        self.removed: list[Collection] = []
        self._changed: dict[int, Collection] = {}  # by id, as are the next two
        self._left: dict[int, Collection] = {}
        self._strings: dict[int, _OldBytes] = {}

    def add_collection(self, value: Collection) -> None:
        """Lets an original record its changes."""
        if id(value) not in self._changed and not value.is_small:
            self._changed[id(value)] = value
            value.begin_recording()

    def add_left(self, value: Collection) -> None:
        """Notes that an original leaves its key."""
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
        """Gives all keys their old values. These leave their keys first, for some have moved."""
        for database in self.databases:
            database.remove_recorded()
        for value in self._changed.values():
            value.undo()
            pause_point()
        for old in self._strings.values():
            old.undo()
            pause_point()
        for database in self.databases:
            database.restore_recorded()
        self.removed.clear()

    def close(self) -> None:
        """Stops recording, and forgets the records."""
        self.is_open = False
        self.kept_bytes = 0
        while self.databases:
            self.databases.pop().end_recording()
        while self._changed:
            value = self._changed.popitem()[1]
            value.end_recording()
            value.kept_bytes = 0
            if len(self._changed) % RECORDS_PER_PAUSE == 1:
                pause_point()
        while self._left:
            self._left.popitem()
            pause_point()
        while self._strings:
            self._strings.popitem()
            pause_point()
