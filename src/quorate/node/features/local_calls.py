"""Runs the commands and queries of the application in which a node is embedded.

These calls need no connection, and have no timeout of their own. A call waits for a leader, and is
retried until its outcome is known or the driver withdraws it. Real and simulated nodes both use
this module. Under overload, a queued command is rejected if its caller would stop waiting before
the reply (`protocol.overload`).

Calls take effect in the order in which they were added. The session keeps commands in order. A
query is answered in whichever of two ways is faster:

1. When all earlier commands are answered, the query requests a read index (Raft §6.4).
2. If a command follows, the query is answered just before this node applies that command.

So a query sees all earlier commands, and delays no later command. It sees a later command only if
this node received that command's effect in a snapshot.

While there is no leader, commands wait in a queue, where they can still be withdrawn. The session
then numbers them, and retries each until it is answered, so they take effect once and in order.

A node must never find a method in the log that its version of the class lacks. So a command that
needs a later class version stays in the queue until the version in force is known, and the commands
behind it wait too.

The session expires during a long outage. Its commands are then *in doubt* until this node has
applied the log up to the expiry. The expired session shows which of them were executed, and the
rest are retried in a new session. If a snapshot skipped past the expiry, their outcomes remain
unknown.
"""

import enum
from collections import OrderedDict
from collections.abc import Iterator
from typing import Any, cast

from quorate.codec.batch import BatchOperation
from quorate.node.calls.replies import NOT_EXECUTED
from quorate.node.calls.requests import Write
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.own_session import PendingWrite, SessionUse, SubmittedWrites
from quorate.node.limits import NodeLimits
from quorate.node.monitoring.meter import Meter
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.overload import OVERLOADED, WriteWindow
from quorate.replica.outcomes import Completed, ReadAnswered, ReadReady, Report
from quorate.replica.replica import Replica
from quorate.replica.session import Session
from quorate.replica.state_machine import VersionedMachine
from quorate.wire.resp_reply import RespVersion

MIN_IN_FLIGHT = 8
"""This many commands may be in flight even under overload. A method may take any time."""
_REPLY_MARK = b"+"
"""A prefix that distinguishes a state machine reply, which is arbitrary, from a session error."""
_MAX_TIMEOUT_S = 1e9


class CallEnding(enum.Enum):
    """The outcome of a call, as far as it is known."""

    ANSWERED = enum.auto()
    """The state machine executed the call once, and the result is known."""
    NOT_EXECUTED = enum.auto()
    """The call is a query, or a command that has reached no log and never will."""
    UNKNOWN = enum.auto()
    """The command was sent. It takes effect once or not at all."""
    SESSION_EXPIRED = enum.auto()
    """The command took effect once or never will, and the cluster has forgotten which."""


class LocalCall:
    """A command or a query."""

    __slots__ = (
        "command", "deadline", "ending", "lacks_version", "number", "query", "queued_at", "refusal",
        "result", "since", "waiter", "write",
    )  # fmt: skip

    def __init__(
        self, *, command: bytes | None = None, query: object = None, since: int = 1
    ) -> None:
        self.command = command
        """The encoded command; None for a query."""
        self.query = query
        self.since = since
        """The version of the application's class that the command needs."""
        self.waiter: Any = None
        """Reserved for the driver, which uses it to find the caller."""
        self.ending: CallEnding | None = None
        """None until the call has ended."""
        self.result: Any = None
        """The machine's reply or answer, if the call is `ANSWERED`."""
        self.refusal = ""
        """Why the node rejected the call; empty if it did not."""
        self.lacks_version = False
        """Whether the call was rejected because its class version is not in force."""
        self.number = 0
        """A number that increases with each call; 0 until the call is added."""
        self.write: PendingWrite | None = None
        """The command in the node's session, once it is there."""
        self.queued_at = 0
        self.deadline: int | None = None

    def set_timeout(self, timeout_s: float, now: int) -> None:
        """Tells the node when the driver will withdraw the call."""
        self.queued_at, self.deadline = now, now + int(min(timeout_s, _MAX_TIMEOUT_S) * 1e6)


