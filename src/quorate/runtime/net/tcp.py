"""Configures TCP keepalive, and tracks how much sent data the other side has acknowledged.

Keepalive: both ends probe an idle connection. Firewalls, NAT gateways and load balancers forget
connections that are idle for a few minutes (350 s at Amazon, 240 s at Azure), and then drop their
packets. The probes prevent this, and also close connections to failed machines.

Acknowledged data: a socket accepts megabytes at once, which can take minutes to cross a slow
network link. During that time, the only sign of progress is the kernel's shrinking send queue.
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
"""The number of unanswered probes that closes the connection: 5 minutes of silence in total."""
_MIN_RTT = struct.Struct("148xi")
"""`tcpi_min_rtt` in `struct tcp_info` (linux/tcp.h). It is -1 before the first measurement."""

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
    if sys.platform == "linux":  # other systems have no such per-connection limit
        silence_ms = (idle_s + probes * interval_s) * 1000
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, silence_ms)


def acknowledge_now(connection: socket.socket) -> None:
    """Makes Linux acknowledge received data at once, not with an answer or after 40 ms."""
    if sys.platform == "linux":
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)


def round_trip_us(connection: socket.socket) -> int:
    """Returns the shortest round trip that Linux has seen on a connection; 0 if it is unknown."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError, struct.error):  # not TCP, or an emulated kernel
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT.size)
            return max(0, int(_MIN_RTT.unpack(info)[0]))
    return 0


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

    Later requests do not count, because the kernel of a frozen server keeps acknowledging them.
    """

    def __init__(self, connection: socket.socket) -> None:
        super().__init__(connection)
        self._awaited = 0  # the value of `_sent` at the first check since the last reply

    def note_reply(self) -> None:
        self._acknowledged, self._awaited = self._sent, 0

    def have_moved(self, *, waiting: int) -> bool:
        before = self._acknowledged
        if not self._awaited and before < self._sent:
            self._awaited = self._sent
        return super().have_moved(waiting=waiting) and before < self._awaited


def drop_unacknowledged(connection: socket.socket) -> None:
    """Makes the kernel discard unacknowledged data when the connection is closed.

    The next connection resends that data, and on a slow link the two copies would compete.
    """
    with contextlib.suppress(OSError):  # the connection has ended already
        if unacknowledged_bytes(connection):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
