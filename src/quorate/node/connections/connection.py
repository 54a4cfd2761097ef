"""A client connection, which takes requests and returns their replies in the same order.

A connection's commands take effect in the order sent. Reads may run concurrently, and so may
writes, but a read waits until earlier writes are answered, and a write waits for earlier reads. As
an exception, reads directly followed by a write can run with that write
(`replica.reads.ReadsBeforeWrites`), so a pipeline that alternates reads and writes runs all at
once. Plain writes and `ONCE` wait for each other, because they use different sessions and each
session orders only its own writes. A request that must wait goes into the *backlog*, as do all
requests behind it.

Before a request gets that far, the whole connection may have to wait (see the `input` module).
Messages other than replies (*pushes*) reach the client through `Connection.push`.
"""

from collections import deque
from itertools import islice
from typing import Final

from mypy_extensions import i64

from quorate.kv.definitions.definition import Definition
from quorate.node.calls.error_counts import ErrorCounts
from quorate.node.calls.inner_commands import InnerCommands
from quorate.node.calls.requests import (
    Immediate,
    Push,
    Read,
    ReadBeforeWrite,
    Request,
    SessionOperation,
    Write,
)
from quorate.node.calls.shown_arguments import is_shortened, shown_arguments
from quorate.node.calls.sizes import ANSWER_BYTES
from quorate.node.connections.input import ConnectionInput, Phase
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.stages import MOVE_BITS, Stage, honest_error
from quorate.node.connections.transactions import QUEUED
from quorate.node.limits import NodeLimits
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_reply import RespVersion, encode_error

RequestKind = type[Request | ReadBeforeWrite | Immediate | Push]

NO_CLIENT: Final = 0
"""The id of the connections to which the node's own writes belong."""

KeptArguments = list[bytes] | tuple[bytes, ...]
"""A call for the slow log: the list as it arrived, or the `shown_arguments` of a large one."""
_MAX_KEPT_BYTES: Final = 1024
"""A larger request is truncated for the slow log on arrival, to avoid keeping values twice."""
MAX_OVERTAKEN_READS: Final = 16
"""The most reads that a push overtakes. Without a limit, each push would scan a whole pipeline."""
_PUSH_BYTES_AT_A_TIME: Final = 256 * 1024
"""Pushes count as replies once they leave their queue, so only this much leaves at a time."""


class ReplySlot:
    """A request's state, and the place of its reply in the connection's ordered output.

    Writes that arrive together share a slot. A slot for pushes only keeps their place, and never
    changes its stage. Only this class sets `stage` and `reply`. The request's memory counts from
    the creation of the slot until `finish` or `drop`.
    """

    __slots__ = (
        "arguments",
        "arrived_at",
        "command",
        "connection",
        "culprits",
        "deadline",
        "is_muted",
        "kind",
        "name",
        "names",
        "prefix",
        "protocol",
        "read",
        "reply",
        "requests",
        "size",
        "stage",
    )

    def __init__(
        self, connection: Connection, kind: RequestKind, size: int, arrived_at: int, deadline: int
    ) -> None:
        self.connection = connection
        self.kind = kind
        self.stage: i64 = Stage.BACKLOG
        self.size = size
        """The memory of the request."""
        connection.count_pending(size)
        self.arrived_at = arrived_at
        self.deadline = deadline
        """When its timeout ends (`admission.verdicts`)."""
        self.protocol: RespVersion = connection.state.protocol
        """The connection's RESP version when the request arrived."""
        self.is_muted = connection.state.muted_requests != 0
        """Whether the client wants no reply."""
        self.requests = 1
        """The number of requests, or pushes, that share this slot."""
        self.read: Read | None = None
        """A confirmed read. The reply is computed when it can be sent, since replies take up
        memory."""
        self.reply: bytes | None = None
        self.prefix: bytes | None = None
        """Earlier replies that are sent together with this one; see `Connection.buffer`."""
        self.command: Definition | None = None
        """The first request's command; None if the latency is not measured."""
        self.name = ""
        """The first request's name in statistics, such as `get` or `client|id`."""
        self.names: list[str] | None = None
        """The name of each request in this slot; None while they are all equal."""
        self.arguments: KeptArguments | None = None
        """The call that the slow log would show."""
        self.culprits: dict[str, str] | None = None
        """For each limit that the reply reports, the inner command that has reached it."""

    @property
    def has_begun(self) -> bool:
        """Whether the request has left the backlog."""
        return self.stage >= Stage.QUEUED

    def move_to(self, stage: i64) -> None:
        is_legal = self.stage < Stage.ANSWERED and MOVE_BITS >> 9 * self.stage + stage & 1 == 1
        assert is_legal, "this stage cannot follow the present one"
        self.stage = stage

    def confirm(self, read: Read) -> None:
        """Lets this read be answered as soon as its reply can be sent."""
        self.move_to(Stage.CONFIRMED)
        self.read = read

    def error(self, reason: bytes | None) -> bytes:
        """Returns the `honest_error` for this request."""
        is_read = self.kind is Read or self.kind is ReadBeforeWrite
        return honest_error(self.stage, reason, is_read=is_read)

    def finish(self, reply: bytes) -> None:
        self.move_to(Stage.ANSWERED)
        self.connection.count_pending(-self.size)
        self.reply = reply

    def drop(self) -> None:
        self.move_to(Stage.DROPPED)
        self.connection.count_pending(-self.size)

    def replace_reply(self, reply: bytes) -> None:
        """Completes or corrects the reply, or discards one that is muted or was sent."""
        assert self.stage == Stage.ANSWERED
        self.reply = reply

    def measure(self, command: Definition, arguments: list[bytes], size: int) -> None:
        """Records the newest request of this slot for the `Meter`; `size` is its memory."""
        name = self.connection.command_name
        if self.command is None:
            self.command, self.name = command, name
        else:
            if self.names is None:
                if name is self.name:
                    return
                self.names = [self.name] * (self.requests - 1)
            self.names.append(name)
            if name is self.name or not command.may_take_long:
                return  # otherwise the slow log should show this call
        is_large = size > _MAX_KEPT_BYTES and is_shortened(arguments)
        self.arguments = shown_arguments(arguments) if is_large else arguments

    @property
    def is_unconfirmed_read(self) -> bool:
        return self.kind is Read and self.stage < Stage.CONFIRMED

    def command_names(self) -> str:
        """Returns the name of its command, or the first few names of its commands."""
        names = [name.partition("|")[0] for name in self.names or [self.name]]
        return "/".join(list(dict.fromkeys(names))[:4])