class LocalCalls(NodePart):
    """The application's unanswered calls. Add calls, run a turn, then call `take_finished`.

    A query's number is also its ticket.
    """

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.wants_commits = False
        """Set by the driver while the application waits for state changes."""
        self._replica: Replica[Any, Any] = parts.replica
        self._tickets = parts.tickets
        self._refusals = parts.get(Meter).refusals
        self._commands = _LocalCommands(parts.get(InFlight), parts.limits)
        self._can_submit = False
        self._catch_up: int | None = None  # the number of a read for the commands in doubt
        self._version_read: int | None = None  # the number of a read for the version in force
        self._finished: list[LocalCall] = []
        # All unanswered queries by number, and those of them that are at each stage.
        self._queries: OrderedDict[int, LocalCall] = OrderedDict()
        self._behind_commands: OrderedDict[int, None] = OrderedDict()
        self._before_no_command: OrderedDict[int, None] = OrderedDict()
        self._confirmed: OrderedDict[int, None] = OrderedDict()

    # ------------------------------------------------------------------ the driver

    def add(self, call: LocalCall) -> None:
        """Queues a call behind all others."""
        call.number = number = self._tickets.issue(self if call.command is None else None)
        if call.command is not None:
            self._commands.add(call)
        else:
            self._queries[number] = call
            self._behind_commands[number] = self._before_no_command[number] = None

    def withdraw(self, call: LocalCall) -> None:
        """Ends a call whose caller has stopped waiting, unless it has already ended.

        A command that was already sent ends as `UNKNOWN`. The node keeps retrying it while the
        session lasts, so its outcome is decided before any later call runs. `take_finished` does
        not return a withdrawn call.
        """
        if call.ending is not None:
            return
        if call.command is None:
            self._forget_query(call.number)
            self._replica.cancel_read(call.number)
            call.ending = CallEnding.NOT_EXECUTED
        elif self._commands.withdraw(call):
            call.ending = CallEnding.NOT_EXECUTED
        else:
            call.ending = CallEnding.UNKNOWN

    def end_all(self, refusal: str = "") -> None:
        """Ends all calls, because the node has stopped or, with a `refusal`, cannot serve."""
        ended = [(call, False) for call in self._queries.values()]
        for call, _ in ended:
            self._forget_query(call.number)
            self._replica.cancel_read(call.number)
        ended += self._commands.abandon_all()
        self._catch_up = self._version_read = None
        for call, was_sent in sorted(ended, key=lambda each: each[0].number):
            call.refusal = refusal
            self._finish(call, CallEnding.UNKNOWN if was_sent else CallEnding.NOT_EXECUTED, None)

    def take_finished(self) -> list[LocalCall]:
        """Returns the calls that have ended since this method was last called."""
        finished, self._finished = self._finished, []
        return finished

    @property
    def oldest_number(self) -> int | None:
        """The number of the first call without an outcome; None if there is none."""
        command, query = self._commands.oldest, next(iter(self._queries), None)
        if command is None:
            return query
        return command.number if query is None else min(command.number, query)

    # ------------------------------------------------------------------ the node's turn

    def take_report(self, report: Report, now: int) -> None:
        number = report.ticket
        if isinstance(report, ReadReady):
            if number in self._queries:
                self._confirmed[number] = None
                self._tickets.renew(number, self)  # a later command may still be quicker
            elif number == self._catch_up:
                self._resolve_doubts()
            elif number == self._version_read:
                self._note_version(number)
        elif isinstance(report, ReadAnswered):
            self._answer(number, report.result)
        else:
            for call, reply in self._commands.take_outcome(report, now):
                self._finish(call, CallEnding.ANSWERED, reply)

    def end_pass(self, turn: Turn) -> None:
        """Answers queries, and passes new and retried calls to the replica."""
        turn.wants_commits = self.wants_commits
        self._can_submit = turn.can_submit and not turn.lacks_majority
        if turn.outage_error is not None:
            self.end_all(turn.outage_error.decode().partition(" ")[2].rstrip())
            return
        if self._confirmed and not self._replica.tasks.is_busy:
            self._answer_confirmed()
        if not self._can_submit:
            return
        if self._commands.expired_id is not None and self._catch_up is None:
            self._catch_up = self._request_read_index(turn)
            return
        self._submit_commands(turn.now)
        if self._version_read is None and self._commands.awaits_version:
            self._version_read = self._request_read_index(turn)
        elif self._behind_commands and self._request_read_indexes():
            turn.has_new_reads = True

    def _request_read_index(self, turn: Turn) -> int:
        ticket = self._tickets.issue(self)
        self._replica.read(ticket, None)
        turn.has_new_reads = True
        return ticket

    def deadline(self, now: int) -> int | None:
        if self._confirmed and not self._replica.tasks.is_busy:
            return now
        return self._commands.deadline(now) if self._can_submit else None

    def _answer_confirmed(self) -> None:
        """Answers queries until the turn's slice is over, so that the node keeps serving peers."""
        while self._confirmed:
            number = next(iter(self._confirmed))
            self._answer(number, self._replica.query(self._queries[number].query))
            if self._replica.tasks.is_slice_over():
                return

    def _submit_commands(self, now: int) -> None:
        for call in self._commands.fill_session(now):
            self._refusals.add_overload(now)
            call.refusal = OVERLOADED
            self._finish(call, CallEnding.NOT_EXECUTED, None)
        for attempt, operation in self._commands.take_submissions(now):
            ticket = self._tickets.issue(self)
            self._commands.session.submitted(ticket, attempt)
            if self._before_no_command:
                self._put_queries_before(attempt)
            self._replica.submit(ticket, operation)

    def _put_queries_before(self, attempt: SubmittedWrites) -> None:
        """Schedules each query to run before the first command that was added after it."""
        waiting = self._before_no_command
        for write in attempt.writes:
            command = self._commands.call_of(write)
            while command is not None and waiting and next(iter(waiting)) < command.number:
                number, _ = waiting.popitem(last=False)
                query = self._queries[number].query
                self._replica.read_before_write(
                    number, query, session=attempt.session, seq=write.seq
                )

    def _request_read_indexes(self) -> bool:
        """Requests read indexes for the queries that have no unanswered command ahead."""
        waiting, command = self._behind_commands, self._commands.oldest
        before = len(waiting)
        while waiting and (command is None or next(iter(waiting)) < command.number):
            number, _ = waiting.popitem(last=False)
            self._replica.read(number, None)
        return len(waiting) < before

    def _resolve_doubts(self) -> None:
        """Decides on the commands of an expired session, now that the state is current."""
        self._catch_up, expired_id = None, self._commands.expired_id
        assert expired_id is not None
        expired = self._replica.state.expired_session(expired_id)
        for call, reply in self._commands.resolve_doubts(expired):
            ending = CallEnding.SESSION_EXPIRED if reply is None else CallEnding.ANSWERED
            self._finish(call, ending, reply)
        self._before_no_command = OrderedDict.fromkeys(self._queries)  # for the new session

    def _note_version(self, asked_as: int) -> None:
        """Rejects the commands whose version is not in force, now that the state is current."""
        self._version_read = None
        version = cast("VersionedMachine", self._replica.state.machine).declared_version
        for call in self._commands.set_version(version, asked_as=asked_as):
            call.lacks_version = True
            call.refusal = (
                f"it needs version {call.since} of the class, and version {version} is in force "
                "until every member runs a later one"
            )
            self._finish(call, CallEnding.NOT_EXECUTED, None)

    def _answer(self, number: int, answer: object) -> None:
        self._finish(self._queries[number], CallEnding.ANSWERED, answer)
        self._forget_query(number)

    def _forget_query(self, number: int) -> None:
        del self._queries[number]
        self._tickets.cancel(number)
        for stage in (self._behind_commands, self._before_no_command, self._confirmed):
            stage.pop(number, None)

    def _finish(self, call: LocalCall, ending: CallEnding, result: object) -> None:
        if call.ending is None:  # else it was withdrawn
            call.result, call.ending = result, ending  # another thread may read the ending
            self._finished.append(call)


