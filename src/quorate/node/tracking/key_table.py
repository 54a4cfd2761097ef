"""Which trackers may have cached which keys.

A tracker that has ended stays in the table until its keys change or are evicted, so ending takes no
time. Keys are known by name alone, whatever their database, as in Redis.
"""

from collections.abc import Collection
from itertools import islice
from typing import Final

from quorate.kv.data.events.stream import KeyInterest

DEFAULT_MAX_KEYS: Final = 1_000_000
_OLDEST_AT_ONCE: Final = 1_000
_KEY_BYTES: Final = 200
_SET_BYTES: Final = 100
_READER_BYTES: Final = 60
"""Measured memory of a key without its own bytes, and what several readers add to it."""


def _size_of(key: bytes, readers: int | set[int]) -> int:
    shared = 0 if isinstance(readers, int) else _SET_BYTES + _READER_BYTES * len(readers)
    return _KEY_BYTES + len(key) + shared


class KeyTable:
    """The ids of trackers by key, oldest key first.

    Args:
        interest: has each key for as long as the table has it.
        max_bytes: the limit on `size`.

    Attributes:
        max_keys: `tracking-table-max-keys`; 0 for no limit.
        items: how many pairs of key and tracker there are; read-only.
        size: their memory in bytes; read-only.
    """

    def __init__(self, interest: KeyInterest, max_bytes: int) -> None:
        self.max_keys = DEFAULT_MAX_KEYS
        self.max_bytes = max_bytes
        self.items = 0
        self.size = 0
        self._interest = interest
        self._readers: dict[bytes, int | set[int]] = {}
        self._oldest: list[bytes] = []
        self._cleared: list[dict[bytes, int | set[int]]] = []

    def __len__(self) -> int:
        return len(self._readers)

    @property
    def is_over_limit(self) -> bool:
        return self.size > self.max_bytes or 0 < self.max_keys < len(self._readers)

    @property
    def has_cleared_keys(self) -> bool:
        """Whether `free` has work to do."""
        return bool(self._cleared)

    def add(self, key: bytes, tracker_id: int) -> None:
        readers = self._readers.get(key)
        if readers is None:
            self._readers[key] = tracker_id
            self._interest.add(key)
            self.size += _KEY_BYTES + len(key)
        elif isinstance(readers, int):
            if readers == tracker_id:
                return
            self._readers[key] = {readers, tracker_id}
            self.size += _SET_BYTES + 2 * _READER_BYTES
        elif tracker_id in readers:
            return
        else:
            readers.add(tracker_id)
            self.size += _READER_BYTES
        self.items += 1

    def pop(self, key: bytes) -> Collection[int]:
        """Removes a key; returns the ids of its trackers."""
        readers = self._readers.pop(key, None)
        if readers is None:
            return ()
        self._interest.remove(key)
        self.size -= _size_of(key, readers)
        ids = (readers,) if isinstance(readers, int) else readers
        self.items -= len(ids)
        return ids

    def next_victim(self) -> bytes:
        """Returns a key that was among the oldest recently. The table must not be empty."""
        # Finding the first key of a dict passes all removed ones, so it is done for many at once.
        # An `OrderedDict` of a million keys would stop the node for half a second when it grows.
        while not self._oldest or self._oldest[-1] not in self._readers:
            if self._oldest:
                self._oldest.pop()
            else:
                self._oldest = [*islice(self._readers, _OLDEST_AT_ONCE)][::-1]
        return self._oldest.pop()

    def clear(self) -> None:
        """Removes all keys. `free` frees their memory later."""
        if self._readers:
            self._cleared.append(self._readers)
            self._readers = {}
            self._oldest = []
            self.items = self.size = 0

    def free(self, count: int) -> None:
        """Frees up to this many of the keys that `clear` has removed."""
        while self._cleared and count > 0:
            keys = self._cleared[-1]
            self._interest.remove(keys.popitem()[0])
            count -= 1
            if not keys:
                self._cleared.pop()