class Answers:
    """Collects the answered slots of all connections for the `Meter`."""

    def __init__(self) -> None:
        self.errors = ErrorCounts()
        self.inner = InnerCommands()
        self.slots: list[ReplySlot] = []
        self.over_limit: list[tuple[Connection, str, list[str]]] = []
        """The client, the command and the limits of each reply that reports an exceeded limit."""

    def add(self, slot: ReplySlot, reply: bytes) -> None:
        if slot.kind is not Immediate:
            limits = self.errors.add_replies(
                reply, slot.requests, slot.name, slot.names, is_read=slot.kind is Read
            )
            if limits:
                self._add_over_limit(slot, limits)
        if slot.read is not None:
            slot.replace_reply(b"")  # may be large, and is already in the connection's output
        if slot.command is not None:
            self.slots.append(slot)

    def _add_over_limit(self, slot: ReplySlot, limits: list[str]) -> None:
        culprits = slot.culprits or {}
        for limit in dict.fromkeys(limits):
            name = culprits.get(limit, "").partition("|")[0] or slot.command_names()
            self.over_limit.append((slot.connection, name, [limit] * limits.count(limit)))

    def add_immediate(
        self, connection: Connection, reply: bytes, name: str, inner_name: str
    ) -> None:
        """Counts the errors in an immediate reply."""
        limits = self.errors.add_replies(reply, 1, name)
        if inner_name and inner_name != name:
            self.inner.add_rejected(inner_name, reply)
        if limits:
            self.over_limit.append((connection, (inner_name or name).partition("|")[0], limits))