def _mark_reply(reply: bytes, _protocol: RespVersion) -> bytes:
    return _REPLY_MARK + reply


class _LocalCommands:
    """The application's unanswered commands, which use a dedicated session.

    The commands in the session have the same limits as the requests of one connection.
    """

    def __init__(self, in_flight: InFlight, limits: NodeLimits) -> None:
        self.session = in_flight.own_session.sibling(SessionUse.APPLICATION, _mark_reply)
        self.session.window = WriteWindow(MIN_IN_FLIGHT)
        self.expired_id: int | None = None
        """The id of an expired session whose commands wait for `resolve_doubts`."""
        self._no_client = Connection.without_client(limits)
        self._limits = limits
        self._queued: OrderedDict[LocalCall, None] = OrderedDict()
        self._in_session: OrderedDict[ReplySlot, LocalCall] = OrderedDict()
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
        """Records the version in force; drops and returns the commands that need a later one.

        Args:
            version: the result of a linearizable read.
            asked_as: that read's number. Commands added later stay, since for them it may be stale.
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
        """Drops a command unless it may be in a log; returns whether it was dropped."""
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
        """Drops all commands; returns each in order, with whether it may be in a log."""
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
        return self.session.take_submissions(now) if self._in_session else iter(())

    def call_of(self, write: PendingWrite) -> LocalCall | None:
        """Returns the call of a submitted write; None if it has an outcome."""
        return self._in_session.get(write.slot)

    def take_outcome(self, outcome: Report, now: int) -> list[tuple[LocalCall, bytes]]:
        """Handles the outcome of a submission; returns the calls that it answers, with replies."""
        session_id = self.session.session
        if isinstance(outcome, Completed):
            self._answered_at = now
        self.session.has_outer_queue = bool(self._queued)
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
            len(self._in_session) < min(self._limits.connection_pending, self.session.window.limit)
            and self._no_client.pending_bytes < self._limits.connection_pending_bytes
        )

    def _may_fill_session(self, now: int) -> bool:
        if not self._queued or not self._has_room or self._in_doubt or self.awaits_version:
            return False
        # After a long silence the session may be gone, and further commands would be in doubt too.
        silence_us = now - self._answered_at
        return not self._in_session or silence_us < self._limits.session_keepalive_us

    def fill_session(self, now: int) -> list[LocalCall]:
        """Moves queued commands to the session. Drops and returns those that are too late."""
        late: list[LocalCall] = []
        if not self._may_fill_session(now):
            return late
        if not self._in_session:
            self.session.replace_if_idle(now)
            self._answered_at = now
        newest_at = next(reversed(self._queued)).queued_at or now  # 0 if it has no timeout
        while self._queued and self._has_room:
            call, _ = self._queued.popitem(last=False)
            if call.since > self._version:
                self._queue_first([call])
                break
            if call.deadline is not None:
                self.session.window.note_timeout(call.deadline - call.queued_at)
                if self.session.window.should_reject(
                    now, queued_at=call.queued_at, deadline=call.deadline, newest_at=newest_at
                ):
                    late.append(call)
                    continue
            assert call.command is not None
            slot = ReplySlot(self._no_client, Write, len(call.command), now, 0)
            call.write = PendingWrite(slot, [call.command])
            self._in_session[slot] = call
            self.session.add(call.write)
        self.session.window.note_rejected(len(late))
        return late

    def _take_settled(self) -> list[tuple[LocalCall, PendingWrite]]:
        settled: list[tuple[LocalCall, PendingWrite]] = []
        for slot in self.session.take_settled():
            call = self._in_session.pop(slot)
            write, call.write = call.write, None
            assert write is not None
            settled.append((call, write))
        return settled
