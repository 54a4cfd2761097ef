"""`MONITOR`: clients that get a line for each command that this node accepts.

The lines wait here, and go to a connection only as fast as its client reads. So a monitor takes
little of the memory for replies, which all clients share. A monitor that falls too far behind is
disconnected, as is one that has lost the permission.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.kv.errors import CommandError
from quorate.kv.table.definition import Command
from quorate.node.connections.connection import Connection
from quorate.node.connections.shown_arguments import shown_arguments

MAX_MONITORS: Final = 8
MAX_MONITOR_BYTES: Final = 8 * 1024 * 1024
"""Of the lines that wait for one monitor."""
MONITOR_WORDS: Final = 128
MONITOR_WORD_BYTES: Final = 1024
_DELIVERY_BYTES: Final = 256 * 1024
_LINE_BYTES: Final = 56
"""Memory of a line, without its own bytes."""

_NAMED = {"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r", "\t": "\\t", "\a": "\\a", "\b": "\\b"}
_ESCAPES: Final = [
    _NAMED.get(chr(byte), chr(byte) if 0x20 <= byte < 0x7F else f"\\x{byte:02x}")
    for byte in range(256)
]


class _Monitor:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.lines: deque[bytes] = deque()
        self.size = 0

    @property
    def can_deliver(self) -> bool:
        connection = self.connection
        is_ready = connection.is_writable and connection.is_idle and not connection.closing
        return is_ready and bool(self.lines)

    def deliver(self) -> None:
        lines: list[bytes] = []
        rest = self.size - _DELIVERY_BYTES
        while self.lines and self.size > rest:
            lines.append(self.lines.popleft())
            self.size -= _LINE_BYTES + len(lines[-1])
        self.connection.answer(b"".join(lines))


class Monitors:
    """The monitors of one node.

    Attributes:
        count: how many there are; read-only.
    """

    def __init__(self) -> None:
        self.count = 0
        self._monitors: dict[int, _Monitor] = {}

    def add(self, connection: Connection) -> None:
        """Executes `MONITOR`."""
        if connection.id not in self._monitors:
            if self.count >= MAX_MONITORS:
                raise CommandError(
                    f"this node has {MAX_MONITORS} monitors already: CLIENT LIST shows them with "
                    "flags=O, and CLIENT KILL ends one"
                )
            self._monitors[connection.id] = _Monitor(connection)
            self.count += 1
        connection.state.is_monitor = True

    def remove(self, connection_id: int) -> None:
        """Drops a monitor and its lines, if the connection is one."""
        if self._monitors.pop(connection_id, None) is not None:
            self.count -= 1

    def show(
        self, client: Connection, command: Command, arguments: list[bytes], date_us: int
    ) -> None:
        """Queues the line for a call, unless it is one of `@admin`, which Redis hides too."""
        if "admin" in command.permission(arguments)[1]:
            return
        line = _line(client, arguments, date_us)
        for monitor in self._monitors.values():
            if monitor.size <= MAX_MONITOR_BYTES:  # otherwise `deliver` ends it
                monitor.lines.append(line)
                monitor.size += _LINE_BYTES + len(line)

    @property
    def has_work(self) -> bool:
        """Whether `deliver` has something to do."""
        return self.count > 0 and any(
            monitor.can_deliver or monitor.size > MAX_MONITOR_BYTES
            for monitor in self._monitors.values()
        )

    def deliver(
        self, may_monitor: Callable[[Connection], bool], active: dict[int, Connection]
    ) -> list[int]:
        """Gives lines to the connections that have room; returns the ids of those to end.

        Args:
            may_monitor: whether the user of a connection has the permission.
            active: gets the connections that have something to send, by id.
        """
        ended: list[int] = []
        for connection_id, monitor in list(self._monitors.items()):
            if monitor.size > MAX_MONITOR_BYTES or not may_monitor(monitor.connection):
                self.remove(connection_id)
                ended.append(connection_id)
            elif monitor.can_deliver:
                monitor.deliver()
                active[connection_id] = monitor.connection
        return ended


def _line(client: Connection, arguments: list[bytes], date_us: int) -> bytes:
    shown = shown_arguments(arguments, MONITOR_WORDS, MONITOR_WORD_BYTES)
    quoted = '" "'.join([word.decode("latin-1").translate(_ESCAPES) for word in shown])
    seconds, microseconds = divmod(date_us, 1_000_000)
    origin = f"{client.state.database or 0} {client.addresses[0]}"
    return f'+{seconds}.{microseconds:06} [{origin}] "{quoted}"\r\n'.encode()
