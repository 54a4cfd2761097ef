"""Fails unanswered requests when they time out, or when the node cannot serve them.

A request times out after `command_timeout_us` without an outcome. The timeout counts from when the
request starts running, so that a long pipeline gets the time it needs. The timeout restarts while
large data is in transit, and while long commands keep the node busy.

There are two exceptions to these restarts:

- A client without a session may retry a write that is already in the log, as redis-py does after
  five seconds of silence. If the client may do so, a busy node gives that write only half a timeout
  of extra time. The same applies to a read that runs with such a write, and to the cases in
  `delayed_writes`.
- A node that is far behind extends no timeout at all.

Under overload, a plain write that was never submitted is rejected shortly before it would time out
(`protocol.overload`). A slow write is rejected once it has waited a whole timeout for the leader's
debt. These requests are never rejected in either way:

- The node's own writes, muted writes, and the writes of clients that wait without a limit. Their
  timeouts restart.
- A write that may return a job. If it times out, the node still executes it.
- Session operations, which do not wait behind plain writes. Their clients have their own queues,
  and know their deadlines.
"""

from operator import attrgetter

from quorate.node.calls.requests import ReadBeforeWrite, Write
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.requests.delayed_writes import has_muted_write, may_write_twice
from quorate.node.requests.own_session import PendingWrite
from quorate.node.requests.parser import Parser
from quorate.node.requests.pending import (
    NO_CLIENT,
    PendingRequest,
    PendingRequests,
    may_reject_in_backlog,
)
from quorate.node.requests.relayed import PendingRelay
from quorate.node.requests.session_requests import PendingOperation
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.client_libraries import may_return_job
from quorate.protocol.levels import Since
from quorate.raft.entry import LARGE_DATA_BYTES
from quorate.raft.settings import SLOWEST_DISK_BYTES_PER_US


