"""One client of the proxy: its life cycle, and the loop that executes its commands in order.

**Closing without a duplicate.** A client that is disconnected in the middle of a pipeline may
resend all of it. So the proxy first executes the rest, and holds the last replies back until the
input pauses. A client that still awaits replies starts no new pipeline, so whatever arrives
meanwhile belongs to the old one. Only a multiplexing client never pauses. The proxy closes such a
client between two commands, because it does not resend commands that were answered.

**A client that has disconnected** may have closed without reading, so its commands are still
executed. They are dropped in an outage, or if the client seems to have timed out, because it may
then resend them (see `resends`). End of input counts as a disconnect, since TCP does not
distinguish the two.
"""

import enum
import random
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.client.core.engine.route import Profile, Route
from quorate.client.core.errors import AuthenticationError, ClerkError
from quorate.client.core.pipelines.requests import FREELY, IN_SESSION, LinkRequest, Repeat, Words
from quorate.client.core.pipelines.stages import LinkStage
from quorate.client.core.pipelines.subscriber import MAX_UNREAD_BYTES
from quorate.node.calls.replies import UNKNOWN
from quorate.node.definitions.parser import Parser
from quorate.node.limits import HIGHEST_LIMITS
from quorate.node.parts import COMMAND_TABLE
from quorate.protocol.client_libraries import recognised_name
from quorate.proxy.core.connection.buffers import BufferLimit, ClientBuffers
from quorate.proxy.core.connection.context import ClientContext
from quorate.proxy.core.connection.grouping import RunBuilder
from quorate.proxy.core.connection.invalidations import ClientInvalidations
from quorate.proxy.core.connection.login_attempts import LoginAttempts
from quorate.proxy.core.counters import ProxyCounters
from quorate.proxy.core.jobs.libraries import JobLibraries
from quorate.proxy.core.jobs.rules import WAIT
from quorate.proxy.core.libraries.checks import Checks
from quorate.proxy.core.libraries.deadlines import RESENT, Pipeline
from quorate.proxy.core.libraries.habits import ClientHabits
from quorate.proxy.core.libraries.handshakes import (
    HANDSHAKE_WAIT_US,
    handshake_before_data,
    names_after,
)
from quorate.proxy.core.libraries.resends import ExpectedResends, FirstWrites
from quorate.proxy.core.links.client_links import ClientLinks
from quorate.proxy.core.links.execution import (
    ClientExecution,
    DisconnectError,
    Exchange,
    LinkCall,
    Pause,
)
from quorate.proxy.core.links.late_messages import Backlog, LateMessages, is_message
from quorate.proxy.core.links.pinned import Pin, PushedInvalidation
from quorate.proxy.core.links.shared import (
    LARGE_BYTES,
    ProxyHost,
    ProxyLinks,
    ReplyMeter,
    describe_refusal,
)
from quorate.proxy.core.links.waiters import Waiters
from quorate.proxy.core.settings import ProxySettings
from quorate.proxy.core.stream.input import CHUNK_BYTES, ClientInput
from quorate.proxy.core.stream.output import ClientOutput, ClientSocket
from quorate.proxy.core.takes.deliveries import Deliveries
from quorate.proxy.core.takes.journal import Journal, JournalDirectory
from quorate.proxy.core.takes.kinds import Kinds
from quorate.proxy.core.takes.recovery import Recovery
from quorate.proxy.core.takes.returns import Returns
from quorate.raft.deadlines import earliest
from quorate.wire.resp_reply import RespVersion, encode_error

TIMED_OUT_AFTER_US = 900_000
"""A disconnect after this long a wait counts as a timeout. Few libraries wait less than 1 s."""
LEFT_OUTAGE_US = 2_000_000
"""How long an outage may last before a disconnected client's commands are dropped."""
QUIET_US = 50_000
"""After this long without input, a closing client has sent its whole pipeline."""
MAX_CLOSING_US = 2_000_000
"""After this long, a closing client whose input never pauses is closed between two commands."""
BACKLOG_CLOSING_US = 8_000_000
"""This much later, a long backlog is rejected, because reading its errors takes seconds."""
KEEPALIVE_US = 1_000_000
REJECTED_LOGIN = (
    "the nodes no longer accept its login, which the proxy repeats on each new connection to a "
    "node. Keep an old password until all clients have the new one"
)


