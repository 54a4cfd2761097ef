"""Keyspace notifications: publishes key changes under Redis's event names, if enabled.

Change feeds receive every event, regardless of `notify-keyspace-events`.

An event is reported after its change, when it is too late to reject the work. Only pattern matching
can take long. If matching exceeds the work ceiling, the entry's remaining events are dropped. The
nodes then disconnect their subscribers, so that no subscriber sees a gap.
"""

from collections.abc import Sequence
from typing import Final, Protocol

from quorate.kv.data.events.records import MessagesDropped
from quorate.kv.data.events.stream import EventStream
from quorate.kv.data.events.subscribers import Publisher
from quorate.kv.errors import RefusedError
from quorate.kv.work import ENTRY_STEPS


class EventClass:
    """The bits of `notify-keyspace-events`. Snapshots store them, so level 7 fixes the values."""

    KEYSPACE: Final = 1 << 0
    KEYEVENT: Final = 1 << 1
    """`KEYSPACE` and `KEYEVENT` select the channels on which events are published."""
    GENERIC: Final = 1 << 2
    STRING: Final = 1 << 3
    LIST: Final = 1 << 4
    SET: Final = 1 << 5
    HASH: Final = 1 << 6
    SORTED_SET: Final = 1 << 7
    EXPIRED: Final = 1 << 8
    EVICTED: Final = 1 << 9
    STREAM: Final = 1 << 10
    MODULE: Final = 1 << 11
    """No event belongs to this class."""
    NEW: Final = 1 << 12


_CHANNELS: Final = EventClass.KEYSPACE | EventClass.KEYEVENT
_ALL: Final = EventClass.NEW - EventClass.GENERIC
"""The classes of the letter `A`: all below `NEW`."""
_LETTERS: Final = {
    "A": _ALL,
    "g": EventClass.GENERIC,
    "$": EventClass.STRING,
    "l": EventClass.LIST,
    "s": EventClass.SET,
    "h": EventClass.HASH,
    "z": EventClass.SORTED_SET,
    "x": EventClass.EXPIRED,
    "e": EventClass.EVICTED,
    "t": EventClass.STREAM,
    "d": EventClass.MODULE,
    "n": EventClass.NEW,
    "K": EventClass.KEYSPACE,
    "E": EventClass.KEYEVENT,
}
"""The class letters, in the order in which Redis shows them."""


def parse_classes(text: bytes) -> int:
    """Parses a value of `notify-keyspace-events`."""
    letters = set(text.decode("latin-1"))
    if not letters <= {"m", *_LETTERS}:
        raise RefusedError("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
    if "m" in letters:
        raise RefusedError("the class 'm' is not supported: reads do not pass through the log")
    classes = 0
    for letter in letters:
        classes |= _LETTERS[letter]
    return classes


def show_classes(classes: int) -> str:
    """Returns the text that `parse_classes` turns into these classes."""
    text = ""
    for letter, bits in _LETTERS.items():
        if classes & bits == bits:
            text += letter
            classes &= ~bits
    return text


class Recorder(Protocol):
    """The interface of `FeedStreams` that the notifier uses."""

    def record(self, event: bytes, key: bytes, database: object) -> int: ...


class _OverBudgetError(Exception):
    """The current entry's events have used up their work budget."""


class Notifier:
    """Receives the keyspace events of all databases.

    Args:
        databases: the keyspace's own list, indexed by database number.
    """

    def __init__(
        self, publisher: Publisher, events: EventStream, databases: Sequence[object]
    ) -> None:
        self.is_active = False
        """Whether any event is published or recorded; read-only."""
        self.reports_sets = False
        """Whether a plain `SET` publishes events, apart from `expired`; read-only."""
        self.max_held_bytes = 0
        """Events are dropped once a recording holds this many message bytes; 0 for no limit."""
        self._classes = 0  # the setting, or 0 if it enables no events
        self._recorder: Recorder | None = None
        self._publisher = publisher
        self._events = events
        self._databases = databases
        self._max_steps = 0
        self._entry_steps = 0  # work spent on publishing in this entry
        self._untaken_steps = 0

    def configure(self, classes: int, max_steps: int, recorder: Recorder | None) -> None:
        """Sets `notify-keyspace-events`, the per-command work ceiling, and the feeds."""
        self._classes = classes if classes & _CHANNELS and classes & ~_CHANNELS else 0
        self._recorder = recorder
        self.is_active = self._classes != 0 or recorder is not None
        self.reports_sets = bool(self._classes & (EventClass.STRING | EventClass.NEW))
        self._max_steps = ENTRY_STEPS + max_steps

    def begin_entry(self) -> None:
        self._entry_steps = self._untaken_steps = 0

    def take_steps(self) -> int:
        """Returns the work of publishing and recording since the last call in this entry."""
        steps, self._untaken_steps = self._untaken_steps, 0
        return steps

    def notify(self, event_class: int, event: bytes, key: bytes, database: object) -> None:
        """Reports a change of a key in a `Database`. It may pause, and never fails."""
        if self._recorder is not None:
            steps = self._recorder.record(event, key, database)
            self._untaken_steps += steps
        if self._classes & event_class:
            before = self._entry_steps
            self._publish(event, key, self._databases.index(database))
            self._untaken_steps += self._entry_steps - before

    def _publish(self, event: bytes, key: bytes, number: int) -> None:
        classes, publisher = self._classes, self._publisher
        try:
            if classes & EventClass.KEYSPACE:
                publisher.publish(b"__keyspace@%d__:%b" % (number, key), event, self._spend)
            if classes & EventClass.KEYEVENT:
                publisher.publish(b"__keyevent@%d__:%b" % (number, event), key, self._spend)
        except _OverBudgetError:
            publisher.omit()
            self._events.add_unless_repeated(MessagesDropped())

    def _spend(self, steps: int) -> None:
        if self._entry_steps + steps > self._max_steps:
            self._entry_steps = max(self._entry_steps, self._max_steps)
            raise _OverBudgetError
        if 0 < self.max_held_bytes < self._events.held_message_bytes:
            raise _OverBudgetError
        self._entry_steps += steps
