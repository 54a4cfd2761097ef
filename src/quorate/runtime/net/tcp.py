"""Keepalive and unsent data of TCP connections.

Keepalive: both ends of a connection probe it while it is idle. Firewalls, address translators and
load balancers forget connections that are idle for some minutes (350 s at Amazon, 240 s at Azure),
and then drop their packets. Probes prevent that, and end a connection to a machine that has failed.

Unsent data: a socket takes megabytes at once, which a slow line carries for minutes. Meanwhile the
only sign of progress is that the system keeps fewer bytes for retransmission.
"""

import contextlib
import fcntl
import socket
import struct
import sys
import termios

KEEPALIVE_IDLE_S = 30
"""A connection is probed when it has been idle for this time."""
KEEPALIVE_INTERVAL_S = 30
"""The pause between two probes."""
KEEPALIVE_PROBES = 9
"""Unanswered probes that end the connection, after 5 minutes of silence."""

if sys.platform == "darwin":
    _IDLE = socket.TCP_KEEPALIVE
    _SO_NWRITE = 0x1024  # sys/socket.h; Python has no name for it

    def unacknowledged_bytes(connection: socket.socket) -> int:
        """Returns how many bytes the system still has to send or retransmit."""
        return connection.getsockopt(socket.SOL_SOCKET, _SO_NWRITE)

else:
    _IDLE = socket.TCP_KEEPIDLE

    def unacknowledged_bytes(connection: socket.socket) -> int:
        """Returns how many bytes the system still has to send or retransmit."""
        return _ask(connection, termios.TIOCOUTQ)  # tcp(7) calls it SIOCOUTQ


def has_unread_input(connection: socket.socket) -> bool:
    """Whether bytes have arrived that were not read."""
    return _ask(connection, termios.FIONREAD) > 0


def _ask(connection: socket.socket, request: int) -> int:
    (size,) = struct.unpack("i", fcntl.ioctl(connection, request, bytes(4)))
    return int(size)


def keep_alive(
    connection: socket.socket,
    *,
    idle_s: int = KEEPALIVE_IDLE_S,
    interval_s: int = KEEPALIVE_INTERVAL_S,
    probes: int = KEEPALIVE_PROBES,
) -> None:
    """Makes the system probe an idle connection, and end it if the probes are not answered.

    On Linux a busy connection ends too, when sent data is not acknowledged for the same time.
    Otherwise the system would retransmit it for a quarter of an hour.

    On Linux connections inherit these options from the listening socket (`tcp(7)`).
    """
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, _IDLE, idle_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)
    if sys.platform == "linux":  # others have no such limit for one connection
        silence_ms = (idle_s + probes * interval_s) * 1000
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, silence_ms)


def acknowledge_now(connection: socket.socket) -> None:
    """Makes Linux acknowledge received data at once, not with an answer or after 40 ms."""
    if sys.platform == "linux":
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)


class SentBytes:
    """Counts the sent and the acknowledged bytes of one connection."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._sent = 0
        self._acknowledged = 0

    def add(self, size: int) -> None:
        """Counts bytes that are to be sent."""
        self._sent += size

    def have_moved(self, *, waiting: int) -> bool:
        """Returns whether more bytes have been acknowledged since the last call.

        Args:
            waiting: counted bytes that the socket has not taken yet.
        """
        before = self._acknowledged
        self._acknowledged = self._sent - waiting - unacknowledged_bytes(self._connection)
        return self._acknowledged > before


class RequestBytes(SentBytes):
    """Counts as progress only the bytes on which the next reply may depend.

    The system of a frozen server goes on acknowledging each further request.
    """

    def __init__(self, connection: socket.socket) -> None:
        super().__init__(connection)
        self._awaited = 0  # what was sent at the first check of this silence

    def note_reply(self) -> None:
        self._acknowledged, self._awaited = self._sent, 0

    def have_moved(self, *, waiting: int) -> bool:
        before = self._acknowledged
        if not self._awaited and before < self._sent:
            self._awaited = self._sent
        return super().have_moved(waiting=waiting) and before < self._awaited


def drop_unacknowledged(connection: socket.socket) -> None:
    """Makes the system drop unacknowledged data when the connection is closed.

    Otherwise the old data would compete on a slow line with the next connection, which resends it.
    """
    with contextlib.suppress(OSError):  # the connection has ended already
        if unacknowledged_bytes(connection):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
