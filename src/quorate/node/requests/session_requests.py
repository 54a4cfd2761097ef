"""Calls on clients' own sessions, such as `ONCE` and `QUORATE.SESSION`: one operation each.

A call is submitted again until its outcome is known or its time is over. That is safe: `ONCE`
executes a number at most once, and a session that was opened twice expires unused.

*Session expired* and *window full* describe one submission. If another submission of the same call
may have been executed, or may still be, the client is told that the outcome is unknown. Otherwise
it would send the write again in a new session.

A client whose call has timed out sends the same write again, while the first submission may still
be on a slow line. The new call waits for that submission instead of adding another one.
"""

import msgspec

from quorate.codec.batch import (
    Operation,
    OperationResult,
    Outcome,
    Refusal,
    Submission,
    SubmissionOutcomes,
)
from quorate.kv.writes import other_encoding
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.requests import SessionOperation
from quorate.node.limits import NodeLimits
from quorate.node.requests.results import UNKNOWN, encode_batch_result, encode_call_result
from quorate.replica.outcomes import Completed

_MISMATCH = SubmissionOutcomes((Refusal.MISMATCH,))
_OF_ONE_SUBMISSION = (Refusal.SESSION_EXPIRED, Refusal.BEYOND_WINDOW)


class PendingCall:
    """A call without an answer.

    Attributes:
        slot: gets the reply.
        operation: to submit.
        has_two_encodings: see `SessionOperation`; False once both were tried.
        batch_errors: see `SessionOperation`.
        submissions: how many submissions may have put it into a log.
        ticket: of the submission under way; 0 if there is none.
    """

    __slots__ = ("batch_errors", "has_two_encodings", "operation", "slot", "submissions", "ticket")

    def __init__(self, slot: ReplySlot, call: SessionOperation) -> None:
        self.slot = slot
        self.operation = call.operation
        self.has_two_encodings = call.has_two_encodings
        self.batch_errors = call.batch_errors
        self.submissions = 0
        self.ticket = 0


class Calls:
    """Submits and repeats the calls of all connections of a node."""

    def __init__(self, limits: NodeLimits) -> None:
        self._limits = limits
        self._waiting: dict[PendingCall, None] = {}  # an ordered set
        self._submitted: dict[int, PendingCall] = {}
        self._timed_out: dict[tuple[int, int] | None, PendingCall] = {}  # by session and number
        self._retry_at = 0
        self._settled: list[ReplySlot] = []

    def add(self, call: PendingCall) -> None:
        """Queues a call, or lets it wait for an earlier submission of the same write."""
        earlier = self._timed_out.get(_write_of(call.operation))
        if earlier is None or earlier.operation != call.operation:
            self._waiting[call] = None
            return
        ticket = earlier.ticket
        self._take(ticket)
        call.submissions = earlier.submissions - 1
        self.submitted(ticket, call)

    def take_submissions(self, now: int) -> list[PendingCall]:
        """Returns the calls to submit now. Call `submitted` with the ticket of each."""
        if not self._waiting or now < self._retry_at:
            return []
        waiting, self._waiting = self._waiting, {}
        return list(waiting)

    def submitted(self, ticket: int, call: PendingCall) -> None:
        """Notes the ticket of a submission."""
        self._submitted[ticket] = call
        call.submissions += 1
        call.ticket = ticket

    def completed(self, outcome: Completed, _now: int) -> None:
        """Answers a call with the result of its submission."""
        call = self._take(outcome.ticket)
        if call.has_two_encodings and outcome.result == _MISMATCH:
            # The number is used, so this executes nothing. It can only find the stored reply.
            assert isinstance(call.operation, Submission)
            commands = (other_encoding(call.operation.commands[0]),)
            call.operation = msgspec.structs.replace(call.operation, commands=commands)
            call.has_two_encodings = False
            self._submit_again(call)
            return
        if _first_outcome(outcome.result) is Refusal.POSTPONED:
            self._submit_again(call)
            return
        in_doubt = call.submissions > 1 and _first_outcome(outcome.result) in _OF_ONE_SUBMISSION
        if call.batch_errors is not None and isinstance(outcome.result, SubmissionOutcomes):
            reply = encode_batch_result(outcome.result, call.batch_errors, call.slot.protocol)
        else:
            reply = encode_call_result(outcome.result, call.slot.protocol)
        self._settle(call, UNKNOWN if in_doubt else reply)

    def not_proposed(self, ticket: int, now: int) -> None:
        """Repeats a call that reached no log."""
        call = self._take(ticket)
        call.submissions -= 1
        self._submit_again(call)
        self._retry_at = now + self._limits.retry_delay_us

    def interrupted(self, ticket: int, now: int) -> None:
        """Repeats a call whose outcome is unknown."""
        self._submit_again(self._take(ticket))
        self._retry_at = now + self._limits.retry_delay_us

    def abandon(self, call: PendingCall, refusal: bytes) -> None:
        """Settles a call that has had its time.

        Args:
            call: the call.
            refusal: the reply if it was not executed and never will be.
        """
        self._waiting.pop(call, None)
        if call.ticket and (write := _write_of(call.operation)) is not None:
            self._timed_out[write] = call
        self._settle(call, UNKNOWN if call.submissions else refusal)

    def take_settled(self) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self._settled = self._settled, []
        return settled

    def deadline(self) -> int | None:
        """Returns when `take_submissions` has something, if there is a leader then."""
        return self._retry_at if self._waiting else None

    def _take(self, ticket: int) -> PendingCall:
        """Returns the call of a submission that has ended."""
        call = self._submitted.pop(ticket)
        call.ticket = 0
        if call.slot.reply is not None:
            self._timed_out.pop(_write_of(call.operation), None)
        return call

    def _submit_again(self, call: PendingCall) -> None:
        if call.slot.reply is None:
            self._waiting[call] = None

    def _settle(self, call: PendingCall, reply: bytes) -> None:
        if call.slot.reply is None:
            call.slot.reply = reply
            self._settled.append(call.slot)


def _write_of(operation: Operation) -> tuple[int, int] | None:
    """Returns session and number of a write; None for the opening of a session."""
    return (operation.session, operation.first_seq) if isinstance(operation, Submission) else None


def _first_outcome(result: OperationResult) -> Outcome | None:
    return result.outcomes[0] if isinstance(result, SubmissionOutcomes) else None
