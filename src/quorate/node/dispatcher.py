"""Looks up each request's command, has the `Authorizer` check it, and runs it.

A request is queued in an open transaction, answered locally, or passed to `Admission` if it
needs other nodes. A blocking request becomes a `Waiter` with a deadline, and is passed to
`BlockedClients`.

This module never checks for a command by name. Special handling is declared in the command's
definition: see `definitions.node_command` and `node.calls.traits`.
"""

from functools import partial

from quorate.kv.definitions.definition import Command, Definition
from quorate.kv.errors import RefusedError
from quorate.node.admission.admission import Admission
from quorate.node.admission.condition import Condition
from quorate.node.calls.inner_commands import innermost_name
from quorate.node.calls.requests import Read, RelayedCommand, Request, SessionOperation, Write
from quorate.node.calls.sizes import MANY_ARGUMENTS, estimated_bytes, pending_bytes
from quorate.node.calls.traits import Trait
from quorate.node.connection_table import ConnectionTable, WaitList
from quorate.node.connections.connection import Connection
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.connections.long_requests import NeedsParseTaskError, ParseTask
from quorate.node.connections.transactions import QUEUED, Queue
from quorate.node.connections.waiter import Waiter, deadline_after
from quorate.node.definitions.node_command import Barrier, NodeCommand, NodeContext
from quorate.node.definitions.parser import Arguments, Parser, check_queued
from quorate.node.features.blocking.clients import BlockedClients
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.features.logins.logins import MAX_LOGIN_BYTES, Logins
from quorate.node.features.pubsub.commands import check_while_subscribed, continue_subscribing
from quorate.node.features.redis_cluster.shard import SingleShard
from quorate.node.features.tracking.trackers import Trackers, with_tracker
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.monitoring.log_lines import RetryNotice
from quorate.node.monitoring.meter import Meter
from quorate.node.turn import NodePart, NodeParts
from quorate.node.upkeep.serving import LOADING, Shedding
from quorate.protocol.status import Statistics
from quorate.wire.resp_reply import encode_error

_TOO_LARGE_WITHOUT_LOGIN = encode_error("NOAUTH", "Authentication required.")


