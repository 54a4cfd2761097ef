"""A flag backed by a socket pair, with which one thread can wake another from `poll`."""

import _socket
import contextlib
import socket
import weakref
from typing import Any

MAX_SPARE_BELLS = 16


class Doorbell:
    """A thread-safe wakeup flag, which may be used even after `close`.

    Check for work after `clear`, not before. There is no lock, because a signal handler may
    interrupt `ring` and then wait for the thread that calls `clear`.

    Args:
        is_shared: whether to avoid gevent's sockets, which only their own thread can close safely.

    Attributes:
        socket: readable from `ring` until `clear`.
    """

    def __init__(self, *, is_shared: bool = False) -> None:
        pair: Any = _socket.socketpair() if is_shared else socket.socketpair()
        self.socket: socket.socket = pair[0]
        self._button: socket.socket = pair[1]
        self.socket.setblocking(False)
        self._finalizer = weakref.finalize(self, _close, self.socket, self._button)
        self._finalizer.atexit = False
        self._round = object()  # each `clear` starts a new round
        self._rung_in: object = None

    def ring(self) -> None:
        if (present := self._round) is not self._rung_in:
            with contextlib.suppress(OSError):  # the doorbell is closed
                self._button.send(b"!")
                self._rung_in = present

    def clear(self) -> None:
        next_round = object()
        try:
            self.socket.recv(256)  # several threads may have rung at once
        except OSError:
            pass
        finally:  # even after Ctrl-C
            self._round = next_round

    def close(self) -> None:
        self._finalizer.detach()
        _close(self.socket, self._button)


class SpareBells:
    """The doorbells that no driver is waiting on. An idle link then needs one file, not three."""

    def __init__(self) -> None:
        self._bells: list[Doorbell] = []

    def take(self) -> Doorbell | None:
        try:
            return self._bells.pop()
        except IndexError:
            return None

    def add(self, bell: Doorbell) -> None:
        if len(self._bells) < MAX_SPARE_BELLS:
            self._bells.append(bell)
        else:
            bell.close()


def _close(*sockets: socket.socket) -> None:
    for each in sockets:
        each.close()
