"""A flag that `poll` can wait for."""

import contextlib
import socket
import threading
import weakref


class Doorbell:
    """Any thread may use it, also after `close`.

    Attributes:
        socket: readable from `ring` until `clear`.
    """

    def __init__(self) -> None:
        self.socket, self._button = socket.socketpair()
        self.socket.setblocking(False)
        self._finalizer = weakref.finalize(self, _close, self.socket, self._button)
        self._finalizer.atexit = False
        self._lock = threading.RLock()  # a finalizer may ring while its thread holds the lock
        self._is_ringing = False

    def ring(self) -> None:
        with self._lock, contextlib.suppress(OSError):  # it is closed
            if not self._is_ringing:
                self._button.send(b"!")
                self._is_ringing = True

    def clear(self) -> None:
        with self._lock, contextlib.suppress(OSError):
            self._is_ringing = False
            self.socket.recv(16)  # in any case: Ctrl-C may have interrupted `ring`

    def close(self) -> None:
        self._finalizer.detach()
        _close(self.socket, self._button)


def _close(*sockets: socket.socket) -> None:
    for each in sockets:
        each.close()
