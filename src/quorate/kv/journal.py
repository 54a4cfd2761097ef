"""What a script has changed, so that it can be undone if it reaches a limit.

Only the changed parts are recorded: what a key held, the old values of single members, the bytes
that were overwritten. Removed values and databases are intact until the script has ended, because
their memory is freed between entries.
"""

from typing import Protocol

from quorate.kv.collection import Collection
from quorate.kv.values import Growing


class Journaled(Protocol):
    """A `Database`."""

    def remove_recorded(self) -> None: ...

    def restore_recorded(self) -> None: ...

    def end_recording(self) -> None: ...


class Journal:
    """The values that have changed in place. Each database records its own keys.

    Attributes:
        is_open: whether changes are recorded.
        databases: those that have recorded keys.
    """

    def __init__(self) -> None:
        self.is_open = False
        self.databases: list[Journaled] = []
        self._collections: dict[int, Collection] = {}  # by id
        self._strings: list[tuple[Growing, int, int, bytes]] = []

    def add_collection(self, value: Collection) -> None:
        """Lets a collection record its changes. A small one is a copy of what its key holds."""
        if id(value) not in self._collections and not value.is_small:
            self._collections[id(value)] = value
            value.begin_recording()

    def add_bytes(self, string: Growing, start: int, stop: int) -> None:
        """Records the length of a string, and a part that may be overwritten."""
        self._strings.append((string, len(string), start, bytes(string[start:stop])))

    def undo(self) -> None:
        """Gives all keys their old values. These leave their keys first, for some have moved."""
        for database in self.databases:
            database.remove_recorded()
        for value in self._collections.values():
            value.undo()
        for string, length, start, part in reversed(self._strings):
            del string[length:]
            string[start : start + len(part)] = part
        for database in self.databases:
            database.restore_recorded()

    def close(self) -> None:
        """Stops recording, and forgets the records."""
        self.is_open = False
        for database in self.databases:
            database.end_recording()
        for value in self._collections.values():
            value.end_recording()
        self.databases.clear()
        self._collections.clear()
        self._strings.clear()
