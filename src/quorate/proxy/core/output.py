"""Buffers the replies and push messages that the proxy sends to a client."""

import enum
from typing import Final, Protocol

from quorate.client.core.pipelines.replies import value_of
from quorate.client.core.pipelines.requests import LinkRequest, TakeRecord
from quorate.client.core.pops import undo_of

_KEEPALIVE_START = b">2\r\n+quorate-waiting\r\n+"
_KEEPALIVE_BYTE = b"."
_KEEPALIVE_END = b"\r\n"


class ClientSocket(Protocol):
    """A client's socket, as the core sees it. No method calls back before it returns."""

    def send(self, data: bytes) -> None: ...

    def send_now(self, data: bytes) -> None:
        """Like `send`, but passes as much as possible to the kernel before it returns."""

    def unsent_bytes(self) -> int: ...

    def set_reading(self, *, reads: bool) -> None: ...

    def finish(self) -> None:
        """Closes the connection once everything is sent."""

    def abort(self) -> None: ...


class OutputState(enum.Enum):
    OPEN = enum.auto()
    KEEPING_ALIVE = enum.auto()
    """The socket's output ends inside a keepalive push, which the next flush completes."""
    DISCARDING = enum.auto()
    """A reply was left out. The client would match any later reply with the wrong command."""
    DISCONNECTED = enum.auto()


_OPEN: Final = OutputState.OPEN  # an enum's attributes are slow
_KEEPING_ALIVE: Final = OutputState.KEEPING_ALIVE
_DISCARDING: Final = OutputState.DISCARDING
_DISCONNECTED: Final = OutputState.DISCONNECTED


