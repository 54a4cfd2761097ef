"""Accepts the connections of a listening socket, many in each iteration of the event loop.

uvloop's own servers accept one connection per iteration. An iteration of a busy node takes many
milliseconds, so a thousand clients would wait for many seconds.

A port that is full makes room by closing its oldest connection that has not identified itself. A
new connection needs a few iterations for that, and the connections that follow must not push it out
in the meantime. So each iteration fills only a part of the port's free places, and a full port
accepts one connection per iteration. This also keeps the port within its file descriptors.
"""

import asyncio
import logging
import socket
from collections.abc import Callable
from functools import partial

from quorate.runtime.background import report_failure

MAX_ACCEPTS = 128
"""The most connections accepted in one iteration. Setting them up takes about 10 ms."""
ITERATIONS_TO_FILL = 8
"""Filling the free places of a port takes at least this many iterations."""
RETRY_S = 1.0
"""The pause after an error such as too many open files. Connections wait in the backlog."""

log = logging.getLogger("quorate")


class Acceptor:
    """Accepts connections from its creation until it is closed. It does not own the socket.

    Args:
        protocol: creates the protocol for a connection.
        free_places: returns how many more connections the port can hold.
    """

    def __init__(
        self,
        listening: socket.socket,
        protocol: Callable[[], asyncio.BaseProtocol],
        free_places: Callable[[], int],
    ) -> None:
        self._listening = listening
        self._protocol = protocol
        self._free_places = free_places
        self._loop = asyncio.get_running_loop()
        self._opening: set[asyncio.Task[None]] = set()
        self._is_closed = False
        self._watch()

    def close(self) -> None:
        """Stops accepting. Call this before closing the socket."""
        if not self._is_closed:
            self._is_closed = True
            self._loop.remove_reader(self._listening.fileno())

    def _watch(self) -> None:
        if not self._is_closed:
            self._loop.add_reader(self._listening.fileno(), self._accept)

    def _accept(self) -> None:
        for _ in range(max(1, min(MAX_ACCEPTS, self._free_places() // ITERATIONS_TO_FILL))):
            try:
                connection, _ = self._listening.accept()
            except BlockingIOError, ConnectionError:  # none is waiting, or it was reset
                return
            except OSError as error:
                log.warning("cannot accept connections for %g s: %s", RETRY_S, error.strerror)
                self._loop.remove_reader(self._listening.fileno())
                self._loop.call_later(RETRY_S, self._watch)
                return
            connection.setblocking(False)
            task = self._loop.create_task(self._open(connection))
            self._opening.add(task)
            task.add_done_callback(partial(self._opened, connection))

    async def _open(self, connection: socket.socket) -> None:
        if self._is_closed:
            connection.close()
            return
        try:
            await self._loop.connect_accepted_socket(self._protocol, connection)
        except OSError:  # macOS rejects socket options after a reset
            connection.close()

    def _opened(self, connection: socket.socket, task: asyncio.Task[None]) -> None:
        self._opening.remove(task)
        if task.cancelled():  # the event loop is shutting down
            connection.close()
        report_failure(task)
