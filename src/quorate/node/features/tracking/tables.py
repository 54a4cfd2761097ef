"""Records which tracking clients may have cached which keys, or prefixes in broadcast mode.

When a client stops tracking, its entries stay in the key table until their keys change or are
evicted, so stopping takes no time. As in Redis, keys are identified by name alone, regardless of
their database.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from itertools import islice
from typing import Final

from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.errors import RefusedError, printable
from quorate.node.connections.state import Tracker

DEFAULT_MAX_KEYS: Final = 1_000_000
_OLDEST_AT_ONCE: Final = 1_000
_KEY_BYTES: Final = 200
_SET_BYTES: Final = 100
_READER_BYTES: Final = 60
"""Measured memory of a key without its own bytes, and what several readers add to it."""

MAX_PREFIX_BYTES: Final = 1024
"""The maximum prefix length. A changed key costs one lookup per distinct prefix length."""
MAX_PREFIXES_OF_CONNECTION: Final = 256
MAX_PREFIXES: Final = 65_536
"""The maximum number of prefixes per node. A prefix counts once per connection that tracks it."""
ChangedKeys = dict[bytes, int]
"""For each key, the id of the tracker that has made all its changes; else 0."""


def _size_of(key: bytes, readers: int | set[int]) -> int:
    shared = 0 if isinstance(readers, int) else _SET_BYTES + _READER_BYTES * len(readers)
    return _KEY_BYTES + len(key) + shared


class KeyTable:
    """The ids of trackers by key, oldest key first."""

    def __init__(self, interest: KeyInterest, max_bytes: int) -> None:
        self.max_keys = DEFAULT_MAX_KEYS
        """`tracking-table-max-keys`; 0 for no limit."""
        self.max_bytes = max_bytes
        self.items = 0
        """How many pairs of key and tracker there are; read-only."""
        self.size = 0
        """Their memory in bytes; read-only."""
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
        # Finding a dict's first key scans past all deleted entries, so fetch many keys at once. An
        # `OrderedDict` of a million keys would stall the node for half a second when it grows.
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


class PrefixTable:
    """Tracker ids by prefix. While any prefix is tracked, the machine reports all changed keys."""

    def __init__(self, interest: KeyInterest) -> None:
        self._interest = interest
        self._trackers: dict[bytes, set[int]] = {}
        self._lengths: Counter[int] = Counter()
        self._count = 0
        self._changed: dict[bytes, ChangedKeys] = {}

    def __len__(self) -> int:
        return len(self._trackers)

    @property
    def has_changes(self) -> bool:
        return bool(self._changed)

    def check(self, present: Iterable[bytes], new: list[bytes]) -> None:
        """Rejects a connection's new prefixes if they overlap, or exceed a limit."""
        existing = sorted(present)
        if len(existing) + len(new) > MAX_PREFIXES_OF_CONNECTION:
            raise RefusedError(f"a connection tracks up to {MAX_PREFIXES_OF_CONNECTION} prefixes")
        if self._count + len(new) > MAX_PREFIXES:
            raise RefusedError(f"the connections of a node track up to {MAX_PREFIXES} prefixes")
        for position, prefix in enumerate(new):
            if len(prefix) > MAX_PREFIX_BYTES:
                raise RefusedError(f"a prefix cannot be longer than {MAX_PREFIX_BYTES} bytes")
            _check_overlap(prefix, existing, "an existing")
            _check_overlap(prefix, new[position + 1 :], "another provided")

    def add(self, tracker: Tracker, prefix: bytes) -> None:
        if prefix in tracker.prefixes:
            return
        tracker.prefixes.add(prefix)
        self._count += 1
        if prefix not in self._trackers:
            self._trackers[prefix] = set()
            self._lengths[len(prefix)] += 1
            self._interest.add(None)
        self._trackers[prefix].add(tracker.id)

    def remove(self, tracker: Tracker) -> None:
        """Removes all prefixes of a tracker."""
        self._count -= len(tracker.prefixes)
        for prefix in tracker.prefixes:
            trackers = self._trackers[prefix]
            trackers.remove(tracker.id)
            if not trackers:
                del self._trackers[prefix]
                self._changed.pop(prefix, None)
                self._interest.remove(None)
                self._lengths[len(prefix)] -= 1
                if not self._lengths[len(prefix)]:
                    del self._lengths[len(prefix)]

    def note_change(self, key: bytes, writer: int) -> None:
        """Keeps a key for `take_changes` under each of its prefixes; see `KeyChanged`."""
        for length in self._lengths:
            prefix = key[:length]
            if prefix in self._trackers:
                keys = self._changed.setdefault(prefix, {})
                keys[key] = writer if keys.get(key, writer) == writer else 0

    def take_changes(self) -> list[tuple[ChangedKeys, list[int]]]:
        """Returns, for each prefix with changes since the last call, its keys and its trackers."""
        changed, self._changed = self._changed, {}
        return [(keys, [*self._trackers[prefix]]) for prefix, keys in changed.items()]


def _check_overlap(prefix: bytes, others: list[bytes], which: str) -> None:
    for other in others:
        if prefix.startswith(other) or other.startswith(prefix):
            raise RefusedError(
                f"Prefix '{printable(prefix)}' overlaps with {which} prefix '{printable(other)}'. "
                "Prefixes for a single client must not overlap."
            )
