"""Submits and retries operations on clients' own sessions, such as `ONCE` and `QUORATE.SESSION`.

An operation is retried until its outcome is known or it times out. This is safe: `ONCE` executes
each sequence number at most once, and a duplicate session simply expires unused.

The errors *session expired* and *window full* apply to a single submission. If another submission
of the same operation may have been executed, or may still be, the reply says that the outcome is
unknown instead. Otherwise the client would retry the write in a new session, and could duplicate
it.

After a timeout, a client retries its write while the first submission may still be crossing a slow
network link. The new operation then waits for that submission instead of adding another.
"""

from typing import Final

import msgspec

from quorate.codec.batch import (
    BatchOperation,
    OperationResult,
    Outcome,
    Refusal,
    Submission,
    SubmissionOutcomes,
)
from quorate.kv.writes import other_encoding
from quorate.node.calls.inner_commands import InnerCommands
from quorate.node.calls.replies import (
    UNKNOWN,
    EncodeReply,
    encode_batch_replies,
    encode_batch_result,
    encode_operation_result,
    has_one_short_reply,
)
from quorate.node.calls.requests import SessionOperation
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.limits import NodeLimits
from quorate.node.turn import TicketHolder
from quorate.protocol.client_libraries import may_return_job
from quorate.replica.outcomes import Completed, NotProposed, Report
from quorate.wire.resp_reply import OK

_POSTPONED: Final = Refusal.POSTPONED
_MISMATCH = SubmissionOutcomes((Refusal.MISMATCH,))
_OF_ONE_SUBMISSION = (Refusal.SESSION_EXPIRED, Refusal.BEYOND_WINDOW)


class PendingOperation:
    """An operation without an answer."""

    __slots__ = (
        "batch_errors",
        "has_option",
        "has_two_encodings",
        "names",
        "operation",
        "slot",
        "submissions",
        "ticket",
    )

    def __init__(self, slot: ReplySlot, request: SessionOperation) -> None:
        self.slot = slot
        self.operation = request.operation
        self.has_two_encodings = request.has_two_encodings
        """Whether the write's other encoding is still to be tried after a mismatch."""
        self.batch_errors = request.batch_errors
        self.has_option = request.has_option
        self.names = request.names
        self.submissions = 0
        """How many submissions may have put it into a log."""
        self.ticket = 0
        """Identifies the submission under way; 0 if there is none."""

    @property
    def may_put_back(self) -> bool:
        """Whether it may hold the only copy of a job. A link sends those without an option."""
        if self.batch_errors is not None:
            return not self.has_option
        operation = self.operation
        return isinstance(operation, Submission) and any(map(may_return_job, operation.commands))


