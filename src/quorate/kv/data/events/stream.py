"""Collects the events of the state machine until its node takes them."""

from collections.abc import Sequence
from typing import Final

from quorate.kv.data.events.records import (
    AllKeysChanged,
    Event,
    KeyChanged,
    KeysTracked,
    Published,
    StateChange,
)
from quorate.kv.data.journal import Journal
from quorate.slices import end_slice

RELEASED_AT_ONCE: Final = 2_000
"""The node handles this many events in a few milliseconds."""


class KeyInterest:
    """The key names, in any database, for which a node wants `KeyChanged` events.

    The node owns this object, so it survives when a snapshot replaces the machine. Keys are
    reference-counted because several node parts may want the same key: pair each `add` with a
    `remove`.
    """

    def __init__(self) -> None:
        self.is_active = False
        """Whether any key is wanted; read-only."""
        self._counts: dict[bytes | None, int] = {}
        self._provisional: list[bytes] = []

    def __contains__(self, key: bytes) -> bool:
        return key in self._counts or None in self._counts

    def add(self, key: bytes | None) -> None:
        """Asks for the changes of a key; None stands for all keys."""
        self._counts[key] = self._counts.get(key, 0) + 1
        self.is_active = True

    def remove(self, key: bytes | None) -> None:
        self._counts[key] -= 1
        if not self._counts[key]:
            del self._counts[key]
            self.is_active = bool(self._counts)

    def add_provisionally(self, keys: list[bytes]) -> None:
        """Adds keys temporarily, until the node takes the events and can add the keys itself."""
        self._provisional += keys
        for key in keys:
            self.add(key)

    def remove_provisional(self) -> None:
        while self._provisional:
            self.remove(self._provisional.pop())


class EventStream:
    """The events that the node has not taken yet."""

    def __init__(self, journal: Journal) -> None:
        self.has_listener = False
        """Whether the node listens. If not, events are discarded."""
        self.interest = KeyInterest()
        self.held: list[Event] = []
        """The events held back during the open recording. `Keyspace` drops or releases them."""
        self.reader = 0
        """The tracker on whose behalf the current write reads keys; 0 for none."""
        self.writer = 0
        """`KeyChanged.writer` for the current write."""
        self._journal = journal
        self._ready: list[Event] = []
        self._held_keys: set[bytes] = set()

    def __len__(self) -> int:
        return len(self._ready)

    @property
    def held_message_bytes(self) -> int:
        """The size of the held-back messages, which is equal on all nodes; see `add_message`."""
        return self._journal.message_bytes if self._journal.is_open else 0

    def add(self, event: Event) -> None:
        if self.has_listener:
            is_held = self._journal.is_open and isinstance(event, StateChange)
            (self.held if is_held else self._ready).append(event)

    def add_unless_repeated(self, event: Event) -> None:
        """Adds an event unless it equals the last one. It must not be a `StateChange`."""
        if not self._ready or self._ready[-1] != event:
            self.add(event)

    def add_message(self, message: Published) -> None:
        """Adds a message. A held-back message is counted whether or not the node listens."""
        if self._journal.is_open:
            self._journal.message_bytes += message.size
        self.add(message)

    def key_changed(self, key: bytes) -> None:
        """Reports a change if the node wants it. Consecutive changes to a key become one event.

        All changes to a key within a recording also become one event, because a recording may run
        for minutes.
        """
        if self.interest.is_active and key in self.interest:
            if self._journal.is_open:
                if key not in self._held_keys:
                    self._held_keys.add(key)
                    self.held.append(KeyChanged(key, self.writer))
                return
            events = self._ready
            last = events[-1] if events else None
            if not (
                isinstance(last, KeyChanged) and last.key == key and last.writer == self.writer
            ):
                events.append(KeyChanged(key, self.writer))

    def track_keys(self, keys: list[bytes], reader: int) -> None:
        self.interest.add_provisionally(keys)
        self._ready.append(KeysTracked(keys, reader))

    def all_keys_changed(self) -> None:
        self.add(AllKeysChanged())

    def drop_held(self) -> None:
        self.held.clear()
        self._held_keys.clear()

    def release_held(self) -> None:
        """Releases the held events in batches, pausing so that the node can handle each batch."""
        self._held_keys.clear()
        while self.held:
            self._ready += self.held[:RELEASED_AT_ONCE]
            del self.held[:RELEASED_AT_ONCE]
            if self.held:
                end_slice()

    def take(self) -> Sequence[Event]:
        """Removes and returns the ready events. May be called while an entry is paused."""
        if not self._ready:
            return ()
        self.interest.remove_provisional()
        events, self._ready = self._ready, []
        return events