class ProxyClients:
    """All clients, and the services that they share.

    Args:
        execute_next: returns the exchange that executes a client's next commands.
    """

    def __init__(
        self,
        host: ProxyHost,
        route: Route,
        rng: random.Random,
        settings: ProxySettings,
        execute_next: Callable[[ProxyClient], Exchange[list[bytes]]],
        journals: JournalDirectory | None,
    ) -> None:
        self.host = host
        self.settings = settings
        self.execute_next = execute_next
        self.counters = ProxyCounters()
        self.buffers = BufferLimit(settings.max_buffer_bytes)
        meter = ReplyMeter(self.buffers.enforce, settings.max_buffer_bytes // 8)
        self.links = ProxyLinks(host, route, rng, meter)
        self.checks = Checks(host, self.links)
        self.waiters = Waiters(host, self.links)
        self.jobs = JobLibraries()
        journal = None if journals is None else Journal(journals, route.pin, self.counters)
        self.kinds = Kinds(self.jobs)
        self.returns = Returns(host, self.links, journal)
        self.takes = self.returns.takes
        self.recovery = Recovery(host, self.links, self.takes, self.kinds, self.counters, journals)
        self.parser = Parser(COMMAND_TABLE, HIGHEST_LIMITS)  # each node enforces its own
        self.parser.set_level(max(each.level for each in COMMAND_TABLE.commands.values()))
        self.resends = ExpectedResends(host, self.links, self.jobs)
        self.late_messages = LateMessages(host, self.links, settings.max_buffer_bytes // 8)
        self.login_attempts = LoginAttempts()
        self.by_id: dict[int, ProxyClient] = {}
        """A client stays here until its connection is closed and its commands have ended."""
        self.subscribing: set[ProxyClient] = set()
        """The clients whose current command changes their subscriptions."""
        self.caches: dict[ProxyClient, Pin] = {}
        """The clients whose reads are tracked."""
        self.node_service_names: list[bytes] = []
        """The Sentinel service names that a node last listed."""
        self.is_draining = False
        """Whether the proxy is about to stop, and so hands out no more jobs."""
        self._may_be_busy = False  # whether any client may be executing commands
        self._kept_alive: dict[ProxyClient, None] = {}
        self._logged: set[str] = set()

    def add(self, client: ProxyClient) -> None:
        self.by_id[client.id] = client
        self.buffers.add(client.buffers)

    def remove(self, client: ProxyClient) -> None:
        self.by_id.pop(client.id, None)
        self.buffers.remove(client.buffers)

    def note_execution(self) -> None:
        self._may_be_busy = True

    def find_busy(self) -> list[ProxyClient]:
        """Returns the clients that are executing commands. This costs nothing if all stay idle."""
        everyone = self.by_id.values() if self._may_be_busy else ()
        busy = [each for each in everyone if not each.execution.is_idle]
        self._may_be_busy = bool(busy)
        return busy

    def note_subscribing(self, client: ProxyClient, *, is_subscribing: bool) -> None:
        (self.subscribing.add if is_subscribing else self.subscribing.discard)(client)

    def note_tracking(self, client: ProxyClient) -> None:
        """Updates `caches` after a client's tracking may have started or ended."""
        if (pin := client.tracking_pin) is None:
            self.caches.pop(client, None)
        else:
            self.caches[client] = pin

    def note_service_names(self, names: list[bytes]) -> None:
        self.node_service_names = names

    def drain(self) -> None:
        self.is_draining = True
        for client in list(self.by_id.values()):
            client.unblock(None)

    def warn_once(self, text: str) -> None:
        """Logs a warning only once. Texts are remembered, so they must come from a fixed set."""
        if text not in self._logged:
            self._logged.add(text)
            self.host.warn(text)

    def keep_alive(self, client: ProxyClient) -> bool:
        """Keeps a client from timing out during its current command. Returns whether it can."""
        if not client.can_be_kept_alive:
            return False
        if not self._kept_alive:
            self.host.call_later(KEEPALIVE_US, self._send_keepalives)
        self._kept_alive[client] = None
        return True

    def _send_keepalives(self) -> None:
        clients, self._kept_alive = self._kept_alive, {}
        for client in clients:
            if client.send_keepalive():
                self.keep_alive(client)


class Phase(enum.Enum):
    """The life cycle of a client. It only moves down this list, and may skip phases."""

    OPEN = enum.auto()
    CLOSING = enum.auto()
    """The proxy will close the connection when the client's pipeline is complete and answered."""
    LAST_COMMANDS = enum.auto()
    """Further input is ignored. The connection closes after the commands that are left."""
    LEFT = enum.auto()
    """The client has closed its side. The commands that it has sent are still executed."""
    ENDED = enum.auto()
    """Nothing more is executed. The socket may still be sending."""


_OPEN: Final = Phase.OPEN  # an enum's attributes are slow
_CLOSING: Final = Phase.CLOSING
_LAST_COMMANDS: Final = Phase.LAST_COMMANDS
_LEFT: Final = Phase.LEFT
_ENDED: Final = Phase.ENDED
_TAKES_INPUT: Final = (_OPEN, _CLOSING)


class ProxyClient:
    """One connection to the proxy.

    Commands move from `input` through `execution` to `output`. `runs` groups them, `pipeline` gives
    them their deadlines, `links` takes their requests to the cluster, and `deliveries` follows
    their jobs. Each part changes only its own state, and this class changes only `phase`.

    Invariants:

    * One execution runs at a time, so replies have the order of their commands.
    * Once a pipeline has written, the proxy closes the connection only after answering it. The
      exceptions are a lack of memory for its replies, a protocol error and `CLIENT KILL`.
    """

    def __init__(
        self,
        shared: ProxyClients,
        client_id: int,
        socket: ClientSocket,
        addresses: tuple[str, str],
    ) -> None:
        host = shared.host
        self.shared = shared
        self.id = client_id
        self.addresses = addresses
        """The client's address, and the proxy's."""
        self.opened_at = host.now()
        self.phase: Phase = _OPEN
        self.links = ClientLinks(host, shared.links, ReplyMeter(self._limit_buffers, LARGE_BYTES))
        self.context = ClientContext(shared.parser, self.links)
        self.transaction = self.context.transaction
        self.habits = ClientHabits(shared.jobs)
        self.input = ClientInput(shared.parser, self.opened_at)
        self.output = ClientOutput(socket)
        self.pipeline = Pipeline(shared.settings.timeout_us, self.habits, self.input)
        self.execution = ClientExecution(host, self)
        self.deliveries = Deliveries(self.output, shared.takes, shared.kinds)
        self.runs = RunBuilder(
            self, self.input, self.context, self.links, shared.kinds, shared.returns
        )
        self.buffers = ClientBuffers(
            host,
            shared.buffers,
            self,
            source=self.input,
            context=self.context,
            pipeline=self.pipeline,
            execution=self.execution,
            links=self.links,
            output=self.output,
            deliveries=self.deliveries,
        )
        self._invalidations: ClientInvalidations | None = None  # most clients never need it
        self.backlog: Backlog | None = None
        """Set once a write has failed, for the messages that must follow it."""

    def _enter(self, phase: Phase) -> None:
        assert phase.value > self.phase.value, f"{self.phase} cannot lead to {phase}"
        self.phase = phase

    # ------------------------------------------------------------------ for command handlers

    @property
    def is_open(self) -> bool:
        return self.phase in _TAKES_INPUT

    @property
    def is_subscribed(self) -> bool:
        return self.links.is_subscribed

    @property
    def profile(self) -> Profile:
        return self.links.profile

    @property
    def protocol(self) -> RespVersion:
        return self.context.protocol

    @property
    def pin(self) -> Pin | None:
        return self.links.pin

    @property
    def tracking_pin(self) -> Pin | None:
        return self.links.tracking_pin

    @property
    def invalidations(self) -> ClientInvalidations:
        if self._invalidations is None:
            host = self.shared.host
            self._invalidations = ClientInvalidations(host, self.links, self.execution, self.output)
        return self._invalidations

    @property
    def library_name(self) -> str:
        return recognised_name(self.habits.library, *self.context.names)

    @property
    def timeout_us(self) -> int:
        """How long its commands may wait for the cluster; 0 for no limit."""
        return self.pipeline.timeout_us

    def now(self) -> int:
        return self.shared.host.now()

    def warn(self, text: str) -> None:
        self.shared.host.warn(f"the client {self.addresses[0]} {text}")

    def request(self, commands: list[Words], repeat: Repeat) -> LinkRequest:
        return self.links.sender.request(commands, repeat)

    def set_name(self, attribute: bytes, value: bytes) -> None:
        """Sets one of `ClientContext.names`, and identifies the client's library again."""
        self.context.set_name(attribute, value)
        self.habits.announce(*self.context.names)

    def unblock(self, result: object) -> bool:
        """Interrupts the wait of a blocking command. Returns whether there was one."""
        if is_blocked := self.execution.is_blocked:
            self.execution.interrupt(result)
        return is_blocked

    @property
    def has_met_outage(self) -> bool:
        """Whether the nodes have been unavailable since the pipeline began."""
        return self.shared.links.route.cluster.outages.troubled_at >= self.pipeline.began_at

    def has_time_to_write(self) -> bool:
        pipeline = self.pipeline
        if pipeline.is_timed_as_whole and pipeline.is_out_of_time(self.now(), is_write=True):
            return False
        return not pipeline.is_rejected

    # ------------------------------------------------------------------ the handshake

    @property
    def is_in_handshake(self) -> bool:
        return self.habits.is_new and not (self.pipeline.has_written or self.pipeline.is_rejected)

    @property
    def has_introduced_itself(self) -> bool:
        """Whether the client is known not to be a load balancer."""
        return self.habits.is_library or any(self.context.names)

    def handshake_deadline(self) -> int | None:
        """Returns the deadline of a request that waits, unless that delays a command on data."""
        if self.is_in_handshake and (rest := handshake_before_data(self.input)) is not None:
            name, version, client_name = names_after(self.context.names, rest)
            if name or client_name:  # the library decides the deadline
                self.habits.announce(name, version, client_name)
            self.pipeline.note_early_data()
        return self.pipeline.deadline_if_written()

    def _limit_handshake(self) -> None:
        """Gives a waiting handshake a deadline, if a command on data has arrived behind it."""
        wait = self.execution.waits_for
        if not isinstance(wait, LinkCall) or self.pipeline.has_early_data:
            return
        if (deadline := self.handshake_deadline()) is not None and wait.deadline is None:
            self.shared.host.call_later(max(0, deadline - self.now()), partial(self._fail, wait))

    def _fail(self, call: LinkCall) -> None:
        """Lets a request time out now, unless it was answered."""
        link, request = call.link, call.request
        if self.execution.waits_for is not call:
            return
        if isinstance(link, Pin):
            link.end()
        else:
            link.post(lambda core, now: core.time_out(request, now))

    # ------------------------------------------------------------------ keepalives

    @property
    def can_be_kept_alive(self) -> bool:
        return self.protocol == 3 and self.pin is None and self.habits.library.ignores_pushes

    def send_keepalive(self) -> bool:
        """Sends one if it is due. Returns False once a client timeout would do no harm."""
        execution = self.execution
        is_harmful = self.pipeline.has_written if execution.is_blocked else self.habits.is_worker
        if execution.is_idle or self.pin is not None or not is_harmful:
            return False
        if self._waited_us >= KEEPALIVE_US:
            self.output.keep_alive()
        return True

    # ------------------------------------------------------------------ socket events

    def receive(self, data: bytes, waited_us: int = 0) -> None:
        """Takes the client's input, which has already waited for a proxy for `waited_us`."""
        if self.phase not in _TAKES_INPUT:
            return
        now, is_idle = self.now(), self.execution.is_idle and self.input.is_empty
        if waited_us:
            now -= waited_us
        if is_idle and self.phase is _OPEN and not self.output.unsent_bytes:
            self.pipeline.begin(now)
        self.pipeline.note_input(data)
        self.input.add(data, now)
        self.buffers.note_bytes(len(data))
        if is_idle:
            self._execute()
        else:
            if self.habits.is_new:
                self._limit_handshake()
            self.advance()

    def advance(self) -> None:
        """Executes waiting commands. Also call this when the socket has sent most of its buffer."""
        self.output.report_accepted()
        if self.execution.is_idle and self.input.waiting:  # they waited for the client to read
            self.pipeline.restart_timeout(self.now())
        self._execute()

    def input_ended(self) -> None:
        if self.phase in {_LEFT, _ENDED}:
            return
        self._enter(_LEFT)
        # A client that closes without reading its replies resets the connection.
        is_unread = self.output.unsent_bytes > 0 or not self.output.is_connected
        self.deliveries.withdraw_unflushed(was_waiting=self._may_have_timed_out)
        self.links.limit_outages(LEFT_OUTAGE_US, request := self.execution.request)
        is_waiting = not self.execution.is_idle
        if self.execution.is_blocked or (is_waiting and self._waited_us >= TIMED_OUT_AFTER_US):
            self.end()
        if is_waiting or is_unread:
            self._expect_resend(request)
        self._execute()
        self._limit_wait_after_leaving()

    def disconnected(self) -> None:
        self.output.note_disconnect()
        self.deliveries.note_disconnect(was_waiting=self._may_have_timed_out)
        self.input_ended()
        self._execute()

    @property
    def _waited_us(self) -> int:
        return self.now() - self.pipeline.waiting_since

    @property
    def _may_have_timed_out(self) -> bool:
        return self.now() - self.pipeline.began_at >= TIMED_OUT_AFTER_US

    def _expect_resend(self, request: LinkRequest | None) -> None:
        """Remembers the writes of a client that has left without its replies, if it timed out."""
        pipeline, writes = self.pipeline, self.pipeline.first_writes
        if writes is None or not (self._may_have_timed_out or pipeline.rejection is RESENT):
            return
        if pipeline.has_written or (request is not None and request.is_write):
            self.shared.counters.count_abandoned_write()
            if not self.is_exempt_from_resends(writes):
                only_write = None if pipeline.has_written else request
                self.shared.resends.note_timeout(writes, self.habits.library, only_write)

    def is_exempt_from_resends(self, writes: FirstWrites) -> bool:
        """All workers send the same commands, and many of them exit after an error."""
        is_worker = self.habits.is_worker or self.habits.policy is WAIT
        return is_worker or self.shared.kinds.first_take(writes.commands) < len(writes.commands)

    def _limit_wait_after_leaving(self) -> None:
        """Limits the waits that `Sender.timeout_us` does not: pauses, and a pin's node search."""
        if self.phase is not _LEFT:
            return
        wait = self.execution.waits_for
        is_stuck = isinstance(wait, Pause)
        if isinstance(wait, LinkCall) and isinstance(pin := wait.link, Pin):
            is_stuck = not (pin.core.current_server and pin.has_purpose)
        if is_stuck and self._waited_us >= LEFT_OUTAGE_US:
            self.end()
        else:
            self.shared.host.call_later(LEFT_OUTAGE_US, self._limit_wait_after_leaving)

    # ------------------------------------------------------------------ executing commands

    def _execute(self) -> None:
        execution, source, has_parsed = self.execution, self.input, False
        while execution.is_idle and self.phase is not _ENDED:
            if not source.owes_replies:
                if has_parsed and source.unparsed_bytes:
                    self._start(self._let_others_run())
                    break
                if not (has_parsed := self._parse()):
                    break
            if self._has_to_wait_for_reader():
                break
            self._start(self.shared.execute_next(self))
        if execution.request is None or execution.is_blocked:  # else `QUEUED` joins the next reply
            self._flush()
        if self.buffers.needs_count or self.phase is not _OPEN:
            self._limit_buffers()

    def _has_to_wait_for_reader(self) -> bool:
        if not self.buffers.is_output_full:
            return False
        self.output.flush()  # a socket that takes everything will not call `advance` later
        return self.buffers.is_output_full

    def _parse(self) -> bool:
        """Returns whether there are commands. Ends the client if there will be no more."""
        source = self.input
        has_commands = source.parse(self.pipeline.waiting_since)
        if source.error is not None and self.is_open:
            self._enter(_LAST_COMMANDS)
        if has_commands:
            self.pipeline.restart_timeout(source.arrived_at)
        elif self.phase in _TAKES_INPUT:
            self._release_writes()
        else:
            if source.error is not None:
                self.output.add_replies([encode_error("ERR", str(source.error))])
            self.end()
        return has_commands

    def _release_writes(self) -> None:
        """Frees the answered writes, but not yet if the reply may cross the client's timeout."""
        pipeline = self.pipeline
        if (writes := pipeline.first_writes) is None or not self.input.is_empty:
            return
        if pipeline.waiting_since - pipeline.began_at < TIMED_OUT_AFTER_US:
            pipeline.forget_writes(writes)
        else:
            self.shared.host.call_later(TIMED_OUT_AFTER_US, partial(pipeline.forget_writes, writes))

    def note_command(self, words: Words, *, follows_write: bool = False) -> bytes:
        """Notes what a command that starts now reveals about the client. Returns its name."""
        self.input.note_start(name := words[0][:32].upper())
        follows_write = follows_write or self.pipeline.has_written or self.transaction.has_write
        self.habits.observe(name, words, follows_write=follows_write)
        if self.habits.is_worker:
            self.habits.wait_if_safe(is_kept_alive=self.shared.keep_alive(self))
        elif self.habits.policy is WAIT and self.input.waiting > 1 and not self.transaction.is_open:
            self.habits.keep_deadline()
        return name

    def _let_others_run(self) -> Exchange[list[bytes]]:
        """Yields to the event loop, which commands that need no node would otherwise block."""
        yield Pause(self.now())
        return []

    def _start(self, exchange: Exchange[list[bytes]]) -> None:
        self.shared.note_execution()
        self.links.sender.begin(self.now())
        self.execution.start(exchange)
        self._continue(None)

    def resume(self, result: object) -> None:
        if self._continue(result):
            self.pipeline.restart_timeout(self.now())
        self._flush()
        self._execute()

    def _continue(self, result: object) -> bool:
        """Returns whether the execution has ended with replies."""
        try:
            replies = self.execution.advance(result)
        except DisconnectError:
            self.end()
            return False
        except BaseException:  # a bug, after which the client would wait for ever
            self.abort()
            raise
        if replies:
            self._add_replies(replies)
        return bool(replies)

    def _add_replies(self, replies: list[bytes]) -> None:
        output, deliveries = self.output, self.deliveries
        if deliveries.current and self._is_too_late():
            replies = [UNKNOWN] * len(replies)
            self.shared.counters.count_error(UNKNOWN, "late", len(replies))
        self.shared.counters.count_replies(replies)
        if self.links.has_written:
            self.pipeline.note_write()
        self.pipeline.note_replies(len(replies))
        if self.context.is_muted:
            self.context.note_muted_reply()
            deliveries.decline()
            output.add_replies([])
        elif deliveries.current:
            self.buffers.note_bytes(deliveries.reply(replies, has_left=self.phase is _LEFT))
        else:
            self.buffers.note_bytes(output.add_replies(replies))
        if self._invalidations is not None:
            self._invalidations.note_replies()
            self._use_up_caching()

    def _is_too_late(self) -> bool:
        """A request's deadline does not cover a stall of the proxy, or a wait for invalidations."""
        deadline = self.pipeline.take_deadline(self.deliveries.current[-1].command)
        return deadline is not None and self.now() > deadline and bool(self.deliveries.answered)

    def _use_up_caching(self) -> None:
        """As in Redis, `CLIENT CACHING` outlasts only `CLIENT` commands and an open transaction."""
        pin, is_client = self.tracking_pin, self.input.last_command.startswith(b"client|")
        if pin is not None and not is_client and not self.transaction.is_open:
            pin.use_up_caching()

    def _flush(self) -> None:
        if self.phase is not _CLOSING:  # while closing, `_close_if_answered` flushes
            self.output.flush()

    def route(self, request: LinkRequest) -> LinkCall:
        links = self.links
        link = links.link_for(request)
        request.reply_room = request.reply_room or self.shared.settings.max_buffer_bytes
        is_write = request.repeat is not FREELY
        deadline = self.pipeline.deadline(is_write=is_write)
        if request.records is not None:
            deadline = earliest(deadline, self.pipeline.take_deadline(request.commands[0]))
        call = LinkCall(link, request, deadline)
        if (pin := links.pin) is not None:
            call.may_reroute = link is pin and not is_write
            if not (call.may_reroute or pin.is_tracking or request.is_private):
                self.output.hold_pushes()  # a message must not overtake the reply to its `PUBLISH`
        return call

    def note_unanswered(self, call: LinkCall) -> None:
        link, request = call.link, call.request
        if isinstance(link, Pin) or request.repeat is not IN_SESSION:
            return
        if request.is_put_back:
            self.shared.returns.follow(request)
        note = partial(self.shared.late_messages.note_unanswered, self._own_backlog(), request)
        if self.phase is _ENDED:
            link.post(lambda _core, _now: note())  # the link has yet to abandon the request
        else:
            note()

    def defer_message(self, message: Words) -> bool:
        """Returns whether a message that fails with its pipeline is published after the outage."""
        if not self.pipeline.defers_messages:
            self.count_dropped([message])
            return False
        is_taken = self.shared.late_messages.add(self._own_backlog(), message, self.profile)
        if is_taken:
            self.pipeline.note_write()
        return is_taken

    def count_dropped(self, commands: list[Words]) -> None:
        """Counts the messages among commands that are not executed, if an outage is to blame.

        They cannot be deferred, because the client may resend them.
        """
        if self.has_met_outage and (count := sum(map(is_message, commands))):
            self.shared.late_messages.note_loss("the publisher was disconnected", count)

    def _own_backlog(self) -> Backlog:
        self.backlog = self.backlog or Backlog()
        return self.backlog

    # ------------------------------------------------------------------ pinned link events

    def may_miss(self, channel: bytes) -> bool:
        return self.shared.jobs.may_miss(channel)

    def take_push(self, data: bytes) -> None:
        self.output.add_push(data)

    def take_invalidation(self, invalidation: PushedInvalidation) -> None:
        self.invalidations.receive(invalidation)

    def send_pushes(self) -> None:
        if self.output.has_unflushed and self.output.unsent_bytes > MAX_UNREAD_BYTES:
            self.close_for_memory("it is not reading its messages")
        else:
            self.output.flush()
            self._limit_buffers()

    def note_lost_pin(self, denial: ClerkError | None) -> None:
        """Closes the client: no other signal for missed messages works with all libraries."""
        pin = self.links.pin
        assert pin is not None
        self.shared.note_tracking(self)
        if isinstance(denial, AuthenticationError):
            self.note_closing("login", REJECTED_LOGIN)
        else:
            cause = "its node has failed or is slow" if denial is None else describe_refusal(denial)
            self.note_closing("node", f"{cause}, so it may have missed messages")
        self.invalidations.note_lost_pin()
        self.output.flush()
        self.close_when_answered()
        if pin.redirect is not None and (target := self.shared.by_id.get(pin.redirect.client_id)):
            target.close_when_answered()

    def unpin(self) -> None:
        if self._invalidations is not None:
            self._invalidations.redirect_to(None)
        self.links.unpin()
        self.shared.note_tracking(self)

    # ------------------------------------------------------------------ buffers

    def _limit_buffers(self) -> None:
        self.buffers.update()
        if self.phase is _ENDED and not self.output.is_connected:
            self.shared.remove(self)
        elif self.phase is not _LEFT:
            self.output.set_reading(reads=self.buffers.wants_input)

    # ------------------------------------------------------------------ closing

    def note_closing(self, reason: str, text: str) -> None:
        self.shared.counters.count_closed(reason)
        self.shared.host.warn(f"closing the client {self.addresses[0]}: {text}")

    def close_when_answered(self) -> None:
        """Closes the connection as soon as a resend would do no harm."""
        if self.phase is not _OPEN:
            return
        self._enter(_CLOSING)
        host = self.shared.host
        check = partial(self._close_if_answered, host.now() + MAX_CLOSING_US)
        self.unblock(None)
        if self.execution.is_idle:
            check()
        else:
            host.call_later(QUIET_US, check)

    def _close_if_answered(self, latest: int) -> None:
        if self.phase is not _CLOSING:
            return
        now, source = self.now(), self.input
        quiet_us = now - source.received_at
        is_complete = source.is_empty and (quiet_us >= QUIET_US or now >= latest)
        if not self.execution.is_idle or source.owes_replies:
            if now >= latest and quiet_us < QUIET_US and self._may_be_cut_off:
                self._enter(_LAST_COMMANDS)
            if now >= latest + BACKLOG_CLOSING_US and not self._may_be_cut_off:
                self.pipeline.reject()
            if self._is_stuck_in_handshake(quiet_us):
                self.give_up()
            self.output.flush()
            self.advance()
        elif is_complete or quiet_us >= MAX_CLOSING_US or not self.pipeline.has_written:
            self.end()
        self.shared.host.call_later(QUIET_US, partial(self._close_if_answered, latest))

    def _is_stuck_in_handshake(self, quiet_us: int) -> bool:
        """Whether the client waits for the end of an outage, and could just as well reconnect."""
        request = self.execution.request
        is_harmless = request is None or not request.is_write
        return is_harmless and self.is_in_handshake and quiet_us >= HANDSHAKE_WAIT_US

    @property
    def _may_be_cut_off(self) -> bool:
        """Whether the input is a stream of single commands, not a long pipeline with a backlog."""
        return self.input.unparsed_bytes < CHUNK_BYTES or not self.habits.library.may_resend

    def reject_and_close(self) -> None:
        """Fails the rest of the pipeline, which would run with a wrong login or database."""
        self.pipeline.reject_even_jobs()
        self.close_when_answered()

    def give_up(self) -> None:
        """Lets the current command and the rest of the pipeline fail now, and then closes."""
        self.reject_and_close()
        wait = self.execution.waits_for
        if isinstance(wait, LinkCall):
            self._fail(wait)
        elif wait is not None:
            self.execution.interrupt(None)

    def close_after_reply(self) -> None:
        """Closes the connection after the executing commands, and drops all later commands."""
        if self.is_open:
            self._enter(_LAST_COMMANDS)
        self.input.clear()

    def kill(self, killer: ProxyClient) -> None:
        """Kills the client, and drops its waiting commands.

        A write in flight is answered first, or the client would resend it.
        """
        request = self.execution.request
        if killer is self or (request is not None and request.is_write and not request.records):
            self.close_after_reply()
        else:
            self.abort()

    def close_for_memory(self, why: str) -> None:
        self.note_closing("memory", why)
        self.abort()

    def end(self) -> None:
        """Abandons the current execution, and closes the connection after the replies so far."""
        if self.phase is _ENDED:
            return
        self._enter(_ENDED)
        request = self.execution.request
        unsent = [] if request is None or request.stage >= LinkStage.SENT else request.commands
        self.count_dropped(unsent + self.input.peek(self.input.waiting))
        self.input.clear()
        self.execution.cancel()
        self.transaction.end()
        self.deliveries.abandon()
        self.unpin()
        self.links.close()
        self.output.finish()
        self._limit_buffers()

    def abort(self) -> None:
        """Closes the connection at once."""
        self.output.abort()
        self.deliveries.note_disconnect(was_waiting=True)
        self.end()
        self._limit_buffers()
