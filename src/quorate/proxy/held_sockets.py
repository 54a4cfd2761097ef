"""Serves clients on listening sockets that systemd holds open while no proxy runs.

A *held socket* is inherited as sd_listen_fds(3) describes. It belongs to systemd, so the proxy only
closes its own descriptor. A shutdown, or removing a Unix socket's file, would close the port for
the next proxy too.

Between two proxies, new connections wait in the socket's backlog. That must not cause a duplicate:

1. A client connects and sends a write, which nobody reads.
2. The client times out, closes the connection, and resends the write on a new connection.
3. The next proxy finds both connections in the backlog.

So a connection that has waited and is already closed executes nothing. If it is still open, the
client's timeout has been running since its bytes arrived, and the proxy's timeout starts there too.
"""

import asyncio
import os
import socket
import struct
import sys
from collections.abc import Callable

from quorate.proxy.client_socket import ProxySocket
from quorate.runtime.net.tcp import keep_alive
from quorate.server.ports.accepting import Acceptor
from quorate.server.ports.listening import CannotListenError, shown_address
from quorate.wire.resp_limits import MIB

MAX_READ_AHEAD_BYTES = 8 * MIB
"""More than a closed connection can have left in the kernel's buffers, with Linux's defaults."""
_FIRST_DESCRIPTOR = 3
_LAST_DATA_RECEIVED_MS = struct.Struct("52xI")
"""`tcpi_last_data_recv` in `struct tcp_info` (linux/tcp.h)."""


class HeldSockets:
    """The sockets that this process has inherited, which may be none.

    Raises:
        CannotListenError: a descriptor is not a listening stream socket.
    """

    def __init__(self) -> None:
        count = os.environ.get("LISTEN_FDS", "")
        is_ours = os.environ.get("LISTEN_PID") == str(os.getpid()) and count.isdecimal()
        self.sockets = [_adopt(_FIRST_DESCRIPTOR + n) for n in range(int(count) if is_ours else 0)]
        self.tcp = [each for each in self.sockets if each.family != socket.AF_UNIX]
        self.addresses = tuple(shown_address(each.getsockname()) for each in self.tcp)
        self.paths = tuple(
            os.fsdecode(each.getsockname()).replace("\0", "@")  # as systemd writes abstract names
            for each in self.sockets
            if each not in self.tcp
        )
        self._acceptors: list[Acceptor] = []

    def has_path(self, path: str) -> bool:
        return os.path.realpath(path) in map(os.path.realpath, self.paths)

    def accept(self, protocol: Callable[[], ProxySocket], free_places: Callable[[], int]) -> None:
        """Accepts connections from now on. `Acceptor` describes the arguments."""
        for listening in self.sockets:
            acceptor = Acceptor(listening, protocol, free_places)
            acceptor.screen_backlog(lambda connection: _screen(connection, protocol))
            self._acceptors.append(acceptor)

    def close(self) -> None:
        """Leaves further connections to the next proxy."""
        for acceptor in self._acceptors:
            acceptor.stop_accepting()
        for listening in self.sockets:
            listening.close()


def _adopt(descriptor: int) -> socket.socket:
    problem = (
        f"descriptor {descriptor} in LISTEN_FDS is not a listening TCP or Unix stream socket: in "
        "the socket unit, use only ListenStream=, and leave Accept= off"
    )
    try:
        held = socket.socket(fileno=descriptor)
    except OSError as error:
        raise CannotListenError(problem) from error
    if not (
        held.family in {socket.AF_INET, socket.AF_INET6, socket.AF_UNIX}
        and held.type == socket.SOCK_STREAM
        and held.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
    ):
        held.close()
        raise CannotListenError(problem)
    held.setblocking(False)
    if held.family != socket.AF_UNIX:
        keep_alive(held)
    return held


def _screen(
    connection: socket.socket, protocol: Callable[[], ProxySocket]
) -> Callable[[], asyncio.Protocol] | None:
    """Returns how to serve a connection that has waited, or None if its client has closed it.

    This reads the input, because the end of a large input is sent only once there is room for it.
    """
    data = bytearray()
    try:
        waited_us = _waited_us(connection)
        while len(data) < MAX_READ_AHEAD_BYTES:
            if not (piece := connection.recv(MIB)):
                return None
            data += piece
    except BlockingIOError:
        pass
    except OSError:  # it was reset
        return None
    return (lambda: _WaitingInput(protocol(), bytes(data), waited_us)) if data else protocol


def _waited_us(connection: socket.socket) -> int:
    """Returns how long ago the last bytes arrived; 0 if the kernel does not record that."""
    if sys.platform != "linux" or connection.family == socket.AF_UNIX:
        return 0
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_DATA_RECEIVED_MS.size)
    return 1000 * int(_LAST_DATA_RECEIVED_MS.unpack(info)[0])


class _WaitingInput(asyncio.Protocol):
    """Hands a new transport to its `ProxySocket`, together with the input that was read ahead."""

    def __init__(self, protocol: ProxySocket, data: bytes, waited_us: int) -> None:
        self._protocol, self._data, self._waited_us = protocol, data, waited_us

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.set_protocol(self._protocol)
        self._protocol.connection_made(transport)
        self._protocol.data_received(self._data, self._waited_us)