class Timeouts(NodePart):
    """Abandons the requests of one node that should wait no longer."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._pending = parts.get(PendingRequests)
        self._unanswered = self._pending.unanswered
        self._slow_writes = self._pending.slow_writes
        self._window = self._pending.own_session.window
        self._shed = parts.get(ConnectionTable).shed
        self._parser = parts.get(Parser)
        self._replica = parts.replica
        self._tickets = parts.tickets
        self._timeout_us = parts.limits.command_timeout_us
        self._finishes_begun = False
        self._is_unsorted = False

    def waiting_since(self) -> int | None:
        """Returns when the oldest request's timeout began. Waiting for a debt is not an outage."""
        for slot, request in self._unanswered.items():
            backlog = slot.connection.backlog
            is_in_backlog = request is None and bool(backlog)
            if not (is_in_backlog and self._slow_writes.has_waited_for_debt(backlog[0][1])):
                return slot.deadline - self._timeout_us
        return None

    def deadline(self, now: int) -> int | None:
        if not self._unanswered:
            return None
        is_refusing = self._pending.refusal is not None
        if is_refusing and any(map(self._is_refused, self._unanswered.values())):
            return now  # they started after the others were rejected
        return self._due(self._oldest())

    def serve(self, turn: Turn) -> None:
        if self._tickets.is_paused:
            return
        if self._shed and turn.refusal is None:
            self._expire_all_of(self._shed)
        self._finishes_begun = turn.finishes_begun
        self._expire(turn.now, turn.refusal, cannot_commit=turn.cannot_commit)
        if self._window.needed_us and turn.can_submit:
            self._reject_late_writes(turn.now)

    def _reject_late_writes(self, now: int) -> None:
        """Rejects the writes that this pass would submit too late."""
        pending, queued = self._pending, self._pending.own_session.queued
        if not queued or pending.waits_for_long_command(now):
            return
        room = pending.own_session.room
        late: list[PendingWrite] = []
        for write in queued:
            if room <= 0:
                break
            if write.slot.reply is not None:
                continue
            if self._is_too_late(write, now) and _may_reject(write):
                late.append(write)
            else:
                room -= len(write.commands)
        for write in late:
            pending.reject(write)

    def _is_too_late(self, write: PendingWrite, now: int) -> bool:
        newest = self._pending.own_session.queued[-1]
        return self._window.should_reject(
            now,
            queued_at=write.slot.deadline - self._timeout_us,
            deadline=self._due(write.slot),
            newest_at=newest.slot.deadline - self._timeout_us,
        )

    def withhold_data(self, now: int) -> None:
        """Rejects the waiting requests. Writes that were already submitted get `UNKNOWN`."""
        if not self._tickets.is_paused:
            self._finishes_begun = False
            self._expire(now, self.parts.turn.refusal, cannot_commit=False)

    def _expire(self, now: int, refusal: bytes | None, *, cannot_commit: bool) -> None:
        """Answers requests that have timed out or that this node cannot serve."""
        pending = self._pending
        pending.note_condition(now, refusal)
        if refusal is not None and self._unanswered:
            for slot, request in list(self._unanswered.items()):
                if slot in self._unanswered and self._is_refused(request):
                    pending.abandon(slot, refusal)
        elif cannot_commit:
            while self._unanswered:
                pending.abandon(self._oldest())
        if cannot_commit:
            pending.node_writes.abandon_all(now)
        self._abandon_due(now)
        pending.abandon_lost_reads()

    def _expire_all_of(self, connections: dict[int, Connection]) -> None:
        """Answers the requests of these connections, by id, as if they had timed out."""
        if not any(each.is_running or each.backlog for each in connections.values()):
            return
        for slot, request in list(self._unanswered.items()):
            is_concerned = slot.connection.id in connections and slot in self._unanswered
            if is_concerned and not isinstance(request, PendingRelay):
                self._pending.abandon(slot)

    def _is_refused(self, request: PendingRequest | None) -> bool:
        match request:
            case PendingWrite(seq=number) | PendingOperation(submissions=number):
                return not self._finishes_begun or number == 0
            case PendingRelay():  # needs neither this node's state nor a leader
                return False
            case _:
                return True

    def _oldest(self) -> ReplySlot:
        for slot in self._unanswered:  # compiled, `next` takes twice as long
            return slot
        raise AssertionError("no request is unanswered")

    def _due(self, slot: ReplySlot) -> int:
        """Returns when a request times out: later if the node has been busy since it began."""
        pending = self._pending
        if pending.busy_at < slot.deadline - self._timeout_us or pending.is_leaving:
            return slot.deadline
        return slot.deadline + self._timeout_us // 2

    def _abandon_due(self, now: int) -> None:
        while self._unanswered:
            slot = self._oldest()
            if self._due(slot) <= now:
                request = self._unanswered[slot]
                if self._pending.is_leaving or not self._extend(slot, request, now):
                    self._time_out(slot, request, now)
            elif self._is_unsorted:
                self._is_unsorted = False
                for each in sorted(self._unanswered, key=attrgetter("deadline")):
                    self._unanswered.move_to_end(each)
            else:
                return

    def _extend(self, slot: ReplySlot, request: PendingRequest | None, now: int) -> bool:
        """Gives an overdue request more time if there is a reason; returns whether it did."""
        served_at = slot.connection.served_at
        if request is None and self._waits_for_debt(slot):
            if now >= slot.connection.throttled_at + self._timeout_us:
                return False
            self._pending.restart_timeout(slot, slot.connection.throttled_at)
            self._is_unsorted = True
        elif (
            (request is not None or self._pending.waits_for_long_command(now))
            and served_at is not None
            and slot.deadline < served_at + self._timeout_us
        ):
            self._pending.restart_timeout(slot, served_at)  # as the client's timeout does
            self._is_unsorted = True
        elif self._may_wait(slot, request, now):
            self._pending.restart_timeout(slot, now)
            self._slow_writes.end_deferral(slot)
        else:
            return False
        return True

    def _waits_for_debt(self, slot: ReplySlot) -> bool:
        """Whether flow control holds back a slow write whose client cannot wait for long."""
        return (
            self._slow_writes.has_waited_for_debt(slot)
            and may_reject_in_backlog(*slot.connection.backlog[0])
            and not _waits_without_limit(slot)
        )

    def _may_wait(self, slot: ReplySlot, request: PendingRequest | None, now: int) -> bool:
        pending, connection = self._pending, slot.connection
        held = pending.held_writes
        if connection.id != NO_CLIENT and pending.waits_for_long_command(now):
            return (
                slot.is_muted
                or not (held.is_unwanted(slot) or may_write_twice(connection))
                or has_muted_write(connection)  # a timeout would reject the backlog too
            )
        if request is None:  # otherwise it shares the fate of the request that it waits for
            return pending.is_busy or slot not in held.slots
        is_plain = slot.kind is Write or slot.kind is ReadBeforeWrite
        if is_plain and self._window.is_overloaded(now) and _waits_without_limit(slot):
            return True
        return self._makes_progress(slot, request, now)

    def _makes_progress(self, slot: ReplySlot, request: PendingRequest, now: int) -> bool:
        """Whether a request waits for a busy node, or for large data that is on its way."""
        is_busy, moved_at = self._pending.is_busy, self._replica.moved_at
        may_be_resent = (
            slot.kind is Write and slot.connection.id != NO_CLIENT and slot.connection.may_resend
        )
        if is_busy and not may_be_resent and slot.kind is not ReadBeforeWrite:
            return True
        if self._parser.level < Since.LARGE_VALUES or self._replica.pace.is_far_behind:
            return False
        if self._replica.raft.handles_large_entry:
            return True
        if moved_at is not None and now < moved_at + self._timeout_us:
            return True
        if is_busy:
            return False
        # Allow time to write it to disk. A transaction is far smaller on disk than in memory.
        size = sum(map(len, request.commands)) if isinstance(request, PendingWrite) else slot.size
        writing_us = size // SLOWEST_DISK_BYTES_PER_US if size > LARGE_DATA_BYTES else 0
        return now < slot.arrived_at + self._timeout_us + writing_us

    def _time_out(self, slot: ReplySlot, request: PendingRequest | None, now: int) -> None:
        """Abandons a request, and the requests that have waited a whole timeout for it."""
        pending, arrived_by = self._pending, now - self._timeout_us
        if request is None and self._waits_for_debt(slot):
            pending.reject_backlog(slot.connection)
            return
        is_held_up = pending.waits_for_long_command(now)
        if (
            isinstance(request, PendingWrite)
            and (request.seq == 0 or not is_held_up)
            and slot.reply is None
            and self._window.is_overloaded(now)
            and not pending.is_leaving
        ):
            if not _may_reject(request):
                pending.detach(request, now)
            elif request.seq == 0:
                pending.reject(request)
            else:  # this is no outage, so other clients keep waiting
                pending.abandon(slot)
                pending.reject_backlog(slot.connection)
            return
        if (
            is_held_up
            and isinstance(request, PendingWrite)
            and request.submissions
            and slot.reply is None
        ):
            pending.detach(request, now)
        else:
            pending.abandon(slot)
        pending.refuse_backlog(slot.connection, arrived_by=arrived_by)
        if slot in self._slow_writes.running and not is_held_up:
            for waiting in [*self._slow_writes.waiting]:
                pending.refuse_backlog(waiting.connection, arrived_by=arrived_by)


def _waits_without_limit(slot: ReplySlot) -> bool:
    """Whether a late reply is harmless. A library that may resend could duplicate the write."""
    if slot.is_muted or slot.connection.id == NO_CLIENT:
        return True
    library = slot.connection.library
    return not library.timeout_us and not library.may_resend


def _may_reject(write: PendingWrite) -> bool:
    return not _waits_without_limit(write.slot) and not any(map(may_return_job, write.commands))