def _has_popped(take: LinkRequest) -> bool:
    """Whether its replies hold the only copy of an element."""
    answered = zip(take.commands, take.replies, strict=False)
    return any(undo_of(command, value_of(reply)) for command, reply in answered)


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
        self.unflushed_pops: list[LinkRequest] = []
        """The takes whose replies are not flushed yet."""
        self._flushed_bytes = 0
        # The records of the takes that are in the socket's buffer, and where their replies end.
        self._unsent_records: list[tuple[int, dict[int, TakeRecord]]] = []
        self._is_reading = True
        self._is_socket_empty = True  # True only if nothing was sent since the socket said so
        self._held_pushes: bytearray | None = None  # they follow the next replies
        self._pop_ends = (0, 0)  # where the last two replies with popped elements end in the output
        self._stalled_ends = (0, 0)  # the same for nonempty pops that the kernel has left unsent
        self._last_pop: LinkRequest | None = None  # set while the output ends with its single reply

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

    def add_replies(self, replies: list[bytes], pops: list[LinkRequest]) -> int:
        """Adds replies, and then the pushes that were held. Returns the size of the replies.

        Args:
            pops: the requests that have produced the replies by taking elements.
        """
        self._add(data := b"".join(replies))
        if pops:
            self.unflushed_pops += pops
            self._pop_ends = self._pop_ends[1], self._flushed_bytes + self._part_bytes
            self._last_pop = pops[-1] if len(replies) == 1 else None
        if self._held_pushes is not None:
            self._add(bytes(self._held_pushes))
            self._held_pushes = None
        return len(data)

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
            self._parts.append(data)
            self._part_bytes += len(data)
            self._last_pop = None

    def flush(self) -> None:
        if not self._parts:
            return
        data, self._parts, self._part_bytes = b"".join(self._parts), [], 0
        self._flushed_bytes += len(data)
        self._is_socket_empty = False
        if self._state is _KEEPING_ALIVE:
            self._state = _OPEN
            self._socket.send(_KEEPALIVE_END)
        if self.unflushed_pops:
            self._send_takes(data)
        elif self._state is _OPEN:
            self._socket.send(data)

    def _send_takes(self, data: bytes) -> None:
        """A kill between sending a take's reply and closing its record duplicates the job."""
        pops, self.unflushed_pops = self.unflushed_pops, []
        for pop in pops:
            if pop.records is not None:
                self._unsent_records.append((self._pop_ends[1], pop.records))
        if self._state is _OPEN:
            self._socket.send_now(data)
        self.close_sent_records()
        if self.unsent_bytes:
            for pop in pops:
                if _has_popped(pop):
                    end = self._pop_ends[1 if pop is pops[-1] else 0]
                    self._stalled_ends = self._stalled_ends[1], end

    def close_sent_records(self) -> None:
        """Closes the records of the replies that the kernel has accepted, or that were dropped."""
        if self._last_pop is not None and not self.unsent_bytes:
            self._last_pop = None
        if self._stalled_ends[1] and not self.unsent_bytes:
            self._stalled_ends = (0, 0)  # or an unsent keepalive would look like a part of them
        if self._unsent_records:
            sent_bytes = self._flushed_bytes + self._part_bytes - self.unsent_bytes
            while self._unsent_records and self._unsent_records[0][0] <= sent_bytes:
                for record in self._unsent_records.pop(0)[1].values():
                    record.close()

    def keep_alive(self) -> None:
        """Sends a byte that restarts the client's read timeout. The client must ignore pushes.

        All such bytes until the next reply belong to one push, because redis-py would use another
        stack frame for each push.
        """
        self.flush()
        self._is_socket_empty = False
        if self._state is _OPEN:
            self._state = _KEEPING_ALIVE
            self._socket.send(_KEEPALIVE_START)
        elif self._state is _KEEPING_ALIVE:
            self._socket.send(_KEEPALIVE_BYTE)

    def set_reading(self, *, reads: bool) -> None:
        if reads != self._is_reading and self.is_connected:
            self._is_reading = reads
            self._socket.set_reading(reads=reads)

    @property
    def may_lose_at_disconnect(self) -> bool:
        """Whether the socket may hold popped elements that `note_disconnect` does not return."""
        last = None if self.unflushed_pops else self._last_pop
        sent_bytes = self._flushed_bytes + self._part_bytes - self.unsent_bytes
        return sent_bytes < self._stalled_ends[0 if last is not None and _has_popped(last) else 1]

    def note_disconnect(self) -> list[LinkRequest]:
        """Returns the pops that must be put back, because the socket has dropped their replies.

        Only the last reply can be put back. A transport reports when its buffer is empty, but not
        how much it had sent before a reset, so the client may have received any earlier reply.
        """
        pops = [] if self._last_pop is None or self.unflushed_pops else [self._last_pop]
        if pops and self._unsent_records and self._unsent_records[-1][1] is pops[0].records:
            self._unsent_records.pop()  # its put-back continues the records
        self._state, self._last_pop = _DISCONNECTED, None
        self.close_sent_records()
        return pops

    def withdraw(self) -> list[LinkRequest]:
        """Drops the unflushed output and all later output. Returns its takes, newest first."""
        pops, self.unflushed_pops = self.unflushed_pops[::-1], []
        self._parts, self._part_bytes, self._last_pop = [], 0, None
        self.discard_from_now_on()
        return pops

    def discard_from_now_on(self) -> None:
        self.flush()
        if self.is_connected:
            self._state = _DISCARDING

    # ------------------------------------------------------------------ closing

    def finish(self) -> None:
        """Closes the connection after the output so far."""
        self._held_pushes = self._last_pop = None
        self.flush()
        if self.is_connected:
            self._socket.finish()

    def abort(self) -> list[LinkRequest]:
        """Closes the connection immediately. Returns the pops that must be put back."""
        self.close_sent_records()
        pops = self.withdraw() if self.unflushed_pops else []
        if self.is_connected:
            pops += self.note_disconnect()
            self._socket.abort()
        return pops

    @property
    def would_lose_elements(self) -> bool:
        """Whether `abort` would drop popped elements that it cannot return."""
        sent_bytes = self._flushed_bytes + self._part_bytes - self.unsent_bytes
        return sent_bytes < self._pop_ends[1 if self._last_pop is None else 0]