class Connection(ConnectionInput):
    """A client's input, its requests in flight, and the replies and pushes to send.

    The attributes are read-only, except for the contents of `unread`, `backlog` and `state`.
    """

    __slots__ = (
        "_active",
        "_answers",
        "_buffered",
        "_buffered_queued",
        "_max_output_bytes",
        "_max_pending",
        "_max_pending_bytes",
        "_memory",
        "_output",
        "_output_bytes",
        "_pending",
        "_push_count",
        "_sendable_bytes",
        "_slots",
        "_timeout_us",
        "backlog",
        "is_writable",
        "pending_bytes",
        "running",
    )

    def __init__(
        self,
        connection_id: int,
        limits: NodeLimits,
        memory: ClientMemory,
        answers: Answers,
        active: dict[int, Connection],
        *,
        addresses: tuple[str, str] = ("", ""),
        descriptor: int = -1,
        now: int = 0,
    ) -> None:
        super().__init__(connection_id, limits, addresses, descriptor, now)
        self.backlog: deque[tuple[Request, ReplySlot]] = deque()
        """Requests that wait for earlier ones, with their slots."""
        self.running = RunningRequests()
        self.pending_bytes = 0
        """Memory of all unanswered requests."""
        self.is_writable = True
        """Whether the client's socket has accepted all replies. If not, no new request starts."""
        # Compiled code reads its own attributes much faster than those of a struct.
        self._max_output_bytes = limits.connection_output_bytes
        self._max_pending = limits.connection_pending
        self._max_pending_bytes = limits.connection_pending_bytes
        self._timeout_us = limits.command_timeout_us
        self._memory = memory
        self._answers = answers
        self._active = active
        self._slots: deque[ReplySlot] = deque()
        self._pending = 0  # requests in all slots
        self._output: list[bytes] = []  # replies that can be sent
        self._buffered = b""
        self._buffered_queued = 0  # how many `QUEUED` follow those replies
        self._sendable_bytes = 0
        self._output_bytes = 0  # includes replies that wait for an earlier one
        self._push_count = 0

    @staticmethod
    def without_client(limits: NodeLimits, memory: ClientMemory | None = None) -> Connection:
        """Returns a connection for writes that come from no client. They count in `memory`."""
        connection = Connection(NO_CLIENT, limits, memory or ClientMemory(limits), Answers(), {})
        connection._phase = Phase.GONE
        return connection

    def activate(self) -> None:
        """Schedules this connection for the `Responder`."""
        self._active[self.id] = self

    def receive(self, data: bytes, now: int) -> int:
        """Parses input into `unread`; returns how many requests it has completed."""
        is_answered = self.activity.has_begun_write and self.is_idle and not self.is_incomplete
        self.activity.note_input(now, follows_all_replies=is_answered)
        try:
            requests = self.parser.receive(data)
        except ProtocolError as error:
            requests = error.requests
            self.finish(encode_error("ERR", str(error)))
        if self.wait is not None:
            self.wait.input_bytes -= len(data)
        self.received += len(requests)
        self.unread.extend(requests)
        return len(requests)

    def note_unsent(self, size: int, now: int) -> None:
        """Notes how many bytes of replies the client's socket has not taken."""
        self._memory.set_unsent(self.id, size, now)
        self.is_writable = not size
        if self.is_writable:
            self.activate()

    # ------------------------------------------------------------------ limits

    @property
    def is_full(self) -> bool:
        """Whether no more requests should be handled for now."""
        if not self.is_writable or self.wait is not None:
            return True
        if self._output_bytes > 0 and (
            self._output_bytes >= self._max_output_bytes or self._memory.is_full_of_blocked_replies
        ):
            return True
        return bool(self._slots) and (
            self._pending >= self._max_pending
            or self.pending_bytes >= self._max_pending_bytes
            or self._memory.is_full_of_requests
        )

    @property
    def is_congested(self) -> bool:
        """Whether no more should be read from this client for now."""
        if self.is_closing or not self._memory.may_read(self.id):
            return True
        if self.wait is not None:
            return self.wait.input_bytes <= 0
        return bool(self.unread) or self.is_full

    @property
    def room(self) -> int:
        """How many bytes may be sent to this client now; the last reply may exceed them.

        Replies that wait for an earlier one do not count, so that the earlier one can be sent.
        """
        if not self.is_writable:
            return 0
        own = self._max_output_bytes - self._sendable_bytes
        return min(own, self._memory.room_for_replies)

    @property
    def output_bytes(self) -> int:
        """How many bytes of replies are not yet passed to the driver."""
        return self._output_bytes

    @property
    def queued_replies(self) -> int:
        """How many replies are ready for the driver."""
        return len(self._output)

    @property
    def unsent_bytes(self) -> int:
        """The bytes of replies that the driver holds because the socket has not accepted them."""
        return self._memory.unsent_bytes(self.id)

    @property
    def has_output(self) -> bool:
        return bool(self._output)

    @property
    def is_idle(self) -> bool:
        """Whether everything is answered, and no push waits."""
        return not self._slots and not self.unread

    @property
    def has_unanswered(self) -> bool:
        """Whether a request that was taken from `unread` has no reply yet."""
        return any(slot.reply is None and slot.kind is not Push for slot in reversed(self._slots))

    @property
    def last_awaited_slot(self) -> ReplySlot | None:
        """The newest slot without a reply that a push would not overtake."""
        for slot in islice(reversed(self._slots), self._overtaken_reads(), None):
            if slot.reply is None and slot.kind is not Push:
                return slot
        return None

    def awaited_slot_before(self, later: ReplySlot) -> ReplySlot | None:
        """Returns the newest slot without a reply that keeps a later reply from being sent."""
        awaited: ReplySlot | None = None
        for slot in self._slots:
            if slot is later:
                return awaited
            if slot.reply is None and slot.kind is not Push:
                awaited = slot
        return None

    @property
    def has_replies_under_way(self) -> bool:
        """Whether a reply exists, or may be computed, and the socket has not taken all of it."""
        if self._output or not self.is_writable:
            return True
        return any(slot.stage >= Stage.CONFIRMED for slot in self._slots)

    @property
    def is_running(self) -> bool:
        """Whether any request has begun and is not answered."""
        return self.running.total > 0

    @property
    def can_progress(self) -> bool:
        """Whether a request can be handled or a read answered at once."""
        return (bool(self.unread) and not self.is_full) or (
            self.room > 0 and self.next_ready_read() is not None
        )

    # ------------------------------------------------------------------ requests

    def may_begin(self, request: Request) -> bool:
        """Whether a request that has its slot can begin without waiting for earlier ones.

        Calls of `ONCE` wait neither for each other nor for reads.
        """
        if not self.is_writable or (self._sendable_bytes > 0 and self.room <= 0):
            return False
        if len(self._slots) == 1:
            return True  # the only slot is this request's
        running = self.running
        if isinstance(request, Write):
            return not running.reads and not running.operations
        if isinstance(request, Read):
            return not running.writes and not running.operations
        return not running.writes

    def leading_reads(self) -> tuple[int, bool]:
        """Returns how many reads head the backlog, and whether the write after them may start."""
        for count, (request, _) in enumerate(self.backlog):
            if not isinstance(request, Read):
                is_plain = isinstance(request, Write) and not request.cost_keys
                return count, is_plain and self.may_begin(request)
        return len(self.backlog), False

    def new_slot(self, request: Request, *, size: int, now: int) -> ReplySlot:
        slot = ReplySlot(self, type(request), size, now, now + self._timeout_us)
        if self._buffered:
            slot.prefix = self._take_buffered()
        if not self.is_gone:  # otherwise nothing would remove it and break the reference cycle
            self._slots.append(slot)
        self._pending += 1
        return slot

    def count_pending(self, size: int) -> None:
        """Counts the memory of requests for this client and the node; a negative size frees it."""
        self.pending_bytes += size
        self._memory.pending_bytes += size

    def is_last(self, slot: ReplySlot) -> bool:
        """Whether the reply to the next request directly follows those of this slot."""
        return bool(self._slots) and self._slots[-1] is slot and not self._buffered

    def enlarge(self, slot: ReplySlot, size: int) -> None:
        """Adds another request to a slot."""
        slot.requests += 1
        slot.size += size
        self._pending += 1
        self.count_pending(size)

    def begin(self, slot: ReplySlot) -> None:
        """Counts the request of this slot as running."""
        self.running.add(slot.kind, 1)

    def note_write(self, size: int) -> None:
        """Notes that a plain write of this size has begun."""
        self.running.written_bytes += size
        self.activity.note_write()

    # ------------------------------------------------------------------ replies

    def settle(self, slot: ReplySlot) -> None:
        """Updates the counters after a running request has received its reply."""
        self.running.add(slot.kind, -1)
        self._count_reply(slot)

    def _count_reply(self, slot: ReplySlot) -> None:
        if slot.is_muted:
            slot.replace_reply(b"")
        assert slot.reply is not None
        self._add_reply(len(slot.reply))

    def take_only_reply(self, slot: ReplySlot) -> bytes | None:
        """Returns the reply to the only request, to be sent at once; None if there is more to do.

        Does the work of `settle` and `take_output` in a third of the time. Most clients have one
        request under way.
        """
        if (
            len(self._slots) != 1
            or self._slots[0] is not slot
            or slot.is_muted
            or self._output
            or self.unread
            or self.backlog
            or self.is_closing
            or self.final_reply is not None
        ):
            return None
        reply = slot.reply
        assert reply is not None
        self._slots.pop()
        self._pending = 0
        self.running.add(slot.kind, -1)
        self._answers.add(slot, reply)
        if slot.prefix is not None:
            reply = slot.prefix + reply
        self._memory.new_reply_bytes += len(reply)
        return reply

    @property
    def only_ready_read(self) -> ReplySlot | None:
        """The slot of a read that can be answered now, if the connection has no other work."""
        if len(self._slots) != 1 or self.unread or self._output or self.is_closing:
            return None
        slot = self._slots[0]
        return slot if slot.stage == Stage.CONFIRMED and self.room > 0 else None

    def fail_first_of_backlog(self, reason: bytes | None) -> None:
        """Answers the first request of the backlog with its `honest_error`."""
        _, slot = self.backlog.popleft()
        slot.finish(slot.error(reason))
        self._count_reply(slot)
        self.activate()

    def answer(self, reply: bytes, name: str = "", inner_name: str = "") -> None:
        """Answers the current request at once, after the replies to all earlier ones.

        The `name` of its command is for statistics and the node's log, in case of an error.
        `inner_name` names the application's command, if the request wraps one.
        """
        if self.state.muted_requests:
            return
        self._answers.add_immediate(self, reply, name, inner_name)
        self.flush_buffered()
        self._add_answer(reply)

    def buffer(self, reply: bytes) -> None:
        """Answers the current request with a short status, buffered until the next reply.

        A transaction that arrives in one piece then gets all its replies in one piece, which saves
        the node and the client a system call each. Call `flush_buffered` when no request follows.
        """
        if self.state.muted_requests:
            return
        if self._buffered and reply is QUEUED:
            self._buffered_queued += 1
        else:
            self._buffered = self._take_buffered() + reply if self._buffered else reply

    def flush_buffered(self) -> None:
        """Sends the replies that `buffer` has kept, without waiting for another reply."""
        if self._buffered:
            self._add_answer(self._take_buffered())

    def _take_buffered(self) -> bytes:
        replies = self._buffered + QUEUED * self._buffered_queued
        self._buffered, self._buffered_queued = b"", 0
        return replies

    def _add_answer(self, reply: bytes) -> None:
        self._add_reply(len(reply))
        if not self._slots:
            self._output.append(reply)
            self._unblock(len(reply))
            return
        slot = ReplySlot(self, Immediate, 0, 0, 0)
        slot.finish(reply)
        self._slots.append(slot)
        self._pending += 1
        self.count_pending(ANSWER_BYTES)  # until it is sent

    def answer_error(self, error: bytes, name: str, inner_name: str) -> None:
        """Answers a call that has failed before the `Meter` could time it."""
        if name and not self.state.muted_requests:
            self._answers.errors.failures_of(name).untimed += 1
        self.answer(error, name, inner_name)

    def answer_call(
        self, reply: bytes, command: Definition, arguments: list[bytes], size: int, now: int
    ) -> None:
        """Answers a locally executed call, which the `Meter` times until the end of the turn."""
        if self.state.transactions.queue is None:
            self.answer(reply, self.command_name)
        else:
            self.buffer(reply)  # the `OK` of `MULTI`
        slot = ReplySlot(self, Immediate, 0, now, 0)
        slot.measure(command, arguments, size)
        self._answers.slots.append(slot)

    def next_ready_read(self) -> ReplySlot | None:
        """Returns the next read to answer, if it is ready and everything before it is answered."""
        self._collect()
        slots = self._slots
        return slots[0] if slots and slots[0].stage == Stage.CONFIRMED else None

    def take_output(self) -> bytes:
        """Returns what can be sent: replies and pushes, up to the first missing reply."""
        self._collect()
        if self._push_count:
            self._collect_pushes()
        if not self._output:
            return b""
        output = b"".join(self._output)
        self._output.clear()
        self._output_bytes -= len(output)
        self._sendable_bytes -= len(output)
        self._memory.hand_out_replies(len(output))
        return output

    def _collect(self) -> None:
        slots = self._slots
        size = 0
        while slots and slots[0].reply is not None:
            slot = slots.popleft()
            reply = slot.reply
            assert reply is not None
            if slot.prefix is not None:
                self._output.append(slot.prefix)
                self._add_reply(len(slot.prefix))
                size += len(slot.prefix)
            self._output.append(reply)
            size += len(reply)
            self._answers.add(slot, reply)
            self._pending -= slot.requests
            if slot.kind is Immediate:
                self.count_pending(-ANSWER_BYTES)
        if size:
            self._unblock(size)

    def _unblock(self, size: int) -> None:
        self._sendable_bytes += size
        self._memory.unblock_replies(size)

    def _add_reply(self, size: int) -> None:
        self._output_bytes += size
        self._memory.add_reply(size)

    # ------------------------------------------------------------------ pushes

    def push(self, message: bytes) -> None:
        """Queues an encoded message that is not a reply. Many connections may share its bytes.

        The message is sent in order with the replies. It overtakes only unconfirmed reads, whose
        replies will come from a later state. `CLIENT REPLY` does not mute it.
        """
        if self.is_closing:
            return
        self._memory.pushes.add(self.id, message)
        self._push_count += 1
        slots = self._slots
        place = len(slots) - self._overtaken_reads() if slots else 0
        if place and slots[place - 1].kind is Push:
            slots[place - 1].requests += 1
        else:
            slots.insert(place, ReplySlot(self, Push, 0, 0, 0))
            self._memory.pushes.schedule(self.id)

    def _overtaken_reads(self) -> int:
        """Returns how many of the newest slots a push would overtake."""
        slots, count = self._slots, 0
        most = min(len(slots), MAX_OVERTAKEN_READS)
        while count < most and slots[-1 - count].is_unconfirmed_read:
            count += 1
        return count

    @property
    def push_bytes(self) -> int:
        """The memory used by this connection's queued pushes."""
        return self._memory.pushes.size_of(self.id)

    @property
    def can_push(self) -> bool:
        """Whether a push is the next thing to send, and the client is reading."""
        return self._push_count > 0 and self.is_writable and self._slots[0].kind is Push

    def _collect_pushes(self) -> None:
        slots, pushes = self._slots, self._memory.pushes
        room = min(self.room, _PUSH_BYTES_AT_A_TIME)
        while room > 0 and self.can_push:
            slot, size = slots[0], 0
            while slot.requests and size < room:
                message = pushes.take(self.id)
                self._output.append(message)
                size += len(message)
                slot.requests -= 1
                self._push_count -= 1
            room -= size
            self._add_reply(size)
            self._unblock(size)
            if not slot.requests:
                slots.popleft()
                self._collect()
        if self.can_push:
            pushes.schedule(self.id)

    # ------------------------------------------------------------------ the end

    def finish(self, final_reply: bytes = b"") -> None:
        """Stops accepting input, and closes the connection when everything is answered."""
        if self.final_reply is None:
            self.final_reply = final_reply
            self.activate()
            if self.wait is not None and self.wait.on_input_end is not None:
                self.wait.on_input_end()

    def end_input(self) -> None:
        """Calls `finish`, because the client has closed its side or the node reads no more."""
        self.activity.note_end()
        self.finish()

    def drop(self) -> None:
        """Forgets everything that the client waits for, because it has disconnected."""
        self._phase = Phase.GONE
        self.unread.clear()
        self.backlog.clear()
        for slot in self._slots:
            if slot.kind is Immediate:
                self.count_pending(-ANSWER_BYTES)
            elif slot.kind is not Push and (not slot.has_begun or slot.stage == Stage.CONFIRMED):
                slot.drop()
        self._slots.clear()
        self._output.clear()
        self._memory.pushes.drop(self.id)
        self._push_count = 0
        self._unblock(self._output_bytes - self._sendable_bytes)
        self._memory.drop_replies(self._output_bytes)
        self._output_bytes = self._sendable_bytes = 0


class RunningRequests:
    """Counts started but unanswered requests, in total and by the kinds that others wait for."""

    __slots__ = (
        "operations",
        "reads",
        "reads_before_writes",
        "reserved_bytes",
        "total",
        "writes",
        "written_bytes",
    )

    def __init__(self) -> None:
        self.total = 0
        self.writes = 0
        self.reads = 0
        self.operations = 0
        self.reads_before_writes = 0
        self.written_bytes = 0
        """The size of the plain writes begun since `reset_sizes`."""
        self.reserved_bytes = 0
        """The memory reserved in that period for reads that run with writes."""

    def reset_sizes(self) -> None:
        assert not self.total
        self.written_bytes = self.reserved_bytes = 0

    def reserve(self, size: int) -> None:
        self.reserved_bytes += size

    def add(self, kind: RequestKind, count: int) -> None:
        """Adds requests that begin, or with a negative count removes answered ones."""
        self.total += count
        if kind is Write:
            self.writes += count
        elif kind is Read:
            self.reads += count
        elif kind is SessionOperation:
            self.operations += count
        elif kind is ReadBeforeWrite:
            self.reads_before_writes += count
