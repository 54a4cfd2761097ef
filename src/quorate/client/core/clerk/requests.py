"""The kinds of request that a Clerk sends, and the session that numbers its writes.

Request objects are mutable and compared by identity. A `ReadCall` or `WriteCall` represents one
application call from start to finish, including all retries.
"""

import random
from typing import Any

import msgspec

from quorate.client.core.clerk.operations import Operation
from quorate.client.core.engine.interface import Arguments, Ticket
from quorate.client.core.numbering import MAX_SEQ, numbers_to_skip

_RESERVED_DIVISOR = 8


class ClerkSession:
    """Assigns sequence numbers to a session's writes, and tracks which numbers are settled.

    A number is *settled* when its write will never be retried, because the reply has arrived or the
    call was abandoned. Each write carries `acked`. The nodes then drop the stored replies up to
    `acked`, and never again execute a write with such a number.

    Args:
        session_id: the id that the cluster assigned.
        window: how far sequence numbers may run ahead of `acked`.
    """

    def __init__(self, session_id: int, window: int) -> None:
        self.id = session_id
        self.acked = 0
        """All numbers up to this one are settled."""
        self._window = window
        self._last = 0
        self._settled_beyond: set[int] = set()

    @property
    def has_room(self) -> bool:
        """Whether the window allows another number."""
        return self._last < self.acked + self._window

    @property
    def has_only_reserve(self) -> bool:
        """Whether the rest of the window is kept for leases, since a slow write may block it."""
        return self._last >= self.acked + self._window - self._window // _RESERVED_DIVISOR

    @property
    def is_used_up(self) -> bool:
        """Whether its numbers are running out, and all of them are settled."""
        return self.acked == self._last > MAX_SEQ

    def take_number(self, rng: random.Random) -> int:
        """Returns the next number. If all are settled, it skips some first (see `numbering`)."""
        assert self.has_room, "the window is checked first"
        if self.acked == self._last:
            self.acked = self._last = self._last + numbers_to_skip(rng)
        self._last += 1
        return self._last

    def settle(self, seq: int) -> None:
        """Marks a sequence number as settled. Call this exactly once per number."""
        assert self.acked < seq <= self._last
        assert seq not in self._settled_beyond
        self._settled_beyond.add(seq)
        while self.acked + 1 in self._settled_beyond:
            self.acked += 1
            self._settled_beyond.remove(self.acked)

    def once(self, seq: int, command: Arguments) -> Arguments:
        """Returns the request that executes a command at most once, as number `seq`."""
        return (b"ONCE", b"%d" % self.id, b"%d" % seq, b"%d" % self.acked, *command)


class SessionRequest(msgspec.Struct, eq=False):
    """Asks for a new session. If the reply is lost, that session is never used and expires."""

    def arguments(self) -> Arguments:
        return (b"QUORATE.SESSION",)


class ReadCall(msgspec.Struct, eq=False):
    """A call that changes nothing, so its request can be retried freely.

    Attributes:
        ticket: identifies the call.
        operation: the operation to execute.
        has_ended: whether the caller has received the outcome or stopped waiting.
    """

    ticket: Ticket
    operation: Operation[Any]
    has_ended: bool = False

    def arguments(self) -> Arguments:
        return self.operation.arguments


class WriteCall(msgspec.Struct, eq=False):
    """A call that must be executed at most once, so it gets a sequence number in a session.

    Attributes:
        ticket: identifies the call.
        operation: the operation to execute.
        queued_at: when the call started.
        deadline: when the call times out; None for never.
        session: the session that numbered the write; None until the write is first sent.
        seq: the sequence number in that session.
        sent_at: when the first attempt that may have been executed was sent.
        is_in_flight: whether the latest attempt is still waiting for a reply.
        in_doubt: whether an earlier attempt with this number may have been executed, or may still
            be. That happens if the connection was lost, or the node did not know the outcome.
        has_ended: whether the caller has received the outcome or stopped waiting.
    """

    ticket: Ticket
    operation: Operation[Any]
    queued_at: int = 0
    deadline: int | None = None
    session: ClerkSession | None = None
    seq: int = 0
    sent_at: int = 0
    is_in_flight: bool = False
    in_doubt: bool = False
    has_ended: bool = False

    @property
    def may_be_executed(self) -> bool:
        """Whether the write may have been executed, or may still be even without a retry."""
        return self.is_in_flight or self.in_doubt

    def arguments(self) -> Arguments:
        assert self.session is not None, "a write is numbered before it is sent"
        return self.session.once(self.seq, self.operation.arguments)


class Fence(msgspec.Struct, eq=False):
    """A request that prevents an abandoned write from being executed later.

    The fence resends the write with an `acked` that covers the write's own sequence number. The
    nodes commit `acked` first, and answer STALE. From then on they execute no write up to that
    number, so one fence also covers all earlier writes.

    Attributes:
        session: the write's session.
        seq: the write's sequence number.
        command: the write's command.
        is_in_flight: whether the latest attempt is still waiting for a reply.
        is_suspended: whether the Clerk was denied access. The next read retries the fence.
    """

    session: ClerkSession
    seq: int
    command: Arguments
    is_in_flight: bool = False
    is_suspended: bool = False

    @property
    def can_be_sent(self) -> bool:
        """Whether all numbers up to the write's own are settled, so that `acked` covers it."""
        return self.seq <= self.session.acked

    def arguments(self) -> Arguments:
        return self.session.once(self.seq, self.command)


ClerkRequest = SessionRequest | ReadCall | WriteCall | Fence
"""Any request that a Clerk sends on a connection."""
