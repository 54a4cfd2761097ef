"""Handles blocking calls such as `BLPOP`, from their arrival at a node to their reply.

Each blocked call is a *waiter*, and its *sources* are what it waits on, such as a list. A waiter is
in one of four phases, and its connection has a `Wait` in all of them:

- *New.* The waiter is in its sources' queues until the node submits its next batch, so a call that
  can get an element right away needs no read index. A read-only call is not queued, and stays new
  until its group has a read index (`readers`). A call behind unanswered requests skips this phase.
  At the leader, a long wait for a ticket stays new until its timeout, because a ticket promises
  nothing. Only nil needs a read index. A pop with many keys is queued only for the first that
  exists.
- *Reading.* The waiter requests a read index, as an ordinary read on its connection. It is
  therefore ordered after earlier requests, and fails like a read on a node that cannot serve.
- *Idle.* The waiter is in its sources' queues.
- *Attempting.* The non-blocking form of the command is going through the log. If this attempt finds
  nothing, the waiter becomes idle again. A read-only waiter makes no attempt: it gets a shared
  reply (`readers`), or goes back to *reading*.

The waiter's timeout is the deadline of its `Wait`, and `_wait_ended` chooses the reply. If the
timeout expires during an attempt, the client still gets the element that the attempt pops.

A pop need not wait until the node has applied the matching push. If the push comes from a client of
the same node, the attempt follows it in the same log entry. Delivering the element then costs one
Raft round instead of two, and a call that has just arrived needs no read index.

Such an attempt claims nothing (see `claims`), because the element is not in the state yet. If the
push fails, or another command takes the element first, the attempt finds nothing, like any attempt
that loses a race. If the key has the wrong type, a waiter that had previously found nothing keeps
waiting.

A client with a session makes its own attempt, for which it gets a ticket. A quiet leader sends the
ticket as soon as a session's push arrives, so the ticket travels while the push is being committed.
Pushes in scripts get no early ticket.

Waiters are local to their node. If they were replicated, each timeout would need a write, and a
dead node's waiters would swallow jobs.
"""

from functools import partial
from itertools import count
from typing import Final

from quorate.kv.data.events.records import AllKeysChanged, Attempted, Event, KeyChanged
from quorate.kv.errors import RefusedError
from quorate.kv.writes import TOO_LATE
from quorate.node.admission.admission import Admission
from quorate.node.admission.condition import Condition
from quorate.node.calls.replies import UNKNOWN
from quorate.node.calls.requests import EMPTY_QUERY, Read
from quorate.node.calls.sizes import REQUEST_BYTES
from quorate.node.connection_table import ConnectionTable, WaitList
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.connections.waiter import Source, Waiter
from quorate.node.definitions.parser import Parser
from quorate.node.features.blocking.attempts import AttemptOutcome, Attempts
from quorate.node.features.blocking.claims import Claims
from quorate.node.features.blocking.queues import Probes, WaitQueues
from quorate.node.features.blocking.readers import ReadGroups, SharedReplies
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.node_writes import OUTCOME_UNKNOWN
from quorate.node.monitoring.overview import Overview
from quorate.node.monitoring.sources import BlockedCounts
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.replies import ErrorReply, NullArray, Reply
from quorate.protocol.status import Statistics
from quorate.raft.deadlines import earliest
from quorate.wire.resp_reply import encode_error, encode_integer

WAITER_BYTES: Final = 4 * 1024
"""The waiters' memory limit is this much per allowed connection, plus `node_pending_bytes`."""
MAX_SERVED: Final = 250
"""How many queues and waiters are served at a time, so that the node keeps answering its peers."""
READERS_PER_SERVED: Final = 4
"""This many read-only waiters count as one toward `MAX_SERVED`.

They are cheaper because they share a reply, or their reads run in slices.
"""
LONG_WAIT_US: Final = 250_000
"""A shorter wait gets its read index first, so that its timeout is not late by a round trip."""
LONE_PUSH_US: Final = 50_000
"""A push gets an early ticket only after this long without a push.

In a busy queue, earlier attempts would only make the batches smaller.
"""
_SLEEP_AFTER_US: Final = 1_000_000
"""The idle time before the part sleeps. Sleeping and waking per waiter or push is too slow."""

_UNBLOCKED: Final = ErrorReply("UNBLOCKED", "client unblocked via CLIENT UNBLOCK")


