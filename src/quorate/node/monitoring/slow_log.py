"""Records this node's slow commands for `SLOWLOG`, and its latency events for `LATENCY`."""

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Final

from quorate.defragmentation import Mover
from quorate.node.calls.shown_arguments import shown_arguments
from quorate.node.connections.connection import Connection, KeptArguments
from quorate.protocol.replies import Reply

MAX_SLOW_LOG_LENGTH: Final = 1024

MAX_LATENCY_SAMPLES: Final = 160
COMMAND: Final = "command"
LOG_SYNC: Final = "log-sync"


class _SlowCommand:
    """A slow log entry. Its reply is built lazily, since under overload all commands are slow."""

    def __init__(
        self,
        number: int,
        date_us: int,
        duration_us: int,
        arguments: KeptArguments,
        address: str,
        name: bytes,
    ) -> None:
        self._number = number
        self._date_us = date_us
        self._duration_us = duration_us
        self._arguments = arguments
        self._address = address
        self._name = name

    def moved(self, mover: Mover) -> _SlowCommand:
        mover.keep(self)
        words = [*map(mover.string, self._arguments)]
        return _SlowCommand(
            mover.integer(self._number),
            mover.integer(self._date_us),
            mover.integer(self._duration_us),
            words if isinstance(self._arguments, list) else tuple(words),
            self._address,
            self._name,
        )

    def reply(self, *, shows_arguments: bool) -> Reply:
        kept = self._arguments
        arguments = shown_arguments(kept) if isinstance(kept, list) else kept
        if not shows_arguments:
            arguments = arguments[:1]
        date_s = self._date_us // 1_000_000
        return [self._number, date_s, self._duration_us, arguments, self._address, self._name]


class SlowLog:
    """Holds the most recent slow commands, newest first."""

    def __init__(self) -> None:
        self.threshold_us = 10_000
        """Commands that take at least this long are logged. A negative value disables the log."""
        self.max_length = 128
        """The maximum number of entries. Change it with `resize`."""
        self._entries: deque[_SlowCommand] = deque(maxlen=self.max_length)
        self._added = 0

    @property
    def added(self) -> int:
        """How many entries have ever been added."""
        return self._added

    def resize(self, max_length: int) -> None:
        self.max_length = max_length
        self._entries = deque(islice(self._entries, max_length), maxlen=max_length)

    def add(
        self, arguments: KeptArguments, client: Connection, *, duration_us: int, date_us: int
    ) -> None:
        address, name = client.addresses[0], client.state.name
        self._entries.appendleft(
            _SlowCommand(self._added, date_us, duration_us, arguments, address, name)
        )
        self._added += 1

    def __len__(self) -> int:
        return len(self._entries)

    def newest(self, count: int | None, *, shows_arguments: bool) -> list[Reply]:
        """Returns this many entries as `SLOWLOG GET` shows them; all for None."""
        return [
            entry.reply(shows_arguments=shows_arguments) for entry in islice(self._entries, count)
        ]

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.defragmentation`."""
        for position in range(len(self._entries)):
            if position < len(self._entries):
                self._entries[position] = self._entries[position].moved(mover)
                yield

    def clear(self) -> None:
        self._entries.clear()


class LatencySeries:
    """The history of one event."""

    def __init__(self) -> None:
        self.samples: deque[tuple[int, int]] = deque(maxlen=MAX_LATENCY_SAMPLES)
        """Pairs of a Unix time in seconds and the longest duration in that second; oldest first."""
        self.longest_ms = 0
        """The longest duration ever seen, including dropped samples."""


class LatencyEvents:
    """The histories of all events."""

    def __init__(self) -> None:
        self.threshold_ms = 0
        """Events that take at least this long are recorded. 0 disables recording."""
        self.series: dict[str, LatencySeries] = {}

    def note(self, event: str, *, duration_us: int, date_us: int) -> None:
        if self.threshold_ms == 0 or duration_us < self.threshold_ms * 1000:
            return
        if event not in self.series:
            self.series[event] = LatencySeries()
        series, date_s, duration_ms = self.series[event], date_us // 1_000_000, duration_us // 1000
        if series.samples and series.samples[-1][0] == date_s:
            duration_ms = max(duration_ms, series.samples.pop()[1])
        series.samples.append((date_s, duration_ms))
        series.longest_ms = max(series.longest_ms, duration_ms)