class SessionOperations(TicketHolder):
    """Submits and retries the session operations of all of a node's connections."""

    def __init__(self, limits: NodeLimits, encode_reply: EncodeReply, inner: InnerCommands) -> None:
        self._inner = inner
        self._encode = encode_reply
        self._limits = limits
        self._waiting: dict[PendingOperation, None] = {}  # an ordered set
        self._submitted: dict[int, PendingOperation] = {}
        # By session and number.
        self._timed_out: dict[tuple[int, int] | None, PendingOperation] = {}
        self._retry_at = 0
        self.settled: list[ReplySlot] = []
        """What `take_settled` returns next; read-only."""

    def add(self, pending: PendingOperation) -> None:
        """Queues an operation, or lets it wait for an earlier submission of the same write."""
        pending.slot.move_to(Stage.QUEUED)
        earlier = self._timed_out.get(_write_of(pending.operation)) if self._timed_out else None
        if earlier is None or earlier.operation != pending.operation:
            self._waiting[pending] = None
            return
        ticket = earlier.ticket
        self._take(ticket)
        pending.submissions = earlier.submissions - 1
        self.submitted(ticket, pending)

    def unsent_writes(self) -> list[PendingOperation]:
        """Returns the writes that no log contains."""
        return [
            each
            for each in self._waiting
            if each.slot.stage == Stage.QUEUED and isinstance(each.operation, Submission)
        ]

    def take_submissions(self, now: int) -> list[PendingOperation]:
        """Returns the operations to submit now. Call `submitted` with the ticket of each."""
        if not self._waiting or now < self._retry_at:
            return []
        waiting, self._waiting = self._waiting, {}
        return list(waiting)

    def submitted(self, ticket: int, pending: PendingOperation) -> None:
        """Notes the ticket of a submission."""
        self._submitted[ticket] = pending
        pending.submissions += 1
        pending.ticket = ticket
        if pending.slot.stage == Stage.QUEUED:
            pending.slot.move_to(Stage.SENT)

    def take_report(self, report: Report, now: int) -> None:
        if isinstance(report, Completed):
            self.completed(report, now)
        elif isinstance(report, NotProposed):
            self.not_proposed(report.ticket, now)
        else:
            self.interrupted(report.ticket, now)

    def may_pause(self, report: Report) -> bool:
        return not has_one_short_reply(report)

    def completed(self, outcome: Completed, now: int) -> None:
        """Answers an operation with the result of its submission."""
        pending = self._take(outcome.ticket)
        if isinstance(pending.operation, Submission) and not pending.operation.commands:
            self._settle(pending, OK)  # `QUORATE.CLOSE`, also if the session had ended before
            return
        if pending.has_two_encodings and outcome.result == _MISMATCH:
            # The number is used, so this executes nothing. It can only find the stored reply.
            assert isinstance(pending.operation, Submission)
            commands = (other_encoding(pending.operation.commands[0]),)
            pending.operation = msgspec.structs.replace(pending.operation, commands=commands)
            pending.has_two_encodings = False
            self._submit_again(pending)
            return
        result, version = outcome.result, pending.slot.protocol
        first = _first_outcome(result)
        if first is _POSTPONED:
            self._submit_again(pending)
            return
        in_doubt = pending.submissions > 1 and first in _OF_ONE_SUBMISSION
        if pending.batch_errors is not None and isinstance(result, SubmissionOutcomes):
            replies = encode_batch_replies(result, pending.batch_errors, version)
            reply = encode_batch_result(result, replies, version)
            self._count(pending, replies, now)
        else:
            reply = encode_operation_result(result, version, self._encode)
            if isinstance(first, bytes):
                self._count(pending, [reply], now)
        self._settle(pending, UNKNOWN if in_doubt else reply)

    def _count(self, pending: PendingOperation, replies: list[bytes], now: int) -> None:
        """Counts the inner commands that got these replies, unless the operation has timed out."""
        names, slot = pending.names, pending.slot
        if names is None or slot.reply is not None:
            return
        duration_us, is_whole = max(0, now - slot.arrived_at), pending.batch_errors is None
        for at in range(min(len(names), len(replies))):
            culprits = self._inner.add(names[at], replies[at], duration_us, is_whole_reply=is_whole)
            if culprits is not None:
                slot.culprits = (slot.culprits or {}) | culprits

    def not_proposed(self, ticket: int, now: int) -> None:
        """Retries an operation that reached no log."""
        pending = self._take(ticket)
        pending.submissions -= 1
        if not pending.submissions and pending.slot.stage == Stage.SENT:
            pending.slot.move_to(Stage.QUEUED)
        self._submit_again(pending)
        self._retry_at = now + self._limits.retry_delay_us

    def interrupted(self, ticket: int, now: int) -> None:
        """Retries an operation with an unknown outcome."""
        self._submit_again(self._take(ticket))
        self._retry_at = now + self._limits.retry_delay_us

    def abandon(self, pending: PendingOperation, reason: bytes | None) -> None:
        """Settles an operation with its `honest_error`, which describes only this attempt."""
        self._waiting.pop(pending, None)
        if pending.ticket and (write := _write_of(pending.operation)) is not None:
            self._timed_out[write] = pending
        self._settle(pending, pending.slot.error(reason))

    def take_settled(self) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self.settled = self.settled, []
        return settled

    def deadline(self) -> int | None:
        """Returns when `take_submissions` has something, if there is a leader then."""
        return self._retry_at if self._waiting else None

    def _take(self, ticket: int) -> PendingOperation:
        """Returns the operation of a submission that has ended."""
        pending = self._submitted.pop(ticket)
        pending.ticket = 0
        if pending.slot.reply is not None:
            self._timed_out.pop(_write_of(pending.operation), None)
        return pending

    def _submit_again(self, pending: PendingOperation) -> None:
        if pending.slot.reply is None:
            self._waiting[pending] = None

    def _settle(self, pending: PendingOperation, reply: bytes) -> None:
        if pending.slot.reply is None:
            pending.slot.finish(reply)
            self.settled.append(pending.slot)


def _write_of(operation: BatchOperation) -> tuple[int, int] | None:
    """Returns session and number of a write; None for the opening of a session."""
    return (operation.session, operation.first_seq) if isinstance(operation, Submission) else None


def _first_outcome(result: OperationResult) -> Outcome | None:
    return result.outcomes[0] if isinstance(result, SubmissionOutcomes) else None
