"""`SLOWLOG`: the last commands of this node that took long."""

from collections import deque
from itertools import islice
from typing import Final

from quorate.kv.errors import CommandError
from quorate.kv.table.help import help_on
from quorate.node.connections.connection import Connection, KeptArguments
from quorate.node.connections.requests import printable
from quorate.node.connections.shown_arguments import shown_arguments
from quorate.protocol.integers import is_integer
from quorate.protocol.replies import OK, Reply

MAX_SLOW_LOG_LENGTH: Final = 1024
_DEFAULT_COUNT: Final = 10
_HELP = {
    "GET [<count>]": (
        "Return the newest <count> entries (default: 10, -1 means all). Each has an id, a "
        "timestamp, the time in microseconds, the arguments, the client's address and its name."
    ),
    "LEN": "Return the length of the slowlog.",
    "RESET": "Reset the slowlog.",
}


class _Entry:
    """One command. Under overload every command makes one, so its reply is made only on demand."""

    def __init__(
        self,
        number: int,
        date_us: int,
        duration_us: int,
        arguments: KeptArguments,
        client: Connection,
    ) -> None:
        self._number = number
        self._date_us = date_us
        self._duration_us = duration_us
        self._words = arguments
        self._address = client.addresses[0]
        self._name = client.state.name

    def reply(self) -> Reply:
        arguments = shown_arguments(self._words) if isinstance(self._words, list) else self._words
        date_s = self._date_us // 1_000_000
        return [self._number, date_s, self._duration_us, arguments, self._address, self._name]


class SlowLog:
    """The entries, newest first.

    Attributes:
        threshold_us: a command that takes at least this long is added; none if it is negative.
        max_length: read-only.
    """

    def __init__(self) -> None:
        self.threshold_us = 10_000
        self.max_length = 128
        self._entries: deque[_Entry] = deque(maxlen=self.max_length)
        self._added = 0

    @property
    def added(self) -> int:
        """How many entries there have been."""
        return self._added

    def resize(self, max_length: int) -> None:
        self.max_length = max_length
        self._entries = deque(islice(self._entries, max_length), maxlen=max_length)

    def add(
        self, arguments: KeptArguments, client: Connection, *, duration_us: int, date_us: int
    ) -> None:
        self._entries.appendleft(_Entry(self._added, date_us, duration_us, arguments, client))
        self._added += 1

    def execute(self, arguments: list[bytes]) -> Reply:
        """Executes `SLOWLOG`."""
        subcommand = arguments[1].upper()
        if subcommand == b"GET":
            return [entry.reply() for entry in islice(self._entries, _count(arguments))]
        if subcommand not in {b"HELP", b"LEN", b"RESET"}:
            raise CommandError(f"unknown subcommand '{printable(arguments[1])}'. Try SLOWLOG HELP.")
        if len(arguments) > 2:
            name = subcommand.decode().lower()
            raise CommandError(f"wrong number of arguments for 'slowlog|{name}' command")
        if subcommand == b"RESET":
            self._entries.clear()
            return OK
        return len(self._entries) if subcommand == b"LEN" else help_on("SLOWLOG", _HELP)


def _count(arguments: list[bytes]) -> int:
    """Returns how many entries `SLOWLOG GET` asks for."""
    if len(arguments) == 2:
        return _DEFAULT_COUNT
    if len(arguments) > 3:
        raise CommandError(
            f"unknown subcommand or wrong number of arguments for '{printable(arguments[1])}'. "
            "Try SLOWLOG HELP."
        )
    if not is_integer(arguments[2]) or int(arguments[2]) < -1:
        raise CommandError("count should be greater than or equal to -1")
    return MAX_SLOW_LOG_LENGTH if arguments[2] == b"-1" else int(arguments[2])
