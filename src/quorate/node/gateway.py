"""The clients' connections of one node: bytes in, replies out, in the order of each connection.

The gateway parses requests, answers those about the connection or the node itself, and gives the
others to `PendingRequests`. It keeps the memory that clients take up within its limits.
"""

from collections import OrderedDict
from functools import partial
from itertools import count

import msgspec

from quorate.kv.definition import Command
from quorate.kv.errors import CommandError
from quorate.kv.keyspace import databases_at
from quorate.kv.query import Query
from quorate.kv.replies import ErrorReply, Reply
from quorate.node.acl_command import change_users
from quorate.node.admin_setter import AdminSetter
from quorate.node.audit import audit_lines
from quorate.node.client_memory import ClientMemory
from quorate.node.commands import Parser, find_command
from quorate.node.connection import Connection, Slot
from quorate.node.connection_state import ConnectionState
from quorate.node.debug import parse_sleep_us
from quorate.node.guard import Guard
from quorate.node.holds import Holds
from quorate.node.limits import NodeLimits
from quorate.node.local_calls import LocalCalls
from quorate.node.local_commands import LocalCommands
from quorate.node.logins import MAX_LOGIN_BYTES
from quorate.node.own_session import OwnSession
from quorate.node.pending_requests import PendingRequests
from quorate.node.ready import GatewayReady
from quorate.node.request_sizes import pending_bytes
from quorate.node.requests import Question, Request
from quorate.node.transactions import QUEUED, Queue
from quorate.raft.deadlines import earliest
from quorate.replica.outcomes import Report
from quorate.replica.replica import Replica
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_limits import LargeRequestLimits
from quorate.wire.resp_reply import OK, encode_error, encode_reply

_TOO_MANY_CONNECTIONS = encode_error("ERR", "max number of clients reached")
_TOO_LARGE_FOR_STRANGERS = encode_error("NOAUTH", "Authentication required.")


