"""`SLOWLOG`: the last commands of this node that took long."""

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Final

from quorate.moving import Mover
from quorate.node.calls.shown_arguments import shown_arguments
from quorate.node.connections.connection import Connection, KeptArguments
from quorate.protocol.replies import Reply

MAX_SLOW_LOG_LENGTH: Final = 1024


class _SlowCommand:
    """One command. Under overload every command adds one, so its reply is built only on demand."""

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

    def moved(self, mover: Mover) -> "_SlowCommand":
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

    def reply(self) -> Reply:
        kept = self._arguments
        arguments = shown_arguments(kept) if isinstance(kept, list) else kept
        date_s = self._date_us // 1_000_000
        return [self._number, date_s, self._duration_us, arguments, self._address, self._name]


class SlowLog:
    """The entries, newest first.

    Attributes:
        threshold_us: a command that takes at least this long is added; none if it is negative.
        max_length: how many entries are kept; change it with `resize`.
    """

    def __init__(self) -> None:
        self.threshold_us = 10_000
        self.max_length = 128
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

    def newest(self, count: int | None) -> list[Reply]:
        """Returns this many entries as `SLOWLOG GET` shows them; all for None."""
        return [entry.reply() for entry in islice(self._entries, count)]

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.moving`."""
        for position in range(len(self._entries)):
            if position < len(self._entries):
                self._entries[position] = self._entries[position].moved(mover)
                yield

    def clear(self) -> None:
        self._entries.clear()
