"""Decides where each parsed request of a client goes, once the `Authorizer` has admitted it.

It joins an open transaction, is answered by this node alone, or goes to `PendingRequests`.
"""

from functools import partial

from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import CommandError
from quorate.kv.query import Query
from quorate.kv.table.definition import Command
from quorate.node.auth.logins import MAX_LOGIN_BYTES
from quorate.node.authorizer import Authorizer, needs_cluster
from quorate.node.commands.acl import change_users
from quorate.node.commands.backup import Backups
from quorate.node.commands.connection import LocalCommands
from quorate.node.commands.debug import debug_subcommand, describe_state, parse_sleep_us
from quorate.node.commands.in_transaction import LocalCalls
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.long_requests import LongRequest
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.request_sizes import MANY_ARGUMENTS, pending_bytes
from quorate.node.connections.requests import Request, Write
from quorate.node.connections.state import ConnectionState
from quorate.node.connections.transactions import QUEUED, WATCHED_BYTES, Queue
from quorate.node.connections.wait import Wait, WaitReason
from quorate.node.connections.wait_list import WaitList
from quorate.node.limits import NodeLimits
from quorate.node.monitoring.audit import audit_lines
from quorate.node.monitoring.retry_notice import RetryNotice
from quorate.node.parsing.batches import parse_batch
from quorate.node.parsing.parser import COMMANDS, Parser, find_command
from quorate.node.ready import GatewayReady
from quorate.node.requests.pending import PendingRequests
from quorate.node.serving.shedding import LOADING, Shedding
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.replica.replica import Replica
from quorate.wire.resp_reply import OK, encode_error, encode_reply

_TOO_LARGE_WITHOUT_LOGIN = encode_error("NOAUTH", "Authentication required.")


