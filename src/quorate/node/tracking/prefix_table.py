"""The prefixes of trackers in broadcast mode, and the changed keys that they have yet to get."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.errors import RefusedError, printable
from quorate.node.connections.tracker import Tracker

MAX_PREFIX_BYTES: Final = 1024
"""A changed key costs one look-up for each length that a prefix has."""
MAX_PREFIXES_OF_CONNECTION: Final = 256
MAX_PREFIXES: Final = 65_536
"""Of all connections of a node; a prefix counts once for each connection that has it."""

ChangedKeys = dict[bytes, int]
"""For each key, the id of the tracker that has made all its changes; else 0."""


class PrefixTable:
    """The ids of trackers by prefix.

    Args:
        interest: has all keys while there is a prefix.
    """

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
        """Refuses new prefixes of a connection if they overlap, or exceed a limit."""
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
