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
import select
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

type NewProtocol = Callable[[], asyncio.BaseProtocol]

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
        protocol: NewProtocol,
        free_places: Callable[[], int],
    ) -> None:
        self._listening = listening
        self._protocol = protocol
        self._free_places = free_places
        self._loop = asyncio.get_running_loop()
        self._opening: set[asyncio.Task[None]] = set()
        self._screen: Callable[[socket.socket], NewProtocol | None] | None = None
        self._is_accepting = True
        self._is_closed = False
        self._watch()

    def screen_backlog(self, screen: Callable[[socket.socket], NewProtocol | None]) -> None:
        """Lets `screen` choose each connection's protocol, until the backlog is first empty.

        A connection for which it returns None is closed.
        """
        self._screen = screen
        self._accept()

    def stop_accepting(self) -> None:
        """Like `close`, but still sets up the connections that were just accepted."""
        if self._is_accepting:
            self._is_accepting = False
            self._loop.remove_reader(self._listening.fileno())

    def close(self) -> None:
        """Stops accepting. Call this before closing the socket."""
        self.stop_accepting()
        self._is_closed = True

    def _watch(self) -> None:
        if self._is_accepting:
            self._loop.add_reader(self._listening.fileno(), self._accept)

    def _accept(self) -> None:
        for _ in range(max(1, min(MAX_ACCEPTS, self._free_places() // ITERATIONS_TO_FILL))):
            try:
                connection, _ = self._listening.accept()
            except BlockingIOError:  # none is waiting
                self._screen = None
                return
            except ConnectionError:  # it was reset
                continue
            except OSError as error:
                log.warning("cannot accept connections for %g s: %s", RETRY_S, error.strerror)
                self._loop.remove_reader(self._listening.fileno())
                self._loop.call_later(RETRY_S, self._watch)
                return
            connection.setblocking(False)
            protocol = self._protocol if self._screen is None else self._screen(connection)
            if protocol is None:
                connection.close()
                continue
            task = self._loop.create_task(self._open(connection, protocol))
            self._opening.add(task)
            task.add_done_callback(partial(self._opened, connection))
        if self._screen is not None and not select.select([self._listening], [], [], 0)[0]:
            self._screen = None  # this iteration's last connection has emptied the backlog

    async def _open(self, connection: socket.socket, protocol: NewProtocol) -> None:
        if self._is_closed:
            connection.close()
            return
        try:
            await self._loop.connect_accepted_socket(protocol, connection)
        except OSError:  # macOS rejects socket options after a reset
            connection.close()

    def _opened(self, connection: socket.socket, task: asyncio.Task[None]) -> None:
        self._opening.remove(task)
        if task.cancelled():  # the event loop is shutting down
            connection.close()
        report_failure(task)