class Gateway:
    """The connections of one node.

    Args:
        replica: executes requests.
        own_session: carries the writes of plain connections.
        commands: answers what concerns a connection or the node itself.
        limits: of this node.
    """

    def __init__(
        self,
        replica: Replica[Query, Reply],
        own_session: OwnSession,
        commands: LocalCommands,
        limits: NodeLimits,
    ) -> None:
        self._replica = replica
        self._commands = commands
        self._statistics = commands.statistics
        self._killed: list[int] = []
        self._sleep_us = 0
        self._limits = limits
        self._parser = Parser(limits)
        self._memory = ClientMemory(limits)
        self._connections: dict[int, Connection] = {}
        self._active: dict[int, Connection] = {}  # for which something can be done now
        self._wanting_room: OrderedDict[int, Connection] = OrderedDict()
        self._local_calls: dict[int, LocalCalls] = {}  # by connection
        self._connection_ids = count(1)
        self._may_read_slowly = True
        self._pending = PendingRequests(replica, own_session, limits, self._memory, self._active)
        self._logins = commands.logins
        self._known = commands.logins.known
        self._checked_users = self._known.users  # by which the connections were last checked
        self._holds = Holds(replica, self._active)
        self._guard = Guard(self._logins, self._holds, self._parser, replica.raft, limits)
        self._admin_setter = AdminSetter(self._known, self._pending, limits, self._memory)
        self._newcomers: OrderedDict[int, Connection] = OrderedDict()  # may not have logged in
        self._audit: list[str] = []

    # ------------------------------------------------------------------ connections

    @property
    def connections(self) -> int:
        """How many clients are connected."""
        return len(self._connections)

    def open_connection(self, addresses: tuple[str, str] = ("", ""), now: int = 0) -> int:
        """Adds a client; returns the id of its connection.

        Above the limit on connections the client gets an error, and its connection ends, unless it
        can take the place of one that has not logged in.

        Args:
            addresses: of the client, and the one that it has connected to.
            now: the present time.
        """
        self._statistics.connections += 1
        connection = Connection(
            next(self._connection_ids), self._limits, self._memory, addresses, now
        )
        if len(self._connections) >= self._limits.max_connections and not self._evict_stranger():
            connection.answer(_TOO_MANY_CONNECTIONS)
            connection.closing = True
        elif not self._known.users.is_open:
            self._newcomers[connection.id] = connection
        connection.parser.large_limits = self._large_limits
        self._connections[connection.id] = connection
        self._active[connection.id] = connection
        return connection.id

    def _evict_stranger(self) -> bool:
        """Ends the oldest connection without a login; returns whether there was one."""
        while self._newcomers:
            _, connection = self._newcomers.popitem(last=False)
            if self._logins.is_stranger(connection.state):
                self._killed.append(connection.id)
                return True
        return False

    @property
    def _large_limits(self) -> LargeRequestLimits | None:
        """What clients may send beyond the limits of level 1."""
        if self._parser.level == 1:
            return None
        longest = max(self._limits.max_key_bytes, self._limits.max_large_value_bytes)
        return msgspec.structs.replace(self._limits.large_request, max_argument_bytes=longest)

    @property
    def level(self) -> int:
        """The level of the cluster, by which requests are parsed."""
        return self._parser.level

    @level.setter
    def level(self, level: int) -> None:
        if level != self._parser.level:
            self._parser.set_level(level)
            self._pending.is_patient = level > 1
            for connection in self._connections.values():
                connection.parser.large_limits = self._large_limits
                connection.state.is_trusted = False

    def close_connection(self, connection_id: int, now: int) -> None:
        """Removes a client that has disconnected. Requests under way may still be executed."""
        connection = self._connections.pop(connection_id, None)
        if connection is not None:
            self._active.pop(connection_id, None)
            self._wanting_room.pop(connection_id, None)
            self._local_calls.pop(connection_id, None)
            self._newcomers.pop(connection_id, None)
            self._holds.forget(connection)
            self._pending.forget(connection)
            connection.drop()
            self._memory.forget(connection_id, now)

    def finish_connection(self, connection_id: int) -> None:
        """Ends a connection when everything is answered, because the client sends nothing more."""
        connection = self._connections.get(connection_id)
        if connection is not None and connection.final_reply is None:
            connection.final_reply = b""
            self._active[connection_id] = connection

    def client_unsent(self, connection_id: int, size: int, now: int) -> None:
        """Reports how many bytes of replies the client's socket has not taken.

        Call it when the socket takes only a part of what `take_ready` returned, when it has taken
        everything, and now and then in between.
        """
        connection = self._connections.get(connection_id)
        if connection is not None:
            self._memory.set_unsent(connection_id, size, now)
            connection.is_writable = not size
            if connection.is_writable:
                self._active[connection_id] = connection

    def leave(self) -> None:
        """Gives no request more time from now on, because the node is about to end."""
        self._pending.leave()

    @property
    def is_idle(self) -> bool:
        """Whether every request is answered and every answer was given out."""
        if not self._pending.is_empty or self._active or self._wanting_room:
            return False
        return not any(connection.unread for connection in self._connections.values())

    def is_congested(self, connection_id: int) -> bool:
        """Whether no more should be read from this client for now."""
        connection = self._connections.get(connection_id)
        return connection is None or self._is_congested(connection)

    def _is_congested(self, connection: Connection) -> bool:
        return (
            connection.closing
            or bool(connection.unread)
            or connection.is_full
            or not self._memory.may_read(connection.id)
        )

    def _has_enough(self, connection: Connection) -> bool:
        """Whether earlier requests of this client have to be answered first."""
        return bool(connection.unread) or connection.is_full

    # ------------------------------------------------------------------ requests

    def client_data(self, connection_id: int, data: bytes, now: int) -> bool:
        """Takes in a client's bytes; returns `is_congested`."""
        connection = self._connections.get(connection_id)
        if connection is None or connection.closing or connection.final_reply is not None:
            return self.is_congested(connection_id)
        try:
            requests = connection.parser.receive(data)
        except ProtocolError as error:
            requests = error.requests
            connection.final_reply = encode_error("ERR", str(error))
        connection.active_at = now
        connection.has_present_users, connection.held_since = False, None
        self._statistics.commands += len(requests)
        connection.unread.extend(requests)
        self._read_requests(connection, now)
        if connection.has_output or connection.closing:
            self._active[connection_id] = connection
        return self._is_congested(connection)

    def missing_bytes(self, connection_id: int) -> int:
        """Returns how many bytes a client has yet to send of a long argument."""
        connection = self._connections.get(connection_id)
        return 0 if connection is None else connection.parser.missing_bytes

    def add_request(self, connection_id: int, request: Request, *, size: int, now: int) -> None:
        """Takes in a request of a client in this process, which takes up `size` bytes."""
        connection = self._connections[connection_id]
        self._pending.begin_chunk()
        self._pending.add(connection, request, size=size, now=now)

    def _read_requests(self, connection: Connection, now: int) -> None:
        """Handles parsed requests, as many as the connection's limits allow."""
        self._pending.begin_chunk()
        while connection.unread and not connection.is_full:
            words = connection.unread.popleft()
            try:
                self._read_request(connection, words, now)
            except CommandError as error:
                connection.answer(encode_error(error.code, error.text))
                self._guard.count_refusal(connection, now)
            else:
                if connection.hold:
                    connection.unread.appendleft(words)
                    break
                if not connection.state.is_trusted and self._logins.is_stranger(connection.state):
                    self._guard.count_refusal(connection, now)  # such as `RESET` without end
            if connection.state.muted_requests > 0:
                connection.state.muted_requests -= 1
        kept_bytes = connection.parser.kept_bytes + connection.state.transactions.size
        if kept_bytes or connection.is_incomplete:
            connection.is_incomplete = kept_bytes > 0
            self._memory.set_incomplete(connection.id, kept_bytes, now)
            is_large = kept_bytes > MAX_LOGIN_BYTES and not connection.unread
            if is_large and self._logins.is_stranger(connection.state):
                connection.final_reply = _TOO_LARGE_FOR_STRANGERS
        final_reply = connection.final_reply
        if final_reply is not None and not connection.unread and not connection.closing:
            connection.answer(final_reply)
            connection.closing = True

    def _read_request(self, connection: Connection, arguments: list[bytes], now: int) -> None:
        """Handles a request, unless the guard holds its connection."""
        state = connection.state
        queue = state.transactions.queue
        if queue is not None and queue.takes(arguments):
            self._queue(connection, arguments, now)
            return
        command = find_command(arguments, self._parser.level)
        connection.command = command.name
        if not (state.is_trusted and command.run is not None):
            if not self._guard.admits(connection, command, arguments, now):
                return
            if command.name == "acl" and connection.has_changed_users:
                self._change_users(connection, command, arguments, now)
                return
        size = pending_bytes(arguments)
        request = self._parser.parse(command, arguments, state, size)
        is_watch = False
        if request is None and command.name in {"exec", "watch"}:
            size += state.transactions.size
            is_watch = command.name == "watch"
            request = (
                self._watch(arguments, state)
                if is_watch
                else state.transactions.take_write(state.user)
            )
            if request is not None and queue is not None and queue.has_local_part:
                self._add_with_local_part(connection, request, queue, size=size, now=now)
                return
        if request is not None:
            if request.returned is not None:
                size += self._length(request.returned)
            self._pending.add(connection, request, size=size, now=now)
            if is_watch:  # what it finds belongs to the `EXEC` behind it
                connection.awaited = connection.last_slot
            elif type(request) is Question:
                self._audit += audit_lines(connection, command, arguments)
            return
        connection.answer(self._execute_local(command, arguments, connection, now))

    def _execute_local(
        self, command: Command, arguments: list[bytes], connection: Connection, now: int
    ) -> bytes:
        """Executes a command about the connection or the node; returns the reply."""
        if command.name == "debug":
            longest_us = self._limits.debug_sleep_us
            self._sleep_us = min(longest_us, self._sleep_us + parse_sleep_us(arguments, longest_us))
            self._active[connection.id] = connection  # also if the client wants no reply
            return OK
        answer = self._commands.execute(
            command,
            arguments,
            connection,
            now,
            parser=self._parser,
            clients=self._connections,
        )
        self._killed += answer.killed
        if "admin" in command.flags:
            self._audit += audit_lines(connection, command, arguments)
        if answer.closes:
            connection.unread.clear()
            connection.closing = True
        return answer.reply

    def _add_with_local_part(
        self, connection: Connection, write: Request, queue: Queue, *, size: int, now: int
    ) -> None:
        """Begins a transaction that `_finish_transactions` has to complete."""
        for query in (write.returned, *queue.lengths_in_other_databases()):
            if query is not None:
                size += self._length(query)
        self.add_request(connection.id, write, size=size, now=now)  # in a slot of its own
        slot = connection.last_slot
        assert slot is not None
        self._local_calls[connection.id] = LocalCalls(slot, queue)

    def _finish_transactions(self, now: int) -> None:
        """Executes the local part of the transactions that have an outcome."""
        for calls in [each for each in self._local_calls.values() if each.slot.reply is not None]:
            connection = calls.slot.connection
            del self._local_calls[connection.id]
            execute = partial(self._execute_queued, connection, now)
            calls.finish(execute, self._limits.connection_output_bytes)

    def _execute_queued(self, connection: Connection, now: int, words: list[bytes]) -> bytes:
        command = find_command(words, self.level)
        self._guard.check(connection, command, words, now)
        return self._execute_local(command, words, connection, now)

    def _watch(self, words: list[bytes], state: ConnectionState) -> Request | None:
        """Returns the read of a `WATCH`; None if it is refused."""
        level, transactions = self._parser.level, state.transactions
        if level == 1 or transactions.queue is not None:
            return None
        return transactions.watch(state.chosen_database(databases_at(level)), words, state.user)

    def _queue(self, connection: Connection, words: list[bytes], now: int) -> None:
        """Adds a command to the open transaction."""
        state = connection.state
        transactions, size = state.transactions, pending_bytes(words)
        try:
            self._parser.check_transacted(words, state, transactions.size + size)
        except CommandError:
            transactions.abort()
            raise
        if self._guard.admits(connection, find_command(words, self.level), words, now):
            transactions.add(state.database, words, size)
            connection.answer(QUEUED)

    def _length(self, query: Query) -> int:
        """Returns the length of the value that a write will answer with, as far as is known.

        Its reply exists as soon as it is executed, unlike that of a read. So it counts from the
        beginning, and a pipeline of such writes waits for its first replies.
        """
        length = self._replica.query(query)
        return length if isinstance(length, int) else 0  # a value of another type

    # ------------------------------------------------------------------ users

    def _change_users(
        self, connection: Connection, command: Command, words: list[bytes], now: int
    ) -> None:
        """Begins `ACL SETUSER` or `DELUSER`. Later requests are checked when it has its reply."""
        write = change_users(words, connection.state.user, self._known)
        self._audit += audit_lines(connection, command, words)
        self._pending.add(connection, write, size=pending_bytes(words), now=now)
        connection.awaited = connection.last_slot

    def _follow_users(self, ready: GatewayReady, now: int, *, can_submit: bool) -> None:
        """Takes in changes of the users, and ends the connections that have lost their login."""
        known = self._known
        changed = known.refresh()
        if changed is not None:
            ready.users = changed
        if known.admin_change is not None:
            self._audit += self._admin_setter.advance(now, level=self.level, can_submit=can_submit)
        if known.users is self._checked_users:
            return
        self._checked_users = known.users
        for connection in self._connections.values():
            state = connection.state
            state.is_trusted = False
            self._logins.review(state, is_confirmed=False)
            if state.login is not None and state.login.is_revoked:
                self.finish_connection(connection.id)

    # ------------------------------------------------------------------ the driver's turn

    def begin_turn(self) -> None:
        """Notes that all replies given out are sent, except those told by `client_unsent`."""
        self._memory.begin_turn()
        self._commands.begin_turn()
        self._may_read_slowly = True

    def take_report(self, report: Report, now: int) -> None:
        """Takes in what became of an operation or a read."""
        if report.ticket < 0:
            self._known.mark_caught_up()
            self._holds.read_ready(report.ticket)
        else:
            self._pending.take_report(report, now)

    def question_answered(self, ticket: int, reply: Reply) -> None:
        """Takes in another member's reply to a command of `GatewayReady.questions`."""
        self._pending.question_answered(ticket, reply)

    def advance(
        self,
        ready: GatewayReady,
        now: int,
        *,
        can_submit: bool,
        refusal: bytes | None = None,
        finishes_begun: bool = False,
        is_hopeless: bool = False,
    ) -> bool:
        """Answers what can be answered, and gives the replica what it has to execute.

        Args:
            ready: gets the work for the driver.
            now: the present time.
            can_submit: whether there is a leader for operations.
            refusal: see `PendingRequests.expire`.
            finishes_begun: see `PendingRequests.expire`.
            is_hopeless: see `PendingRequests.expire`.

        Returns:
            Whether the replica got new reads.
        """
        self._guard.refusal = refusal
        self._follow_users(ready, now, can_submit=can_submit)
        self._holds.release_due(now)
        if self._local_calls:
            self._finish_transactions(now)
        if self._is_quiet(now, can_submit=can_submit):
            return False
        self._evict_stalled(ready, now)
        while self._killed:
            ready.killed.append(self._killed.pop())
            self.close_connection(ready.killed[-1], now)
        self._pending.expire(
            now, refusal=refusal, finishes_begun=finishes_begun, is_hopeless=is_hopeless
        )
        for slot in self._pending.take_settled():
            self._send_reply(slot, ready)
        self._serve_active(ready, now)
        self._pass_on_questions(ready)
        if self._sleep_us:
            ready.sleep_us, self._sleep_us = ready.sleep_us + self._sleep_us, 0
        if self._audit:
            ready.audit, self._audit = (*ready.audit, *self._audit), []
        has_reads, self._holds.has_new_reads = self._holds.has_new_reads, False
        return self._pending.submit(now, can_submit=can_submit) or has_reads

    def deadline(self, now: int) -> int | None:
        """Returns when `advance` has something to do; at once if a connection can make progress."""
        if self._active or (self._wanting_room and self._memory.has_room_next_turn):
            return now
        due = earliest(self._memory.deadline(), self._pending.deadline(now))
        return earliest(due, self._holds.deadline())

    @property
    def has_answers(self) -> bool:
        """Whether something can be done for a client without waiting for other servers."""
        return bool(self._active)

    def _is_quiet(self, now: int, *, can_submit: bool) -> bool:
        """Whether there is nothing to do for any client: so it is on most followers."""
        return (
            not self._active
            and not self._killed
            and not self._audit
            and not self._wanting_room
            and self._memory.deadline() is None
            and self._pending.is_quiet(now, can_submit=can_submit)
        )

    def _evict_stalled(self, ready: GatewayReady, now: int) -> None:
        """Evicts clients that take up memory which others need, and make no progress."""
        if self._memory.preferred is not None:
            connection = self._connections[self._memory.preferred]
            # It cannot send more before earlier requests are answered, its own or, if this one is
            # large, those of others. That is no excuse if it does not read its replies.
            waits = self._has_enough(connection) or not self._memory.may_read(connection.id)
            if connection.is_writable and not connection.closing and waits:
                self._memory.excuse_preferred(now)
        evicted = self._memory.take_evicted(now)
        for connection_id in evicted:
            self.close_connection(connection_id, now)
        ready.evicted += evicted
        if self._memory.is_full_of_requests:
            self._evict_for_requests(ready, now)

    def _evict_for_requests(self, ready: GatewayReady, now: int) -> None:
        # A read that is ready has no deadline, and waits for as long as its client does not read.
        # This needs no deadline either: a turn follows when other requests are answered.
        for connection_id in self._memory.stalled(now):
            if not self._memory.is_full_of_requests:
                break
            if self._connections[connection_id].pending_bytes:
                self.close_connection(connection_id, now)
                ready.evicted.append(connection_id)

    def _send_reply(self, slot: Slot, ready: GatewayReady) -> None:
        connection = slot.connection
        if connection.is_gone:
            return
        reply = connection.take_only_reply(slot)
        if reply is not None:
            ready.replies.append((connection.id, reply))
        else:
            connection.settle(slot)
            self._active[connection.id] = connection
            self._pending.write_settled(connection)

    def _serve_active(self, ready: GatewayReady, now: int) -> None:
        """Does what can be done for clients; those that waited for room come first.

        They are served in turn: one that needs more room than there is goes behind the others.
        """
        if not self._active and not self._wanting_room:
            return
        active = self._active.copy()
        self._active.clear()
        for _ in range(len(self._wanting_room)):
            if self._memory.is_full_of_replies:
                break
            connection_id, connection = self._wanting_room.popitem(last=False)
            active.pop(connection_id, None)
            self._serve(connection, ready, now)
        for connection in active.values():
            self._serve(connection, ready, now)

    def _serve(self, connection: Connection, ready: GatewayReady, now: int) -> None:
        slot = connection.only_ready_read
        if slot is not None and not self._must_wait(slot):  # by far the most frequent
            self._answer_read(slot)
            self._send_reply(slot, ready)
            return
        if connection.next_ready_read() is not None:
            self._answer_reads(connection)
        if connection.backlog:
            self._pending.begin_backlog(connection, now)
        if connection.unread or connection.final_reply is not None:
            self._read_requests(connection, now)
        output = connection.take_output()
        if output:
            ready.replies.append((connection.id, output))
        if connection.is_idle:
            if connection.closing:
                ended = ready.broken if connection.final_reply else ready.closing
                ended.append(connection.id)
        elif connection.next_ready_read() is not None and self._memory.is_full_of_replies:
            self._wanting_room[connection.id] = connection
        elif connection.can_progress:
            self._active[connection.id] = connection  # the rest in another turn

    def _pass_on_questions(self, ready: GatewayReady) -> None:
        for ticket, question in self._pending.take_questions():
            address = self._commands.client_address(question.member)
            if address is None:
                no_member = ErrorReply("ERR", f"there is no member {question.member}")
                self.question_answered(ticket, no_member)
            else:
                ready.questions.append((ticket, address, question))

    def _answer_reads(self, connection: Connection) -> None:
        while (slot := connection.next_ready_read()) is not None and connection.room > 0:
            if self._must_wait(slot):
                break
            self._answer_read(slot)
            connection.settle(slot)

    def _must_wait(self, slot: Slot) -> bool:
        """Whether a read has to wait for the next turn, because a slow one was answered in this."""
        assert slot.read is not None
        if not slot.read.is_slow:
            return False
        may_run, self._may_read_slowly = self._may_read_slowly, False
        return not may_run

    def _answer_read(self, slot: Slot) -> None:
        assert slot.read is not None
        result = slot.read.reply(self._replica.query(slot.read.query))
        slot.reply = encode_reply(result, slot.protocol)
        self._memory.pending_bytes -= slot.size
