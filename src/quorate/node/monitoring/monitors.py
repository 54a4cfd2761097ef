"""`MONITOR`: clients that get a line for each command that this node accepts.

The lines are pushes, so a monitor that falls too far behind is disconnected. A monitor that
loses its permission is disconnected too.
"""

from collections.abc import Callable
from typing import Final

from quorate.kv.definitions.definition import Definition
from quorate.kv.errors import RefusedError
from quorate.node.calls.shown_arguments import shown_arguments
from quorate.node.connections.connection import Connection
from quorate.protocol.addresses import unix_path

MAX_MONITORS: Final = 8
MONITOR_ARGUMENTS: Final = 128
MONITOR_ARGUMENT_BYTES: Final = 1024

_NAMED = {"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r", "\t": "\\t", "\a": "\\a", "\b": "\\b"}
_ESCAPES: Final = [
    _NAMED.get(chr(byte), chr(byte) if 0x20 <= byte < 0x7F else f"\\x{byte:02x}")
    for byte in range(256)
]


class Monitors:
    """The monitors of one node."""

    def __init__(self) -> None:
        self.count = 0
        self._monitors: dict[int, Connection] = {}
        self._own_lines: list[bytes] = []

    def add(self, connection: Connection) -> None:
        """Executes `MONITOR`."""
        if connection.id not in self._monitors:
            if self.count >= MAX_MONITORS:
                raise RefusedError(
                    f"this node has {MAX_MONITORS} monitors already: CLIENT LIST shows them with "
                    "flags=O, and CLIENT KILL ends one"
                )
            self._monitors[connection.id] = connection
            self.count += 1
        connection.state.is_monitor = True

    def remove(self, connection: Connection) -> None:
        """Drops a monitor, if the connection is one."""
        if self._monitors.pop(connection.id, None) is not None:
            self.count -= 1
            self._own_lines.clear()

    def show(
        self, client: Connection, command: Definition, arguments: list[bytes], date_us: int
    ) -> None:
        """Sends a command's line to the monitors. As in Redis, `@admin` commands are hidden."""
        if "admin" in command.permission(arguments)[1]:
            return
        line = _line(client, arguments, date_us)
        for monitor in self._monitors.values():
            if monitor is client:
                self._own_lines.append(line)
            elif not monitor.state.muted_requests:
                monitor.push(line)

    def show_own_calls(self, client: Connection) -> None:
        """Sends a monitor the lines for its own commands, after the replies to those commands."""
        if self._own_lines and not client.state.muted_requests:
            client.activate()  # its permission is checked in the next turn
            for line in self._own_lines:
                client.push(line)
        self._own_lines.clear()

    def forbidden(self, may_monitor: Callable[[Connection], bool]) -> list[int]:
        """Returns the ids of the monitors that have lost the permission."""
        return [each.id for each in self._monitors.values() if not may_monitor(each)]


def _line(client: Connection, arguments: list[bytes], date_us: int) -> bytes:
    shown = shown_arguments(arguments, MONITOR_ARGUMENTS, MONITOR_ARGUMENT_BYTES)
    quoted = '" "'.join([word.decode("latin-1").translate(_ESCAPES) for word in shown])
    seconds, microseconds = divmod(date_us, 1_000_000)
    path = unix_path(client.addresses[0])
    address = f"unix:{path}" if path else client.addresses[0]
    origin = f"{client.state.database or 0} {address}"
    return f'+{seconds}.{microseconds:06} [{origin}] "{quoted}"\r\n'.encode()
