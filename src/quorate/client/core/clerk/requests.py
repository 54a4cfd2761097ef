"""The requests of a Clerk: one class for each kind.

The objects are mutable and compared by identity. A `ReadCall` or `WriteCall` is one call of the
user from its beginning to its end, however often its request is sent.
"""

from typing import Any

import msgspec

from quorate.client.core.clerk.operations import Operation
from quorate.client.core.engine.interface import Arguments, Ticket


class ClerkSession:
    """Numbers the writes of one session, and tracks which numbers are settled.

    A number is settled when its write will never be sent again: its reply has arrived, or its call
    was abandoned. The nodes receive `acked` with each write. They then drop the replies stored up
    to that number, and never execute a write up to it again.

    Args:
        session_id: the id that the cluster assigned.
        window: how far numbers may go beyond `acked`.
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

    def take_number(self) -> int:
        """Returns the next number: 1, 2, 3, and so on."""
        assert self.has_room, "the window is checked first"
        self._last += 1
        return self._last

    def settle(self, seq: int) -> None:
        """Marks a number as settled; called once for each."""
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
    """A call that changes nothing, so its request may be repeated freely.

    Attributes:
        ticket: the call's ticket.
        operation: the operation that it executes.
        has_ended: its caller has the outcome or no longer waits.
    """

    ticket: Ticket
    operation: Operation[Any]
    has_ended: bool = False

    def arguments(self) -> Arguments:
        return self.operation.arguments


class WriteCall(msgspec.Struct, eq=False):
    """A call that must be executed at most once, so it has a number in a session.

    Attributes:
        ticket: the call's ticket.
        operation: the operation that it executes.
        session: the session that numbers it; None until it is sent for the first time.
        seq: its number in that session.
        is_in_flight: its last sending has no reply yet.
        in_doubt: an earlier sending with this number may have been executed, or may still be: its
            connection was lost, or the node did not know the outcome.
        has_ended: its caller has the outcome or no longer waits.
    """

    ticket: Ticket
    operation: Operation[Any]
    session: ClerkSession | None = None
    seq: int = 0
    is_in_flight: bool = False
    in_doubt: bool = False
    has_ended: bool = False

    @property
    def may_be_executed(self) -> bool:
        """Whether it may have been executed, or may still be without being sent again."""
        return self.is_in_flight or self.in_doubt

    def arguments(self) -> Arguments:
        assert self.session is not None, "a write is numbered before it is sent"
        return self.session.once(self.seq, self.operation.arguments)


class Fence(msgspec.Struct, eq=False):
    """Makes sure that an abandoned write is not executed from now on.

    The fence is that write again, with an `acked` that covers its own number. The nodes commit
    `acked` first, and answer STALE. From then on they execute no write up to that number, so one
    fence also covers all writes before it.

    Attributes:
        session: the write's session.
        seq: the write's number.
        command: the write's command.
        is_in_flight: its last sending has no reply yet.
        is_suspended: the Clerk was not allowed to send it, and tries again for the next read.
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
