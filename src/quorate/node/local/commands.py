"""The commands of a program, from its call to their outcome, in a session of their own.

Commands wait in a queue while there is no leader, and can be withdrawn from there. Then the session
numbers them, and repeats each until it is answered. So they take effect once and in order.

A node that lacks a method must never find it in the log. So a command that needs a later version of
the class stays in the queue, and the others behind it, until the version in force is known.

The session expires during a long outage. The commands in it are then *in doubt*, until this node
has applied the log up to that point: the expired session shows which of them were executed, and the
others are sent again in a new one. If a snapshot has skipped that point, they stay unknown.
"""

from collections import OrderedDict
from collections.abc import Iterator

from quorate.codec.batch import BatchOperation
from quorate.node.calls.requests import Write
from quorate.node.calls.results import NOT_EXECUTED
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.limits import NodeLimits
from quorate.node.local.call import LocalCall
from quorate.node.requests.own_session import OwnSession, SessionUse
from quorate.node.requests.records import PendingWrite, SubmittedWrites
from quorate.replica.outcomes import Completed, Report
from quorate.replica.session import Session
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
        expired_id: the id of an expired session whose commands wait for `resolve_doubts`.
    """

    def __init__(
        self, first_session: OwnSession, no_client: Connection, limits: NodeLimits
    ) -> None:
        self.session = first_session.sibling(SessionUse.PROGRAM, _mark_reply)
        self.expired_id: int | None = None
        self._no_client = no_client
        self._limits = limits
        self._queued: OrderedDict[LocalCall, None] = OrderedDict()
        self._in_session: OrderedDict[ReplySlot, LocalCall] = OrderedDict()
        self._in_session_bytes = 0
        self._in_doubt: dict[LocalCall, int] = {}  # with their numbers in the expired session
        self._answered_at = 0
        self._version = 1  # known to be in force, or to have been

    @property
    def oldest(self) -> LocalCall | None:
        """The first command without an outcome, even if its caller no longer waits."""
        return next(iter(self._in_doubt or self._in_session.values() or self._queued), None)

    @property
    def awaits_version(self) -> bool:
        """Whether the queue waits for `set_version`."""
        return bool(self._queued) and next(iter(self._queued)).since > self._version

    def set_version(self, version: int, *, asked_as: int) -> list[LocalCall]:
        """Notes the version in force; drops and returns the commands that need a later one.

        Args:
            version: the result of a current read.
            asked_as: the number of that read. It is not current for later commands, which stay.
        """
        self._version = version
        dropped = [call for call in self._queued if call.since > version and call.number < asked_as]
        for call in dropped:
            del self._queued[call]
        return dropped

    def add(self, call: LocalCall) -> None:
        """Queues a command behind all others."""
        self._queued[call] = None

    def withdraw(self, call: LocalCall) -> bool:
        """Drops a command unless a log may have it; returns whether it was dropped."""
        write = call.write
        if call in self._in_doubt:
            return False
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
        dropped = [(call, True) for call in self._in_doubt]
        self.session.abandon_all()
        dropped += [(call, write.submissions > 0) for call, write in self._take_settled()]
        dropped += [(call, False) for call in self._queued]
        self._in_doubt, self.expired_id = {}, None
        self._queued.clear()
        return dropped

    def deadline(self, now: int) -> int | None:
        """Returns when `take_submissions` has something, if there is a leader then."""
        if self._may_fill_session(now):
            return now
        return self.session.deadline() if self._in_session else None

    def take_submissions(self, now: int) -> Iterator[tuple[SubmittedWrites, BatchOperation]]:
        """Yields what to submit now. Call `session.submitted` with the ticket of each."""
        if self._may_fill_session(now):
            self._fill_session(now)
        return self.session.take_submissions(now) if self._in_session else iter(())

    def call_of(self, write: PendingWrite) -> LocalCall | None:
        """Returns the call of a submitted write; None if it has an outcome."""
        return self._in_session.get(write.slot)

    def take_outcome(self, outcome: Report, now: int) -> list[tuple[LocalCall, bytes]]:
        """Handles the outcome of a submission; returns the calls that it answers, with replies."""
        session_id = self.session.session
        if isinstance(outcome, Completed):
            self._answered_at = now
        self.session.take_report(outcome, now)
        answered: list[tuple[LocalCall, bytes]] = []
        for call, write in self._take_settled():
            reply = write.slot.reply
            if reply is not None and reply.startswith(_REPLY_MARK):
                answered.append((call, reply[1:]))
            else:
                self._in_doubt[call], self.expired_id = write.seq, session_id
        if self._in_doubt and self._in_session:
            # These have no number yet, and must not overtake the commands in doubt.
            self.session.abandon_all()
            self._queue_first([call for call, _ in self._take_settled()])
        return answered

    def resolve_doubts(self, expired: Session | None) -> list[tuple[LocalCall, bytes | None]]:
        """Queues again the commands that an expired session has not executed.

        Args:
            expired: the session `expired_id` at its end; None if that is unknown.

        Returns:
            The other commands in doubt, each with its reply, or None if its outcome is unknown.
        """
        ended: list[tuple[LocalCall, bytes | None]] = []
        again: list[LocalCall] = []
        for call, seq in self._in_doubt.items():
            if expired is None:
                ended.append((call, None))
            elif seq in expired.stored:
                ended.append((call, expired.stored[seq][1]))
            elif call.ending is None:  # else it was withdrawn
                again.append(call)
        self._queue_first(again)
        self._in_doubt, self.expired_id = {}, None
        return ended

    def _queue_first(self, calls: list[LocalCall]) -> None:
        for call in reversed(calls):
            self._queued[call] = None
            self._queued.move_to_end(call, last=False)

    @property
    def _has_room(self) -> bool:
        return (
            len(self._in_session) < self._limits.connection_pending
            and self._in_session_bytes < self._limits.connection_pending_bytes
        )

    def _may_fill_session(self, now: int) -> bool:
        if not self._queued or not self._has_room or self._in_doubt or self.awaits_version:
            return False
        # After a long silence the session may be gone, and further commands would be in doubt too.
        silence_us = now - self._answered_at
        return not self._in_session or silence_us < self._limits.session_keepalive_us

    def _fill_session(self, now: int) -> None:
        if not self._in_session:
            self.session.replace_if_idle(now)
            self._answered_at = now
        while self._queued and self._has_room:
            call, _ = self._queued.popitem(last=False)
            if call.since > self._version:
                self._queue_first([call])
                return
            assert call.command is not None
            slot = ReplySlot(self._no_client, Write, len(call.command), now, 0)
            call.write = PendingWrite(slot, [call.command])
            self._in_session[slot] = call
            self._in_session_bytes += slot.size
            self.session.add(call.write)

    def _take_settled(self) -> list[tuple[LocalCall, PendingWrite]]:
        settled: list[tuple[LocalCall, PendingWrite]] = []
        for slot in self.session.take_settled():
            call = self._in_session.pop(slot)
            write, call.write = call.write, None
            assert write is not None
            self._in_session_bytes -= slot.size
            settled.append((call, write))
        return settled