class Dispatcher:
    """Handles the requests of all connections of one node. Its arguments are the gateway's parts.

    Attributes:
        killed: the ids of connections that the gateway has to end at once.
        retry_notice: for the log.
        shedding: of the clients, when the node cannot serve.
    """

    def __init__(
        self,
        replica: Replica[Query, Reply],
        commands: LocalCommands,
        limits: NodeLimits,
        *,
        parser: Parser,
        authorizer: Authorizer,
        waits: WaitList,
        pending: PendingRequests,
        backups: Backups,
        memory: ClientMemory,
        connections: dict[int, Connection],
    ) -> None:
        self.killed: list[int] = []
        self.retry_notice = RetryNotice()
        self.shedding = Shedding(connections, uses_loading=limits.sheds_with_loading)
        self._replica = replica
        self._commands = commands
        self._logins = commands.logins
        self._meter = commands.meter
        self._monitors = commands.meter.monitors
        self._limits = limits
        self._parser = parser
        self._authorizer = authorizer
        self._waits = waits
        self._pending = pending
        self._backups = backups
        self._memory = memory
        self._connections = connections
        self._long_requests: dict[int, LongRequest] = {}  # by connection
        self._slice_began_at = -1  # the long requests of one turn share a slice
        self._sleep_us = 0
        self._audit: list[str] = []

    @property
    def has_effects(self) -> bool:
        """Whether commands have left work for the gateway or the driver."""
        return bool(self.killed or self._audit or self._backups.jobs) or self._sleep_us > 0

    def hand_over(self, ready: GatewayReady) -> None:
        """Gives the driver the time to sleep, the jobs of a backup, and the lines for the log."""
        if self._backups.jobs:
            self._backups.hand_over(ready)
        if self._sleep_us:
            ready.sleep_us, self._sleep_us = ready.sleep_us + self._sleep_us, 0
        if self._audit:
            ready.audit, self._audit = (*ready.audit, *self._audit), []

    def forget(self, connection: Connection) -> None:
        """Drops what a disconnected client has begun on this node, and notes a lost reply."""
        self._backups.forget(connection)
        self.shedding.forget(connection.id)
        if connection.id in self._long_requests:
            self._long_requests.pop(connection.id).cancel()
        self._monitors.remove(connection)
        if connection.running[Write] and not connection.state.muted_requests:
            self._commands.statistics.disconnects_during_write += 1
            self._audit += self.retry_notice.reply_lost(connection.addresses[0])

    def read_requests(self, connection: Connection, now: int) -> None:
        """Handles parsed requests, as many as the connection's limits allow."""
        self._pending.begin_chunk()
        while connection.unread and not connection.is_full:
            arguments = connection.unread.popleft()
            try:
                if len(arguments) <= MANY_ARGUMENTS:
                    self._read_request(connection, arguments, now)
                else:
                    self._read_long_request(connection, arguments, now)
            except CommandError as error:
                name = arguments[0] if arguments[0] in COMMANDS else b""
                connection.answer(encode_error(error.code, error.text), name)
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
                    self._authorizer.count_refusal(connection, now)  # such as `RESET` without end
            if connection.state.muted_requests > 0:
                connection.state.muted_requests -= 1
        self._count_incomplete(connection, now)
        final_reply = connection.final_reply
        if final_reply is not None and not connection.unread and not connection.closing:
            connection.answer(final_reply)
            connection.closing = True

    def _count_incomplete(self, connection: Connection, now: int) -> None:
        kept_bytes = connection.parser.kept_bytes + connection.state.transactions.kept_bytes
        if connection.id in self._long_requests:
            kept_bytes += self._long_requests[connection.id].kept_bytes
        if kept_bytes or connection.is_incomplete:
            connection.is_incomplete = kept_bytes > 0
            self._memory.set_incomplete(connection.id, kept_bytes, now)
            is_large = kept_bytes > MAX_LOGIN_BYTES and not connection.unread
            if is_large and self._logins.is_unauthenticated(connection.state):
                connection.final_reply = _TOO_LARGE_WITHOUT_LOGIN

    def _read_long_request(self, connection: Connection, arguments: list[bytes], now: int) -> None:
        """Does the next part of `_read_request`; the rest waits for the next turn."""
        request = self._long_requests.get(connection.id)
        if request is None:
            job = partial(self._read_request, connection, arguments, now)
            request = LongRequest(job, len(arguments), self._replica.jobs.timer)
            self._long_requests[connection.id] = request
        begins_slice, self._slice_began_at = now != self._slice_began_at, now
        try:
            if not request.advance(begins_slice=begins_slice):
                self._waits.begin(connection, Wait(WaitReason.TURN, now))
                return
        except CommandError:
            del self._long_requests[connection.id]
            raise
        del self._long_requests[connection.id]
        if request.begin is not None:
            request.begin(now=now)

    def _read_request(self, connection: Connection, arguments: list[bytes], now: int) -> None:
        """Handles a request, unless the guard holds its connection."""
        state = connection.state
        queue = state.transactions.queue
        if queue is not None and queue.takes(arguments):
            self._queue(connection, arguments, now)
            return
        command = find_command(arguments, self._parser.level)
        connection.command = command.name
        is_usual = state.is_trusted and command.run is not None and not self.shedding.obstacle
        if not is_usual and self._intercepts(connection, command, arguments, now):
            return
        size = pending_bytes(arguments)
        request = self._parser.parse(command, arguments, state, size)
        if self._monitors.count:
            self._monitors.show(connection, command, arguments, self._meter.date_us(now))
        if request is None and command.name in {"exec", "watch"}:
            size += state.transactions.size
            request = (
                self._watch(arguments, state, size)
                if command.name == "watch"
                else state.transactions.take_write(state.user)
            )
            if request is not None and queue is not None and queue.has_local_part:
                slot = self._add_with_local_part(connection, request, queue, size=size, now=now)
                slot.measure(command, arguments, size)
                return
        elif request is None and command.name == "quorate.batch":
            check = partial(self._authorizer.check, connection, now=now)
            request = parse_batch(arguments, state, self._parser, check, self._pending.slow_writes)
        if request is not None:
            self._add(connection, command, arguments, request, size=size, now=now)
        else:
            connection.answer(self._execute_local(command, arguments, connection, now))
            connection.measure_answer(command, arguments, size, now)

    def _intercepts(
        self, connection: Connection, command: Command, arguments: list[bytes], now: int
    ) -> bool:
        """Handles or holds a request that does not go to the parser; returns whether it has."""
        shedding = self.shedding
        if (
            shedding.obstacle
            and shedding.note_command(connection, command, now, is_on_data=needs_cluster(command))
            and not self._logins.is_unauthenticated(connection.state)
        ):
            connection.unread.clear()
            connection.final_reply = LOADING
        elif not self._authorizer.admits(connection, command, arguments, now):
            pass
        elif command.name == "acl" and connection.auth.has_changed_users:
            self._change_users(connection, command, arguments, now)
        elif command.name == "debug" and self._replica.jobs.is_busy:  # `STATE` needs the state
            self._waits.begin(connection, Wait(WaitReason.TURN, now + 1))
        elif command.name == "quorate.backup":
            self._back_up(connection, command, arguments, now)
        else:
            return False
        return True

    def _add(
        self,
        connection: Connection,
        command: Command,
        arguments: list[bytes],
        request: Request,
        *,
        size: int,
        now: int,
    ) -> None:
        """Begins a request that needs other servers; a long one after its job."""
        if self._long_requests and connection.id in self._long_requests:
            begin = partial(self._add, connection, command, arguments, request, size=size)
            self._long_requests[connection.id].begin = begin
            return
        if now < self.retry_notice.until and isinstance(request, Write):
            self._audit += self.retry_notice.write_arrived(connection.addresses[0])
        if request.returned is not None:
            size += self._length(request.returned)
        slot = self._pending.add(connection, request, size=size, now=now)
        slot.measure(command, arguments, size)
        is_awaited = request.returned is not None and self._replica.jobs.is_busy  # see `_length`
        if command.name == "watch":  # what it finds belongs to the `EXEC` behind it
            is_awaited = True
        elif command.run is None and "admin" in command.flags:
            self._audit += audit_lines(connection, command, arguments)
            if command.name == "config":  # the client has to see its own change
                is_awaited = True
                connection.auth.asked_for = connection.auth.present_for = 0
        if is_awaited:
            self._waits.begin_for_reply(slot)

    def _execute_local(
        self, command: Command, arguments: list[bytes], connection: Connection, now: int
    ) -> bytes:
        """Executes a command about the connection or the node; returns the reply."""
        if command.name == "quorate.busy":
            replica = self._replica
            is_busy = replica.is_working(now) or replica.raft.handles_large_entry
            return encode_reply(int(is_busy or bool(self._long_requests)), 2)
        if command.name == "debug":
            return self._debug(arguments, connection.state)
        answer = self._commands.execute(
            command,
            arguments,
            connection,
            now,
            parser=self._parser,
            clients=self._connections,
        )
        self.killed += answer.killed
        if "admin" in command.flags:
            self._audit += audit_lines(connection, command, arguments)
        if answer.closes:
            connection.unread.clear()
            connection.closing = True
        return answer.reply

    def _debug(self, arguments: list[bytes], state: ConnectionState) -> bytes:
        longest_us = self._limits.debug_sleep_us
        if debug_subcommand(arguments, is_enabled=longest_us > 0) == b"STATE":
            return encode_reply(describe_state(self._replica.state), state.protocol)
        self._sleep_us = min(longest_us, self._sleep_us + parse_sleep_us(arguments[2], longest_us))
        return OK

    def _add_with_local_part(
        self, connection: Connection, write: Request, queue: Queue, *, size: int, now: int
    ) -> ReplySlot:
        """Begins a transaction that `_finish_transaction` has to complete; returns its slot."""
        for query in (write.returned, *queue.lengths_in_other_databases()):
            if query is not None:
                size += self._length(query)
        self._pending.begin_chunk()  # for a slot of its own
        slot = self._pending.add(connection, write, size=size, now=now)
        calls = LocalCalls(slot, queue)
        self._waits.begin_for_reply(slot, partial(self._finish_transaction, calls))
        return slot

    def _finish_transaction(self, calls: LocalCalls, now: int) -> None:
        execute = partial(self._execute_queued, calls.slot.connection, now)
        calls.finish(execute, self._limits.connection_output_bytes)

    def _execute_queued(self, connection: Connection, now: int, arguments: list[bytes]) -> bytes:
        command = find_command(arguments, self._parser.level)
        self._authorizer.check(connection, command, arguments, now)
        return self._execute_local(command, arguments, connection, now)

    def _watch(self, arguments: list[bytes], state: ConnectionState, size: int) -> Request | None:
        """Returns the read of a `WATCH`; None if it is refused. `size` includes earlier ones."""
        level, transactions = self._parser.level, state.transactions
        if level < Since.TRANSACTIONS or transactions.queue is not None:
            return None
        try:
            self._parser.check_watched(size + WATCHED_BYTES * (len(arguments) - 1))
        except CommandError as error:
            raise transactions.refuse("watch", error) from None
        return transactions.watch(state.chosen_database(databases_at(level)), arguments, state.user)

    def _queue(self, connection: Connection, arguments: list[bytes], now: int) -> None:
        """Adds a command to the open transaction."""
        state = connection.state
        transactions, size = state.transactions, pending_bytes(arguments)
        try:
            self._parser.check_transacted(arguments, state, transactions.size + size)
        except CommandError:
            transactions.abort()
            raise
        command = find_command(arguments, self._parser.level)
        if self._authorizer.admits(connection, command, arguments, now):
            if self._monitors.count:
                self._monitors.show(connection, command, arguments, self._meter.date_us(now))
            transactions.add(state.database, arguments, size)
            connection.answer(QUEUED)

    def _length(self, query: Query) -> int:
        """Returns the length of the value that a write will answer with, as far as is known.

        Its reply exists as soon as it is executed, unlike that of a read. So it counts from the
        beginning, and a pipeline of such writes waits for its first replies. While the state is
        busy the length is not known, and the requests behind the write wait for its reply.
        """
        if self._replica.jobs.is_busy:
            return 0
        length = self._replica.query(query)
        return length if isinstance(length, int) else 0  # a value of another type

    def _back_up(
        self, connection: Connection, command: Command, arguments: list[bytes], now: int
    ) -> None:
        """Handles `QUORATE.BACKUP`. Requests behind a `BEGIN` wait for its reply."""
        command.syntax.check_length(arguments)
        size = pending_bytes(arguments)
        check = partial(self._authorizer.check, connection, command, arguments, now)
        read = self._backups.begin(connection, arguments, check)
        if read is not None:
            slot = self._pending.add(connection, read, size=size, now=now)
            slot.measure(command, arguments, size)
            self._waits.begin_for_reply(slot)
        elif (wait := self._backups.wait_for_piece(connection, arguments, now)) is not None:
            self._waits.begin(connection, wait)
        else:
            reply = self._backups.answer(connection, arguments, now)
            connection.answer(encode_reply(reply, connection.state.protocol))
            connection.measure_answer(command, arguments, size, now)

    def _change_users(
        self, connection: Connection, command: Command, arguments: list[bytes], now: int
    ) -> None:
        """Begins `ACL SETUSER` or `DELUSER`. Later requests are checked when it has its reply."""
        write = change_users(arguments, connection.state, self._logins.known)
        self._audit += audit_lines(connection, command, arguments)
        size = pending_bytes(arguments)
        slot = self._pending.add(connection, write, size=size, now=now)
        slot.measure(command, arguments, size)
        self._waits.begin_for_reply(slot)