class BlockedClients(NodePart):
    """Manages a node's waiters. This part sleeps after a while without waiters or pushes."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._replica = parts.replica
        self._serving = parts.get(Overview).serving
        self._parser = parts.get(Parser)
        self._authorizer = parts.get(Authorizer)
        self._table = parts.get(ConnectionTable)
        self._waits = parts.get(WaitList)
        self._admission = parts.get(Admission)
        self._condition = parts.get(Condition)
        self._in_flight = parts.get(InFlight)
        self._queues = WaitQueues(parts.interest)
        self.claims = Claims(parts.replica.raft.me, self._queues)
        self.attempts = Attempts(self._in_flight.node_writes, parts.get(Statistics))
        self._batch = _NextBatch()
        self._groups = ReadGroups(self._in_flight.reads)
        self._shared = SharedReplies(parts.replica, self._parser)
        self._probes = Probes(parts.replica)
        self._waiters: dict[int, Waiter] = {}  # by connection id
        self._bytes = 0
        self._arrivals = count()
        self._used_at = 0
        self._lone_from = 0
        parts.listen(self, Attempted, KeyChanged, AllKeysChanged)
        self.sleep()

    def counts(self) -> BlockedCounts:
        """Counts the waiters that are past their read index, or have postponed it."""
        waiters = [each for each in self._waiters.values() if each.is_examined or not each.is_new]
        blocked = [each for each in waiters if each.connection.is_blocked]
        keys = {(each.database, probe[1]) for each in blocked for probe in each.demand.sources}
        watched = {
            (each.database, probe[1])
            for each in blocked
            if each.demand.ends_on_error
            for probe in each.demand.sources
        }
        timed = sum(each.deadline is not None for each in blocked)
        return BlockedCounts(len(blocked), timed, len(keys), len(watched))

    def waiting_since(self) -> int | None:
        return self.attempts.waiting_since

    @property
    def _can_serve(self) -> bool:
        return self.parts.turn.outage_error is None and not self._serving.reason_not_to_serve

    # ------------------------------------------------------------------ arrival

    def begin(self, waiter: Waiter, now: int) -> None:
        """Blocks the waiter's connection until its call is answered.

        Raises:
            RefusedError: the waiters would use too much memory.
        """
        connection = waiter.connection
        if connection.final_reply is not None or self._condition.is_leaving:
            _close(connection)
            return
        self._check_memory(waiter)
        self.wake()
        self._waiters[connection.id] = waiter
        self._bytes += waiter.size
        waiter.rank = (waiter.rank[0], next(self._arrivals))
        if connection.has_unanswered or not self._can_serve:
            self._request_read_index(waiter, now)
            return
        waiter.is_new = True
        if waiter.demand.count:
            self._batch.arrivals.append(waiter)
            self._queues.add(waiter, self._probes.first_to_pop(waiter) if self._may_probe else None)
        else:
            self._batch.readers.append(waiter)
        self._wait(waiter)

    def _check_memory(self, waiter: Waiter) -> None:
        limits = self._parser.limits
        most = limits.node_pending_bytes + WAITER_BYTES * limits.max_connections
        if self._bytes + waiter.size > most:
            raise RefusedError(f"blocked clients exceed maximum allowed memory ({most} bytes)")

    def add_push(self, database: int, key: bytes) -> None:
        """Notes a push in the node's next batch, which an attempt may follow."""
        self.wake()
        pushes = self._batch.pushes
        pushes[database, key] = pushes.get((database, key), 0) + 1

    def announce_push(self, database: int, key: bytes, request: list[bytes], now: int) -> None:
        """Gives a ticket for the element that a request, which has just started, pushes to a list.

        No other command may be about to change the key's type, or the attempt would end the wait
        with an error. If the push fails, the attempt finds nothing, as after a lost race.
        """
        is_lone, self._lone_from = now >= self._lone_from, now + LONE_PUSH_US
        source: Source = (database, (b"LLEN", key))
        waiter, raft = self._queues.first(source), self._replica.raft
        if not (is_lone and waiter is not None and waiter.wants_ticket and raft.is_leader):
            return
        is_only_change = (
            self._replica.state.last_applied == raft.last_index
            and len(self._in_flight.unanswered) == 1
            and request.count(key) == 1
        )
        if (
            is_only_change
            and self._can_serve
            and self._may_probe
            and all(self._probes.supply(each) == 0 for each in waiter.sources)
            and self.claims.share_of_pushed(source, 1) > 0
        ):
            self._serve(waiter, source, 1, now)

    def submit(self, turn: Turn) -> None:
        """Adds attempts to the next batch, and requests read indexes for other new waiters."""
        batch, now = self._batch, turn.now
        if not turn.ends_batch or batch.is_empty or self._table.killed:
            return
        self._used_at = now
        if self._queues.has_waiters and self._can_serve and self._may_probe:
            left = self._serve_changed(now)
            for (database, key), pushes in batch.pushes.items():
                for source in self._queues.sources_at(database, key):
                    if turn.can_submit and left > 0:
                        left -= self._follow_pushes(source, min(pushes, left), now)
        self._request_read_indexes(batch.arrivals, now)
        if batch.readers:
            self._groups.add(batch.readers, now)
            batch.readers = []
        batch.arrivals.clear()
        batch.pushes.clear()

    # ------------------------------------------------------------------ reading

    def _request_read_indexes(self, waiters: list[Waiter], now: int) -> None:
        for waiter in waiters:
            if waiter.needs_read_index:
                waiter.is_examined = self._may_read_late(waiter, now)
                if not waiter.is_examined:
                    self._request_read_index(waiter, now)

    def _may_read_late(self, waiter: Waiter, now: int) -> bool:
        """Whether the read index can wait. A follower needs it to learn of recent pushes."""
        return (
            waiter.wants_ticket
            and waiter.queued_for is waiter.sources
            and (waiter.deadline or 0) >= now + LONG_WAIT_US
            and self._replica.raft.is_leader
            and self._may_probe
            and self._probes.only_waits(waiter)
        )

    def _request_read_index(self, waiter: Waiter, now: int) -> None:
        waiter.is_new = False
        self._queues.remove(waiter)
        self._stop_waiting(waiter.connection, now)
        read = Read(EMPTY_QUERY, partial(self._examine, waiter))
        slot = self._admission.add(waiter.connection, read, size=REQUEST_BYTES, now=now)
        self._await_read(waiter, slot)

    def _await_read(self, waiter: Waiter, slot: ReplySlot) -> None:
        slot.is_muted, waiter.slot = waiter.is_muted, slot
        self._waits.begin_for_reply(slot, partial(self._read_ended, waiter), reads_on=True)

    def _examine(self, waiter: Waiter, _result: Reply) -> Reply:
        self._probes.examine(waiter, {})
        waiter.drop_read()
        return None

    def _examine_confirmed(self, now: int) -> None:
        """Answers or queues the readers whose group has its read index."""
        confirmed = self._groups.confirmed
        known: dict[Source, int | None] = {}
        for _ in range(min(len(confirmed), READERS_PER_SERVED * MAX_SERVED)):
            waiter = confirmed.popleft()
            if not waiter.needs_read_index or not self._is_permitted(waiter, now):
                continue
            waiter.is_new = False
            self._probes.examine(waiter, known)
            if waiter.is_ending:
                self._finish(waiter, waiter.last_reply, now)
            elif waiter.is_due:
                self._serve_reader(waiter, now)
            else:
                self._queues.add(waiter)
        self._shared.clear()

    def _read_again(self, waiter: Waiter, now: int) -> None:
        """Answers a read from the node's state, which has passed the waiter's read index."""
        connection = waiter.connection
        parsed = self._parser.parse(waiter.command, waiter.arguments, connection.state, 0)
        assert isinstance(parsed, Read)
        read = Read(
            parsed.query, partial(self._take_result, waiter), may_take_long=parsed.may_take_long
        )
        self._stop_waiting(connection, now)
        slot = connection.new_slot(read, size=REQUEST_BYTES, now=now)
        slot.confirm(read)
        connection.begin(slot)
        connection.activate()
        self._await_read(waiter, slot)

    def _take_result(self, waiter: Waiter, result: Reply) -> Reply:
        if isinstance(result, NullArray):
            waiter.was_empty = True
            waiter.drop_read()
        elif waiter.slot is not None:
            waiter.slot.measure(waiter.command, waiter.arguments, waiter.size)
        return result

    def _read_ended(self, waiter: Waiter, now: int) -> None:
        if self._waiters.get(waiter.connection.id) is not waiter:
            return
        if waiter.slot is None and waiter.connection.final_reply is not None:
            self._close_soon(waiter)
        if waiter.slot is not None:  # the slot holds the reply
            self._finish(waiter, b"", now)
        elif not self._is_permitted(waiter, now):
            return
        elif waiter.is_ending:
            self._finish(waiter, waiter.last_reply, now)
        elif waiter.is_due:
            self._serve(waiter, waiter.sources[0], 1, now)
        else:
            self._queues.add(waiter)
            self._wait(waiter)

    # ------------------------------------------------------------------ serving

    @property
    def is_active(self) -> bool:
        """Whether `serve` may have something to do."""
        attempts, groups = self.attempts, self._groups
        if self._waiters or attempts.outcomes or attempts.lines:
            return True
        return bool(groups.waiting) or bool(groups.confirmed)

    @property
    def _may_probe(self) -> bool:
        return not self._replica.tasks.is_busy and not self.attempts.held

    @property
    def _may_examine(self) -> bool:
        return bool(self._groups.confirmed) and not self._replica.tasks.is_busy

    def deadline(self, now: int) -> int | None:
        if not self.is_active:
            return None
        if self.attempts.outcomes or self.attempts.lines:
            return now
        if self._may_examine or (self._queues.changed and self._may_probe):
            return now
        return earliest(self.claims.deadline(), self._groups.deadline())

    def take_event(self, event: Event, _now: int) -> None:
        if isinstance(event, Attempted):
            self.claims.note(event)
        elif isinstance(event, (KeyChanged, AllKeysChanged)):
            self._queues.take_event(event)

    def has_work(self, _turn: Turn) -> bool:
        return self.is_active

    def end_turn(self, turn: Turn) -> None:
        if self.is_active:
            self._used_at = turn.now
            turn.note_listener()
        elif (
            turn.now >= self._used_at + _SLEEP_AFTER_US
            and self._batch.is_empty
            and not self.attempts.connections
        ):
            self.sleep()

    def serve(self, turn: Turn) -> None:
        """Handles the outcomes of attempts, and serves the queues of changed keys."""
        if not self.is_active:
            return
        attempts, now = self.attempts, turn.now
        outcomes, attempts.outcomes = attempts.outcomes, []
        for outcome in outcomes:
            self._take_outcome(outcome, now)
        if attempts.held:
            attempts.put_back_held(now)
        if attempts.lines:
            turn.ready.log(*attempts.lines)
            attempts.lines.clear()
        self.claims.expire(now)
        if not self._can_serve:
            self._close_all()
            self._queues.changed.clear()
        if self._groups.waiting:
            self._request_read_indexes(self._groups.take_overdue(now), now)
        if self._may_examine:
            self._examine_confirmed(now)
        if self._queues.changed and self._may_probe:
            self._serve_changed(now)

    def _serve_changed(self, now: int) -> int:
        """Serves the queues of changed keys; returns how much of `MAX_SERVED` is unused."""
        changed, left = self._queues.changed, MAX_SERVED
        while changed and left > 0:
            left -= max(1, self._serve_queue(changed.popitem(last=False)[0], left, now))
        self._shared.clear()
        return left

    def _serve_queue(self, source: Source, most: int, now: int) -> int:
        """Serves the waiters that can get something, up to `most`; returns how many it served."""
        waiter, supply = self._queues.first(source), self._probes.supply(source)
        assert waiter is not None, "only a source with a queue counts as changed"
        if supply and not waiter.demand.count:
            return self._serve_readers(source, READERS_PER_SERVED * most, now) // READERS_PER_SERVED
        # After an attempt, an error may come from a state that is older than that attempt.
        has_failed = supply is None and waiter.demand.ends_on_error
        serves_all = has_failed and not self.claims.has_claim(source)
        for served in range(most):
            waiter = self._queues.first(source)
            if waiter is None:
                return served
            share = 1 if serves_all else self.claims.share(source, supply or 0, now)
            if not share and not (supply == 0 and self.claims.take_loss(source)):
                return served
            self._serve(waiter, source, max(1, share), now)
        self._queues.note_change(source)
        return most

    def _serve_readers(self, source: Source, most: int, now: int) -> int:
        for served in range(most):
            waiter = self._queues.first(source)
            if waiter is None:
                return served
            self._serve_reader(waiter, now)
        self._queues.note_change(source)
        return most

    def _serve_reader(self, waiter: Waiter, now: int) -> None:
        may_share = not waiter.wants_ticket and waiter.connection.room > 0
        reply = self._shared.reply_for(waiter) if may_share else b""
        if not reply:
            self._serve(waiter, waiter.sources[0], 1, now)
        elif self._is_permitted(waiter, now):
            self._finish(waiter, reply, now)

    def _follow_pushes(self, source: Source, pushes: int, now: int) -> int:
        """Makes attempts for elements about to be pushed; returns the number of elements."""
        if self._probes.supply(source) is None:  # an attempt would fail
            return 1
        share = self.claims.share_of_pushed(source, pushes)
        while share > 0:
            waiter = self._queues.first(source)
            if waiter is None or waiter.wants_ticket or not waiter.demand.count:
                break
            self._queues.remove(waiter)
            if self._is_permitted(waiter, now):
                self._attempt(
                    waiter, self.claims.new_ticket(), now, is_speculative=waiter.was_empty
                )
            share -= waiter.demand.count
        return pushes

    def _serve(self, waiter: Waiter, source: Source, share: int, now: int) -> None:
        """Executes a call, or gives its client the ticket. It may claim `share` elements."""
        self._queues.remove(waiter)
        waiter.is_due = False
        elements = min(share, waiter.demand.count)
        if not self._is_permitted(waiter, now):
            return
        if waiter.wants_ticket:
            ticket = (
                self.claims.hold(source, elements, now) if elements else self.claims.new_ticket()
            )
            self._finish(waiter, encode_integer(ticket), now)
        elif elements:
            self._attempt(waiter, self.claims.claim(source, elements), now, is_speculative=False)
        else:
            self._read_again(waiter, now)

    def _attempt(self, waiter: Waiter, ticket: int, now: int, *, is_speculative: bool) -> None:
        """Submits an attempt that expires when its client may get `UNKNOWN`."""
        date_ms = self._replica.state.stored_date_at(self._replica.raft.time_ms(now))
        timeout_ms = self._parser.limits.command_timeout_us // 1000
        waiter.is_new, waiter.is_speculating = False, is_speculative
        self.attempts.submit(waiter, ticket, now, deadline_ms=date_ms + timeout_ms)
        if waiter.connection.wait is None:
            self._wait(waiter)

    def _is_permitted(self, waiter: Waiter, now: int) -> bool:
        """Returns whether the user may still make the call. If not, the waiter gets the error."""
        try:
            if not waiter.connection.state.is_trusted:
                self._authorizer.check(waiter.connection, waiter.command, waiter.arguments, now)
        except RefusedError as error:
            self._finish(waiter, encode_error(error.code, error.text), now)
            return False
        return True

    def _take_outcome(self, outcome: AttemptOutcome, now: int) -> None:
        waiter = outcome.waiter
        if outcome.reply is OUTCOME_UNKNOWN:  # the node may never apply it
            self.claims.release(outcome.ticket)
        if waiter.ticket != outcome.ticket:
            self.attempts.discard(outcome)
        elif outcome.reply == TOO_LATE and not waiter.is_ending:  # Unix time may have jumped
            waiter.ticket = 0
            self._request_read_index(waiter, now)
        elif (
            outcome.reply == TOO_LATE
            and not waiter.is_closing
            and self._condition.waits_for_long_command(now)
        ):
            self._serve(waiter, waiter.sources[0], 1, now)  # timed out, but nil may be wrong
        elif waiter.is_speculating and _is_wrong_type(outcome.reply):
            self._wait_again(waiter, now)  # as in Redis, a key of another type wakes no waiter
        elif outcome.encoded:
            self._finish(waiter, outcome.encoded, now)
        else:
            waiter.was_empty = True
            self._wait_again(waiter, now)

    def _wait_again(self, waiter: Waiter, now: int) -> None:
        waiter.ticket = 0
        if waiter.is_ending:
            self._finish(waiter, waiter.last_reply, now)
        else:
            self._queues.add(waiter)

    def machine_replaced(self, _now: int) -> None:
        """Rechecks all waiters, because restoring a snapshot skips events."""
        self.claims.release_all()
        self._queues.note_change_of_all()

    # ------------------------------------------------------------------ the end

    def unblock(self, connection_id: int, *, with_error: bool) -> bool:
        """Ends a wait as if it had timed out, or with an error; returns whether there was one."""
        waiter = self._waiters.get(connection_id)
        if waiter is None or waiter.is_ending:
            return False
        waiter.end_with(_UNBLOCKED if with_error else 0 if waiter.wants_ticket else NullArray())
        self._queues.remove(waiter)
        self._waits.end_soon(waiter.connection, WaitReason.ELEMENT)
        return True

    def leave(self) -> None:
        self._close_all()

    def _close_all(self) -> None:
        """Closes the connections of all waiters. Attempts in flight still give their replies."""
        for waiter in self._waiters.values():
            if not waiter.is_closing:
                self._close_soon(waiter)

    def forget(self, connection: Connection, _now: int) -> None:
        """Removes the waiter of a client that has disconnected, before its wait is ended."""
        waiter = self._waiters.get(connection.id)
        if waiter is not None:
            self._remove(waiter)

    def _input_ended(self, waiter: Waiter) -> None:
        """Ends the wait of a client whose input has ended. It has probably disconnected."""
        if waiter.demand.side is not None and not self._condition.is_leaving:
            waiter.ticket = 0  # so its element is put back
        self._close_soon(waiter)

    def _close_soon(self, waiter: Waiter) -> None:
        waiter.is_closing = waiter.is_ending = True
        waiter.last_reply = b""
        self._queues.remove(waiter)
        self._waits.end_soon(waiter.connection, WaitReason.ELEMENT)

    def _wait(self, waiter: Waiter) -> None:
        deadline = self._overdue_at(waiter) if waiter.is_ending else waiter.deadline
        wait = Wait(WaitReason.ELEMENT, deadline, partial(self._wait_ended, waiter))
        wait.on_input_end = partial(self._input_ended, waiter)
        wait.input_bytes = waiter.connection.input_room()
        self._waits.begin(waiter.connection, wait)

    def _overdue_at(self, waiter: Waiter) -> int:
        return waiter.attempted_at + self._parser.limits.command_timeout_us

    def _wait_ended(self, waiter: Waiter, now: int) -> None:
        """Handles a timeout, or a wait that `WaitList.end_soon` has ended early."""
        if self._waiters.get(waiter.connection.id) is not waiter:
            return
        if waiter.needs_read_index:  # nil needs a read index
            self._request_read_index(waiter, now)
            return
        is_timeout, waiter.is_ending = not waiter.is_ending, True
        if waiter.ticket:
            if self._replica.is_working(now) and not self._condition.is_leaving:
                waiter.attempted_at = now
            if now < self._overdue_at(waiter):
                self._wait(waiter)
            else:
                self._finish(waiter, UNKNOWN, now)
        elif is_timeout and not self._was_empty(waiter):
            self._serve(waiter, waiter.sources[0], 1, now)
        else:
            self._finish(waiter, waiter.last_reply, now)

    def _was_empty(self, waiter: Waiter) -> bool:
        return waiter.was_empty or (self._may_probe and self._probes.is_empty(waiter))

    def _finish(self, waiter: Waiter, reply: bytes, now: int) -> None:
        """Ends a call, and sends `reply` unless it is empty. Only the last attempt is timed."""
        connection = waiter.connection
        began_at = waiter.attempted_at if waiter.ticket else now
        self._remove(waiter)
        self._stop_waiting(connection, now)
        if reply and not waiter.is_muted:
            connection.answer_call(reply, waiter.command, waiter.arguments, waiter.size, began_at)
        if waiter.on_finish is not None:
            waiter.on_finish()
        if waiter.is_closing:
            _close(connection)
        connection.activate()

    def _remove(self, waiter: Waiter) -> None:
        del self._waiters[waiter.connection.id]
        self._bytes -= waiter.size
        self._queues.remove(waiter)
        waiter.ticket, waiter.is_new = 0, False

    def _stop_waiting(self, connection: Connection, now: int) -> None:
        if connection.wait is not None:
            connection.wait.on_end = None
            self._waits.end(connection, now)


def _is_wrong_type(reply: Reply) -> bool:
    return type(reply) is ErrorReply and reply.code == "WRONGTYPE"


def _close(connection: Connection) -> None:
    """Closes a connection after its earlier replies. Requests behind the waiter are dropped."""
    connection.unread.clear()
    connection.stop_reading()


class _NextBatch:
    """The blocking calls and pushes received since the node last submitted a batch of writes."""

    def __init__(self) -> None:
        self.arrivals: list[Waiter] = []
        """The new waiters that take elements. Those without an attempt need a read index."""
        self.readers: list[Waiter] = []
        """The new waiters that only read."""
        self.pushes: dict[tuple[int, bytes], int] = {}
        """The number of pushes, by database number and key."""

    @property
    def is_empty(self) -> bool:
        return not (self.arrivals or self.readers or self.pushes)
