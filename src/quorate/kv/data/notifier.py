"""Key-space events: each change of a key is named as Redis names it, and published if wanted."""

from typing import Final


class EventClass:
    """The classes of key-space events, as bits of `notify-keyspace-events`."""

    GENERIC: Final = 1 << 2
    STRING: Final = 1 << 3
    LIST: Final = 1 << 4
    SET: Final = 1 << 5
    HASH: Final = 1 << 6
    SORTED_SET: Final = 1 << 7
    EXPIRED: Final = 1 << 8
    EVICTED: Final = 1 << 9
    STREAM: Final = 1 << 10
    NEW: Final = 1 << 14


class Notifier:
    """Receives the key-space events of all databases.

    Attributes:
        classes: the classes of the events that are published; read-only.
    """

    def __init__(self) -> None:
        self.classes = 0

    def notify(self, event_class: int, event: bytes, key: bytes, database: object) -> None:
        """Reports a change that was made. It never fails."""
