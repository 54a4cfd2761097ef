"""A flag that `poll` can wait for."""

import contextlib
import socket
import weakref


class Doorbell:
    """Any thread may use it, also after `close`. Look for work after `clear`, not before.

    It has no lock: a signal handler may interrupt `ring`, and wait for the thread that clears.

    Attributes:
        socket: readable from `ring` until `clear`.
    """

    def __init__(self) -> None:
        self.socket, self._button = socket.socketpair()
        self.socket.setblocking(False)
        self._finalizer = weakref.finalize(self, _close, self.socket, self._button)
        self._finalizer.atexit = False
        self._round = object()  # each `clear` begins another
        self._rung_in: object = None

    def ring(self) -> None:
        if (present := self._round) is not self._rung_in:
            with contextlib.suppress(OSError):  # it is closed
                self._button.send(b"!")
                self._rung_in = present

    def clear(self) -> None:
        next_round = object()
        try:
            self.socket.recv(256)  # several threads may have rung at once
        except OSError:
            pass
        finally:  # also after Ctrl-C
            self._round = next_round

    def close(self) -> None:
        self._finalizer.detach()
        _close(self.socket, self._button)


def _close(*sockets: socket.socket) -> None:
    for each in sockets:
        each.close()
