"""Buffers the replies and push messages that the proxy sends to a client."""

import enum
from collections.abc import Callable
from typing import Final, Protocol

_KEEPALIVE_START = b">2\r\n+quorate-waiting\r\n+"
_KEEPALIVE_BYTE = b"."
_KEEPALIVE_END = b"\r\n"


class ClientSocket(Protocol):
    """A client's socket, as the core sees it. No method calls back before it returns."""

    def send(self, data: bytes) -> None: ...

    def send_now(self, parts: list[bytes]) -> bool:
        """Like `send`, but copies nothing, and passes as much as possible to the kernel at once.

        Returns whether the kernel has all output. Whenever it accepts more of these bytes later,
        the socket calls `advance`.
        """

    def unsent_bytes(self) -> int:
        """Returns how much the kernel has not accepted, also after the connection has broken."""

    def set_reading(self, *, reads: bool) -> None: ...

    def finish(self) -> None:
        """Closes the connection once everything is sent."""

    def abort(self) -> None: ...


class OutputState(enum.Enum):
    OPEN = enum.auto()
    KEEPING_ALIVE = enum.auto()
    """The socket's output ends inside a keepalive push, which the next output completes."""
    DISCARDING = enum.auto()
    """A reply was left out. The client would match any later reply with the wrong command."""
    DISCONNECTED = enum.auto()


_OPEN: Final = OutputState.OPEN  # an enum's attributes are slow
_KEEPING_ALIVE: Final = OutputState.KEEPING_ALIVE
_DISCARDING: Final = OutputState.DISCARDING
_DISCONNECTED: Final = OutputState.DISCONNECTED


class ClientOutput:
    """Collects output until `flush`, so that the replies to a pipeline need few system calls.

    Invariant: the client receives a prefix of its replies, in the order of its commands. A push is
    never sent inside a reply.
    """

    def __init__(self, socket: ClientSocket) -> None:
        self._socket = socket
        self._state: OutputState = _OPEN
        self._parts: list[bytes] = []  # not flushed yet
        self._part_bytes = 0
        self.flushed_bytes = 0
        """How much was passed to the socket so far."""
        self._on_accepted: Callable[[int], None] | None = None
        self._tracked_end = 0  # where the last tracked reply ends; 0 once it is accepted
        self._is_reading = True
        self._is_socket_empty = True  # True only if nothing was sent since the socket said so
        self._held_pushes: bytearray | None = None  # they follow the next replies

    @property
    def is_open(self) -> bool:
        return self._state is _OPEN or self._state is _KEEPING_ALIVE

    @property
    def is_connected(self) -> bool:
        return self._state is not _DISCONNECTED

    @property
    def has_unflushed(self) -> bool:
        return bool(self._parts)

    @property
    def unsent_bytes(self) -> int:
        """The output that the operating system has not accepted yet, without held pushes."""
        if self._is_socket_empty or self._state is _DISCONNECTED:
            return self._part_bytes
        in_socket = self._socket.unsent_bytes()
        self._is_socket_empty = not in_socket
        return self._part_bytes + in_socket

    def count_buffers(self) -> int:
        size = self.unsent_bytes
        return size + len(self._held_pushes) if self._held_pushes else size

    def report_to(self, on_accepted: Callable[[int], None]) -> None:
        """Names who learns the total that the kernel has accepted, while replies are tracked."""
        self._on_accepted = on_accepted

    def begin_tracking(self, replies: list[bytes]) -> int:
        """Returns the position at which these replies begin. They must be added next."""
        self._end_keepalive()
        self._tracked_end = begin = self.flushed_bytes + self._part_bytes
        for reply in replies:
            self._tracked_end += len(reply)
        return begin

    def add_replies(self, replies: list[bytes]) -> int:
        """Adds replies, and then the pushes that were held. Returns the size of the replies."""
        before = self._part_bytes
        if self._tracked_end:  # a copy would be in memory beside the take's reply
            for reply in replies:
                self._add(reply)
        else:
            self._add(b"".join(replies))
        size = self._part_bytes - before
        if self._held_pushes is not None:
            self._add(bytes(self._held_pushes))
            self._held_pushes = None
        return size

    def add_push(self, data: bytes) -> None:
        if self._held_pushes is None:
            self._add(data)
        else:
            self._held_pushes += data

    def add_invalidation(self, data: bytes) -> None:
        """Adds a push that is never held."""
        self._add(data)

    def hold_pushes(self) -> None:
        """Makes pushes wait for the next replies, which are on their way over another link."""
        if self._held_pushes is None:
            self._held_pushes = bytearray()

    def _add(self, data: bytes) -> None:
        if data:
            self._end_keepalive()
            self._parts.append(data)
            self._part_bytes += len(data)

    def _end_keepalive(self) -> None:
        if self._state is _KEEPING_ALIVE:
            self._state = _OPEN
            self._add(_KEEPALIVE_END)

    def flush(self) -> None:
        if not self._parts:
            return
        parts, size = self._parts, self._part_bytes
        self._parts, self._part_bytes = [], 0
        if self._state is not _OPEN:
            return
        self.flushed_bytes += size
        self._is_socket_empty = False
        if self._tracked_end:
            self._is_socket_empty = self._socket.send_now(parts)
            self.report_accepted()  # at once, because a kill in between would duplicate a job
        else:
            self._socket.send(b"".join(parts))

    def report_accepted(self) -> None:
        if self._tracked_end and self.is_connected and self._on_accepted is not None:
            accepted_bytes = self.flushed_bytes + self._part_bytes - self.unsent_bytes
            if accepted_bytes >= self._tracked_end:
                self._tracked_end = 0
            self._on_accepted(accepted_bytes)

    def keep_alive(self) -> None:
        """Sends a byte that restarts the client's read timeout. The client must ignore pushes.

        All such bytes until the next reply belong to one push, because redis-py would use another
        stack frame for each push.
        """
        self.flush()
        if self.is_open:
            data = _KEEPALIVE_START if self._state is _OPEN else _KEEPALIVE_BYTE
            self._state, self._is_socket_empty = _KEEPING_ALIVE, False
            self.flushed_bytes += len(data)
            self._socket.send(data)

    def set_reading(self, *, reads: bool) -> None:
        if reads != self._is_reading and self.is_connected:
            self._is_reading = reads
            self._socket.set_reading(reads=reads)

    def note_disconnect(self) -> None:
        self.report_accepted()
        self._state = _DISCONNECTED

    def withdraw(self) -> None:
        """Drops the unflushed output and all later output."""
        self._parts, self._part_bytes = [], 0
        self.discard_from_now_on()

    def discard_from_now_on(self) -> None:
        self.flush()
        if self.is_connected:
            self._state = _DISCARDING

    # ------------------------------------------------------------------ closing

    def finish(self) -> None:
        """Closes the connection after the output so far."""
        self._held_pushes = None
        self.flush()
        if self.is_connected:
            self._socket.finish()

    def abort(self) -> None:
        """Closes the connection immediately."""
        self.withdraw()
        if self.is_connected:
            self.note_disconnect()
            self._socket.abort()
