"""The commands of a program, from its call to their outcome, in a session of their own.

Commands wait in a queue while there is no leader, and can be withdrawn from there. Then the session
numbers them, and repeats each until it is answered. So they take effect once and in order.
"""

from collections import OrderedDict
from collections.abc import Iterator

from quorate.codec.batch import Operation
from quorate.node.calls.requests import Write
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.limits import NodeLimits
from quorate.node.local.call import CallEnding, LocalCall
from quorate.node.requests.own_session import OwnSession, SessionUse
from quorate.node.requests.records import PendingWrite, SubmittedWrites
from quorate.node.requests.results import NOT_EXECUTED
from quorate.replica.outcomes import Completed, NotProposed, Outcome
from quorate.wire.resp_reply import RespVersion

_REPLY_MARK = b"+"
"""Tells a reply of the machine, which may be any bytes, from an error of the session."""


def _mark_reply(reply: bytes, _protocol: RespVersion) -> bytes:
    return _REPLY_MARK + reply


class LocalCommands:
    """The unanswered commands of a program.

    Args:
        first_session: the session of the node's plain connections.
        no_client: a closed connection, to which the slots of the commands belong.
        limits: the commands in the session are limited like those of one connection.

    Attributes:
        session: carries the commands; read-only.
    """

    def __init__(
        self, first_session: OwnSession, no_client: Connection, limits: NodeLimits
    ) -> None:
        self.session = first_session.sibling(SessionUse.PROGRAM, _mark_reply)
        self._no_client = no_client
        self._limits = limits
        self._queued: OrderedDict[LocalCall, None] = OrderedDict()
        self._in_session: OrderedDict[ReplySlot, LocalCall] = OrderedDict()
        self._in_session_bytes = 0
        self._answered_at = 0

    @property
    def oldest(self) -> LocalCall | None:
        """The first command without an outcome, even if its caller no longer waits."""
        return next(iter(self._in_session.values() or self._queued), None)

    def add(self, call: LocalCall) -> None:
        """Queues a command behind all others."""
        self._queued[call] = None

    def withdraw(self, call: LocalCall) -> bool:
        """Drops a command unless a log may have it; returns whether it was dropped."""
        write = call.write
        if write is None:
            del self._queued[call]
            return True
        # A number can be skipped only if all earlier ones are answered.
        if write.seq > 0 and (write.submissions > 0 or call is not self.oldest):
            return False
        self.session.abandon(write, NOT_EXECUTED)
        self._take_settled()
        return True

    def abandon_all(self) -> list[tuple[LocalCall, bool]]:
        """Drops all commands; returns each in order, with whether a log may have it."""
        calls = [*self._in_session.values(), *self._queued]
        dropped = [(call, call.write is not None and call.write.submissions > 0) for call in calls]
        self.session.abandon_all()
        self._take_settled()
        self._queued.clear()
        return dropped

    def deadline(self, now: int) -> int | None:
        """Returns when `take_submissions` has something, if there is a leader then."""
        if self._queued and self._has_room and not self._may_have_expired(now):
            return now
        return self.session.deadline() if self._in_session else None

    def take_submissions(self, now: int) -> Iterator[tuple[SubmittedWrites, Operation]]:
        """Yields what to submit now. Call `session.submitted` with the ticket of each."""
        if self._queued and not self._may_have_expired(now):
            self._fill_session(now)
        return self.session.take_submissions(now) if self._in_session else iter(())

    def call_of(self, write: PendingWrite) -> LocalCall | None:
        """Returns the call of a submitted write; None if it has an outcome."""
        return self._in_session.get(write.slot)

    def take_outcome(self, outcome: Outcome, now: int) -> list[tuple[LocalCall, CallEnding, bytes]]:
        """Handles the outcome of a submission; returns the calls that it ends, with the replies."""
        if isinstance(outcome, Completed):
            self._answered_at = now
            self.session.completed(outcome, now)
        elif isinstance(outcome, NotProposed):
            self.session.not_proposed(outcome.ticket, now)
        else:
            self.session.interrupted(outcome.ticket, now)
        return [
            (call, CallEnding.ANSWERED, reply[1:])
            if reply.startswith(_REPLY_MARK)
            else (call, CallEnding.SESSION_EXPIRED, b"")
            for call, reply in self._take_settled()
        ]

    @property
    def _has_room(self) -> bool:
        return (
            len(self._in_session) < self._limits.connection_pending
            and self._in_session_bytes < self._limits.connection_pending_bytes
        )

    def _may_have_expired(self, now: int) -> bool:
        """Whether commands have waited for so long that their session may be gone.

        Further commands stay in the queue until that is known, or they would share their fate.
        """
        silence_us = now - self._answered_at
        return bool(self._in_session) and silence_us >= self._limits.session_keepalive_us

    def _fill_session(self, now: int) -> None:
        if not self._in_session:
            self.session.replace_if_idle(now)
            self._answered_at = now
        while self._queued and self._has_room:
            call, _ = self._queued.popitem(last=False)
            assert call.command is not None
            slot = ReplySlot(self._no_client, Write, len(call.command), now, 0)
            call.write = PendingWrite(slot, [call.command])
            self._in_session[slot] = call
            self._in_session_bytes += slot.size
            self.session.add(call.write)

    def _take_settled(self) -> list[tuple[LocalCall, bytes]]:
        settled: list[tuple[LocalCall, bytes]] = []
        for slot in self.session.take_settled():
            assert slot.reply is not None
            call = self._in_session.pop(slot)
            call.write = None
            self._in_session_bytes -= slot.size
            settled.append((call, slot.reply))
        return settled