class Dispatcher(NodePart):
    """Handles the requests of all connections of one node."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._replica = parts.replica
        self._logins = parts.get(Logins)
        self._meter = parts.get(Meter)
        self._monitors = self._meter.monitors
        self._parser = parts.get(Parser)
        self._authorizer = parts.get(Authorizer)
        self._shedding = parts.get(Shedding)
        self._shard = parts.get(SingleShard)
        self._is_cluster_enabled = parts.settings.is_cluster_enabled
        self._waits = parts.get(WaitList)
        self._admission = parts.get(Admission)
        self._condition = parts.get(Condition)
        self._in_flight = parts.get(InFlight)
        self._blocked = parts.get(BlockedClients)
        self._trackers = parts.get(Trackers)
        self._memory = parts.get(ConnectionTable).memory
        self._long_requests = parts.get(ConnectionTable).long_requests
        self._slice_began_at = -1  # the long requests of one turn share a slice
        self._retry_notice = RetryNotice()
        if parts.replica.raft.current_term > 0:  # this is a restart, so clients may retry writes
            self._retry_notice.restarted(parts.turn.now)

    def forget(self, connection: Connection, _now: int) -> None:
        """Drops a disconnected client's local work, and records if it missed a write's reply."""
        if connection.id in self._long_requests:
            self._long_requests[connection.id].cancel()
            self._end_parse_task(connection)
        self._monitors.remove(connection)
        if connection.running.writes and not connection.state.muted_requests:
            self.parts.get(Statistics).disconnects_during_write += 1
            self.parts.turn.ready.log(*self._retry_notice.reply_lost(connection.addresses[0]))

    def read_requests(self, connection: Connection, now: int) -> None:
        """Handles parsed requests, as many as the connection's limits allow."""
        self._in_flight.begin_chunk()
        while connection.unread and (
            not connection.is_full
            or (
                connection.awaits_confirmation and continue_subscribing(connection, self.parts, now)
            )
        ):
            arguments = connection.unread.popleft()
            try:
                if len(arguments) <= MANY_ARGUMENTS and connection.state.parse_task is None:
                    self._read_request(connection, arguments, now)
                else:
                    self._read_long_request(connection, arguments, now)
            except NeedsParseTaskError:
                self._add_parse_task(connection, arguments, now)
                connection.unread.appendleft(arguments)
                continue
            except RefusedError as error:
                connection.state.note_rejection(arguments, error)
                connection.answer_error(
                    encode_error(error.code, error.text),
                    self._name_of(arguments),
                    innermost_name(self._parser.commands, arguments),
                )
                self._authorizer.count_refusal(connection, now)
            else:
                wait = connection.wait
                if wait is not None:
                    if wait.repeats_request:
                        connection.unread.appendleft(arguments)
                        break
                elif not connection.state.is_trusted and self._logins.is_unauthenticated(
                    connection.state
                ):
                    self._authorizer.count_refusal(connection, now)  # limits a flood of `RESET`
            state = connection.state
            if state.muted_requests > 0:
                state.muted_requests -= 1
            if state.tracker is not None:
                state.tracker.end_command(is_in_transaction=state.transactions.queue is not None)
        self._end_reading(connection, now)

    def _end_reading(self, connection: Connection, now: int) -> None:
        connection.flush_buffered()
        if self._monitors.count:
            self._monitors.show_own_calls(connection)
        self._count_incomplete(connection, now)
        final_reply = connection.final_reply
        if final_reply is not None and not (
            connection.unread
            or connection.is_closing
            or connection.is_blocked
            or connection.awaits_confirmation
        ):
            connection.answer(final_reply)
            connection.close_when_answered()

    def _name_of(self, arguments: Arguments) -> str:
        """Returns the name of a call in statistics; empty if there is no such command."""
        command = self._parser.commands.get(arguments[0])
        return "" if command is None else command.name_of(arguments)

    def _count_incomplete(self, connection: Connection, now: int) -> None:
        kept_bytes = connection.parser.kept_bytes + connection.state.transactions.kept_bytes
        if connection.state.parse_task is not None:
            kept_bytes += connection.state.parse_task.kept_bytes
        if kept_bytes or connection.is_incomplete:
            connection.note_incomplete(kept_bytes)
            self._memory.set_incomplete(connection.id, kept_bytes, now)
            is_large = kept_bytes > MAX_LOGIN_BYTES and not connection.unread
            if is_large and self._logins.is_unauthenticated(connection.state):
                connection.stop_reading(_TOO_LARGE_WITHOUT_LOGIN)

    def _add_parse_task(self, connection: Connection, arguments: Arguments, now: int) -> ParseTask:
        task = partial(self._read_request, connection, arguments, now)
        request = ParseTask(task, arguments, self._memory, self._replica.tasks.timer)
        self._long_requests[connection.id] = connection.state.parse_task = request
        return request

    def _end_parse_task(self, connection: Connection) -> None:
        del self._long_requests[connection.id]
        connection.state.parse_task = None

    def _read_long_request(self, connection: Connection, arguments: Arguments, now: int) -> None:
        """Does the next part of `_read_request`; the rest waits for the next turn."""
        request = connection.state.parse_task or self._add_parse_task(connection, arguments, now)
        begins_slice, self._slice_began_at = now != self._slice_began_at, now
        try:
            if not request.advance(begins_slice=begins_slice):
                self._waits.begin(connection, Wait(WaitReason.TURN, now))
                return
        except RefusedError:
            self._end_parse_task(connection)
            raise
        self._end_parse_task(connection)
        if request.begin is not None:
            request.begin(now=now)

    def _read_request(self, connection: Connection, arguments: Arguments, now: int) -> None:
        """Handles a request, or makes its connection wait."""
        state = connection.state
        queue = state.transactions.queue
        command = self._parser.look_up(arguments)
        if queue is not None and _is_queued(command):
            self._queue(connection, queue, command, arguments, now)
            return
        if command is None:
            raise self._parser.unknown(arguments)
        connection.note_command(command, arguments)
        if not isinstance(command, Command):
            assert isinstance(command, NodeCommand)
            if self._admits(connection, command, arguments, now):
                self._run(connection, command, arguments, now)
            return
        needs_no_check = state.is_trusted and not (
            self._shedding.reason or state.is_subscribed or command.channel_right
        )
        if needs_no_check or self._admits(connection, command, arguments, now):
            size = pending_bytes(arguments)
            request = self._parser.parse(command, arguments, state, size)
            if self._is_cluster_enabled and command.name in self._shard.multi_key_commands:
                self._shard.count_slots(command, arguments, None)
            if self._monitors.count:
                self._show(connection, command, arguments, now)
            demand = None if command.waits_for is None else self._parser.demand(command, arguments)
            if demand is None:
                self._begin(connection, command, arguments, request, size, now)
                if command.is_push and not connection.backlog:
                    self._blocked.add_push(state.database or 0, arguments[1])
            else:
                deadline = deadline_after(demand.timeout_ms, now)
                waiter = Waiter(
                    connection, command, arguments, demand, size=size, since=now, deadline=deadline
                )
                self._block(waiter, now)

    def _admits(
        self, connection: Connection, command: Definition, arguments: Arguments, now: int
    ) -> bool:
        """Returns whether a request may proceed. If not, its connection waits or is closed."""
        if (
            self._shedding.reason
            and self._shedding.note_command(connection, command, now)
            and not self._logins.is_unauthenticated(connection.state)
        ):
            connection.unread.clear()
            connection.stop_reading(LOADING)
            return False
        if not self._authorizer.admits(connection, command, arguments, now):
            return False
        if connection.state.is_subscribed:
            check_while_subscribed(connection.state, command, arguments, self._parser.level)
        if self._is_cluster_enabled:
            self._redirect_if_shed(connection, command, arguments, now)
        return True

    def _redirect_if_shed(
        self, connection: Connection, command: Definition, arguments: Arguments, now: int
    ) -> None:
        if self._shedding.may_reject(connection):
            moved = self._shard.redirection(command, arguments, now)
            if moved is not None:
                raise connection.state.transactions.refuse(command, moved)

    def _run(
        self, connection: Connection, command: NodeCommand, arguments: Arguments, now: int
    ) -> None:
        """Executes a node command and acts on its result."""
        size = pending_bytes(arguments)
        context = NodeContext(self.parts, self._parser, connection, arguments, size, now)
        command.syntax.check_length(arguments)
        is_shown = self._monitors.count > 0
        if is_shown and Trait.SHOWN_IF_VALID not in command.traits:
            self._show(connection, command, arguments, now)
            is_shown = False
        result = context.run(command)
        if is_shown and not isinstance(result, Wait):
            self._show(connection, command, arguments, now)
        if isinstance(result, (SessionOperation, Write, Read, RelayedCommand)):
            self._begin(connection, command, arguments, result, context.size, now)
            key, state = context.pushed, connection.state
            if key is not None and not connection.backlog and state.parse_task is None:
                self._blocked.announce_push(state.database or 0, key, arguments, now)
        elif isinstance(result, Barrier):
            self._begin(connection, command, arguments, result.request, context.size, now, result)
        elif isinstance(result, Wait):
            self._waits.begin(connection, result)
        elif isinstance(result, Waiter):
            self._block(result, now)
        else:
            connection.answer_call(context.encode(result), command, arguments, context.size, now)

    def _begin(
        self,
        connection: Connection,
        command: Definition,
        arguments: Arguments,
        request: Request,
        size: int,
        now: int,
        barrier: Barrier | None = None,
    ) -> None:
        """Starts a request that needs other nodes. A long request starts once it is parsed."""
        task = connection.state.parse_task
        if task is not None:
            size += task.grown_bytes
            task.begin = partial(
                self._begin, connection, command, arguments, request, size, barrier=barrier
            )
            return
        if (
            isinstance(request, Write)
            and now < self._retry_notice.until
            and Trait.CHANGES_USERS not in command.traits_of(arguments)
        ):
            self.parts.turn.ready.log(*self._retry_notice.write_arrived(connection.addresses[0]))
        if request.returned is not None:
            size += estimated_bytes(request.returned, self._replica)
            if barrier is None and self._replica.tasks.is_busy:  # the reply may have any size
                barrier = Barrier(request)
        if barrier is not None and barrier.finish is not None:
            self._in_flight.begin_chunk()  # so that it gets a slot of its own
        tracker = connection.state.tracker
        if tracker is not None:
            request = with_tracker(request, command, tracker)
        slot = self._admission.add(connection, request, size=size, now=now)
        if tracker is not None and isinstance(request, SessionOperation) and tracker.tracks_reads:
            self._trackers.invalidate_all(tracker)  # its reply may be an old, stored one
        slot.measure(command, arguments, size)
        if barrier is not None:
            finish = barrier.finish
            on_end = None if finish is None else partial(finish, slot)
            self._waits.begin_for_reply(slot, on_end, reads_on=self._condition.is_stalled(now))

    def _block(self, waiter: Waiter, now: int) -> None:
        """Starts a call that may wait for an element. A long call starts once it is parsed."""
        if waiter.connection.state.tracker is not None:
            self._trackers.cover_waiter(waiter)
        task = waiter.connection.state.parse_task
        if task is None:
            self._blocked.begin(waiter, now)
        else:
            task.begin = partial(self._blocked.begin, waiter)

    def _show(
        self, connection: Connection, command: Definition, arguments: Arguments, now: int
    ) -> None:
        self._monitors.show(connection, command, arguments, self._meter.date_us(now))

    # ------------------------------------------------------------------ between MULTI and EXEC

    def _queue(
        self,
        connection: Connection,
        queue: Queue,
        command: Definition | None,
        arguments: Arguments,
        now: int,
    ) -> None:
        """Adds a command to the open transaction."""
        queue.check_supported()
        state, size = connection.state, pending_bytes(arguments)
        if command is None:
            state.transactions.abort()
            raise self._parser.unknown(arguments)
        try:
            command.syntax.check_length(arguments)
            connection.note_command(command, arguments)
            check_queued(self._parser, command, arguments, state, size)
        except RefusedError:
            state.transactions.abort()
            raise
        if not self._authorizer.admits(connection, command, arguments, now):
            return
        if self._is_cluster_enabled:
            self._redirect_if_shed(connection, command, arguments, now)
            self._shard.count_slots(command, arguments, queue)
        logged = arguments
        if isinstance(command, Command) and command.has_payload:
            try:
                logged = self._parser.decode_payload(arguments, state)
                size = pending_bytes(logged)
                check_queued(self._parser, command, arguments, state, size)
            except RefusedError:
                state.transactions.abort()
                raise
        if self._monitors.count:
            self._show(connection, command, arguments, now)
        state.transactions.add(state.database, command, logged, size)
        connection.buffer(QUEUED)


def _is_queued(command: Definition | None) -> bool:
    return command is None or not command.traits or Trait.NOT_QUEUED not in command.traits
