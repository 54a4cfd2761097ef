"""The calls of the program in which a node is embedded, without I/O.

A call needs no connection, and has no timeout of its own: it waits for a leader, and is repeated
until its outcome is known or the driver withdraws it. Real and simulated nodes both use this.

Calls take effect in the order in which they were added. The session keeps the order of commands.
A query has two ways to its answer, and takes the quicker one:

1. When all earlier commands are answered, it asks for a read index (Raft §6.4).
2. If a command follows, it is answered right before this node applies that command.

So a query sees the earlier commands, and holds up no later one. It sees a later one only if a
snapshot has brought that command to this node.
"""

from collections import OrderedDict
from typing import Any, cast

from quorate.node.local.call import CallEnding, LocalCall
from quorate.node.local.commands import LocalCommands
from quorate.node.requests.pending import PendingRequests
from quorate.node.requests.records import SubmittedWrites
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.replica.outcomes import ReadAnswered, ReadReady, Report
from quorate.replica.replica import Replica
from quorate.replica.state_machine import VersionedMachine


class LocalCalls(NodePart):
    """The unanswered calls of a program. Add calls, run a turn of the node, and `take_finished`.

    The number of a query is its ticket.
    """

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.wants_commits = False
        """Set by the driver while the program waits for changes of the state."""
        self._replica: Replica[Any, Any] = parts.replica
        self._tickets = parts.tickets
        pending = parts.get(PendingRequests)
        self._commands = LocalCommands(pending.own_session, pending.no_client(), parts.limits)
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
        """Ends a call for which its caller waits no longer, unless it has ended.

        A command that was sent ends as `UNKNOWN`. The node keeps repeating it, so that every later
        call finds its outcome decided. `take_finished` does not return a withdrawn call.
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
        """Returns the calls that have ended since the last call."""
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
        """Answers queries, and gives the replica what is new or has to be repeated."""
        turn.wants_commits = self.wants_commits
        self._can_submit = turn.can_submit
        if turn.refusal is not None:
            self.end_all(turn.refusal.decode().partition(" ")[2].rstrip())
            return
        if self._confirmed and not self._replica.jobs.is_busy:
            self._answer_confirmed()
        if not turn.can_submit:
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
        if self._confirmed and not self._replica.jobs.is_busy:
            return now
        return self._commands.deadline(now) if self._can_submit else None

    def _answer_confirmed(self) -> None:
        """Answers queries until the turn's slice is over, so that the node keeps serving peers."""
        while self._confirmed:
            number = next(iter(self._confirmed))
            self._answer(number, self._replica.query(self._queries[number].query))
            if self._replica.jobs.is_slice_over():
                return

    def _submit_commands(self, now: int) -> None:
        for attempt, operation in self._commands.take_submissions(now):
            ticket = self._tickets.issue(self)
            self._commands.session.submitted(ticket, attempt)
            if self._before_no_command:
                self._put_queries_before(attempt)
            self._replica.submit(ticket, operation)

    def _put_queries_before(self, attempt: SubmittedWrites) -> None:
        """Has each query answered before the first command that was added after it."""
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
        """Passes on the queries that no unanswered command precedes."""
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
        self._before_no_command = OrderedDict.fromkeys(self._queries)  # none of the new session

    def _note_version(self, asked_as: int) -> None:
        """Refuses the commands whose version is not in force, now that the state is current."""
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
