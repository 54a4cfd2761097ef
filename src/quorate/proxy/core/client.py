"""One client of the proxy: its life cycle, and the loop that executes its commands in order.

**Memory.** The proxy stops reading from a client while enough of its commands are waiting, and
stops executing them while enough replies are waiting. But many clients send a whole pipeline before
they read. To avoid a deadlock, the proxy keeps reading from a client that has unread replies. It
buffers the commands or their replies, whichever are smaller. When all buffers together reach their
limit, it closes the client with the largest buffers.

**Closing without a duplicate.** A client that is disconnected in the middle of a pipeline may
resend all of it. So the proxy first executes the rest, and holds the last replies back until the
input pauses. A client that still awaits replies starts no new pipeline, so whatever arrives
meanwhile belongs to the old one. Only a multiplexing client never pauses. The proxy closes such a
client between two commands, because it does not resend commands that were answered.

**A client that has disconnected** may have closed without reading, so its commands are still
executed. They are dropped in an outage, or if the client seems to have timed out, because it may
then resend them. End of input counts as a disconnect, since TCP does not distinguish the two.
"""

import enum
import random
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.client.core.engine.route import Route
from quorate.client.core.pipelines.requests import FREELY, LinkRequest, Words
from quorate.client.core.pipelines.subscriber import MAX_UNREAD_BYTES
from quorate.node.connections.state import ConnectionState
from quorate.node.limits import NodeLimits
from quorate.node.logins.failures import FailedLogins
from quorate.node.parts import COMMAND_TABLE
from quorate.node.requests.node_command import Credentials
from quorate.node.requests.parser import Parser
from quorate.proxy.core.checks import Checks
from quorate.proxy.core.client_links import ClientLinks
from quorate.proxy.core.execution import ClientExecution, DisconnectError, Exchange, LinkCall, Pause
from quorate.proxy.core.habits import ClientHabits
from quorate.proxy.core.input import CHUNK_BYTES, ClientInput
from quorate.proxy.core.jobs.libraries import JobLibraries
from quorate.proxy.core.links import LARGE_BYTES, ProxyHost, ProxyLinks, ReplyMeter
from quorate.proxy.core.output import ClientOutput, ClientSocket
from quorate.proxy.core.pinned import EMPTY_THE_CACHE, Pin, PinState
from quorate.proxy.core.pipeline import Pipeline
from quorate.proxy.core.resends import ExpectedResends
from quorate.proxy.core.settings import ProxySettings
from quorate.proxy.core.undelivered import Undelivered
from quorate.proxy.core.waiters import Waiters
from quorate.wire.resp_limits import MIB
from quorate.wire.resp_reply import encode_error

BUFFER_BYTES: Final = MIB
"""The size of a client's buffered input or output at which backpressure starts."""
UNCOUNTED_BYTES: Final = 1024
"""A client with empty buffers may send and receive this much before they are counted again."""
TIMED_OUT_AFTER_US = 900_000
"""A disconnect after this long a wait counts as a timeout. Few libraries wait less than 1 s."""
LEFT_OUTAGE_US = 2_000_000
"""How long an outage may last before a disconnected client's commands are dropped."""
QUIET_US = 50_000
"""After this long without input, a closing client has sent its whole pipeline."""
MAX_CLOSING_US = 2_000_000
"""After this long, a closing client whose input never pauses is closed between two commands."""
KEEPALIVE_US = 1_000_000


class ProxyCounters:
    """The totals that `/metrics` reports."""

    def __init__(self) -> None:
        self.commands = 0
        self.errors = dict.fromkeys(("UNKNOWN", "NOTEXECUTED", "UNAVAILABLE", "WRONGPASS"), 0)
        self.closed = dict.fromkeys(("connections", "memory", "login", "node"), 0)
        self.abandoned_writes = 0

    def count_error(self, reply: bytes) -> None:
        if (code := reply[1:].partition(b" ")[0].decode()) in self.errors:
            self.errors[code] += 1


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
        execute_next: Callable[["ProxyClient"], Exchange[list[bytes]]],
    ) -> None:
        self.host = host
        self.settings = settings
        self.execute_next = execute_next
        self.counters = ProxyCounters()
        meter = ReplyMeter(self.free_memory, settings.max_buffer_bytes // 8)
        self.links = ProxyLinks(host, route, rng, meter)
        self.checks = Checks(host, self.links)
        self.waiters = Waiters(host, self.links)
        self.jobs = JobLibraries()
        self.undelivered = Undelivered(host, self.links, self.jobs)
        self.parser = Parser(COMMAND_TABLE, NodeLimits())
        self.parser.set_level(max(each.level for each in COMMAND_TABLE.commands.values()))
        self.resends = ExpectedResends(host, self.links, self.jobs)
        self.failed_logins = FailedLogins()
        self.guesses: dict[str, list[Credentials]] = {}
        """The logins that are currently being checked, by client origin."""
        self.by_id: dict[int, ProxyClient] = {}
        """A client stays here until its connection is closed and its commands have ended."""
        self.subscribing: set[ProxyClient] = set()
        """The clients whose current command changes their subscriptions."""
        self.caches: dict[ProxyClient, Pin] = {}
        """The clients whose reads are tracked."""
        self.node_service_names: list[bytes] = []
        """The Sentinel service names that a node last listed."""
        self.buffered_bytes = 0
        self.is_draining = False
        """Whether the proxy is about to stop, and so hands out no more jobs."""
        self._kept_alive: dict[ProxyClient, None] = {}
        self._logged: set[str] = set()

    def count_buffers(self) -> None:
        for client in self.by_id.values():
            client.count_buffers()

    def free_memory(self) -> None:
        self.count_buffers()
        while self.buffered_bytes > self.settings.max_buffer_bytes:
            largest = max(self.by_id.values(), key=lambda client: client.buffered_bytes)
            largest.close_for_memory(
                "--max-buffer-bytes was exceeded, and its buffers are the largest"
            )

    def warn_once(self, text: str) -> None:
        """Logs a warning only once. Texts are remembered, so they must come from a fixed set."""
        if text not in self._logged:
            self._logged.add(text)
            self.host.warn(text)

    def keep_alive(self, client: "ProxyClient") -> bool:
        """Keeps a client from timing out during its current command. Returns whether it can."""
        can_get_push = client.state.protocol == 3 and client.links.pin is None
        if not (can_get_push and client.habits.library.ignores_pushes):
            return False
        if not self._kept_alive:
            self.host.call_later(KEEPALIVE_US, self._send_keepalives)
        self._kept_alive[client] = None
        return True

    def _send_keepalives(self) -> None:
        clients, self._kept_alive = self._kept_alive, {}
        for client in clients:
            if client.needs_keepalive:
                if self.host.now() - client.pipeline.waiting_since >= KEEPALIVE_US:
                    client.output.keep_alive()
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


class QueuedCommands:
    """The state that the proxy needs for `EXEC`, in addition to a node's `TransactionState`."""

    def __init__(self) -> None:
        self.commands: list[Words] = []
        self.watched_in: int | None = None
        """The cluster's generation when the first key was watched."""


class ProxyClient:
    """One connection to the proxy.

    Commands move from `input` through `execution` to `output`. `pipeline` gives them their
    deadlines, and `links` takes their requests to the cluster.

    Invariants:

    * One execution runs at a time, so replies have the order of their commands.
    * A popped element is passed to the socket or to `ProxyClients.undelivered`, never to both.
    * Once a pipeline has written, the proxy closes the connection only after answering it. The
      exceptions are a lack of memory, a protocol error and `CLIENT KILL`.
    * `buffered_bytes` is this client's part of `ProxyClients.buffered_bytes`.
    """

    def __init__(
        self,
        clients: ProxyClients,
        client_id: int,
        socket: ClientSocket,
        addresses: tuple[str, str],
    ) -> None:
        host = clients.host
        self.clients = clients
        self.id = client_id
        self.addresses = addresses
        """The client's address, and the proxy's."""
        self.opened_at = host.now()
        self.phase: Phase = _OPEN
        self.state = ConnectionState()
        """The per-connection state that a node would normally keep."""
        self.queued = QueuedCommands()
        self.habits = ClientHabits(clients.jobs)
        self.input = ClientInput(clients.parser, self.opened_at)
        self.output = ClientOutput(socket)
        self.pipeline = Pipeline(clients.settings.timeout_us, self.habits, self.input)
        self.execution = ClientExecution(host, self)
        self.links = ClientLinks(host, clients.links, ReplyMeter(self._limit_buffers, LARGE_BYTES))
        self.buffered_bytes = 0
        self._uncounted_bytes = 0  # input and replies since `count_buffers`

    @property
    def is_open(self) -> bool:
        return self.phase in _TAKES_INPUT

    @property
    def is_subscribed(self) -> bool:
        return self.links.pin is not None and self.links.pin.core.is_subscribed

    @property
    def needs_keepalive(self) -> bool:
        """Whether the client is waiting without a deadline, and a client timeout would do harm."""
        if self.execution.is_idle or self.links.pin is not None:
            return False
        return self.pipeline.has_written if self.execution.is_blocked else self.habits.is_worker

    # ------------------------------------------------------------------ socket events

    def receive(self, data: bytes) -> None:
        if self.phase not in _TAKES_INPUT:
            return
        now, is_idle = self.clients.host.now(), self.execution.is_idle and self.input.is_empty
        if is_idle and self.phase is _OPEN and not self.output.unsent_bytes:
            self.pipeline.begin(now)
        self.pipeline.note_input(data)
        self.input.add(data, now)
        self._uncounted_bytes += len(data)
        if is_idle:
            self._execute()
        else:
            self.advance()

    def advance(self) -> None:
        """Executes waiting commands. Also call this when the socket has sent most of its buffer."""
        if self.execution.is_idle and self.input.commands:  # they waited for the client to read
            self.pipeline.restart_timeout(self.clients.host.now())
        self._execute()

    def input_ended(self) -> None:
        if self.phase in {_LEFT, _ENDED}:
            return
        self.phase, self.links.sender.timeout_us = _LEFT, LEFT_OUTAGE_US
        if (request := self.execution.request) is not None:
            request.timeout_us, request.is_put_back = LEFT_OUTAGE_US, False  # it may be resent
        if self.execution.is_blocked:
            self.end()
        elif not self.execution.is_idle and self._waited_us >= TIMED_OUT_AFTER_US:
            self._note_timeout(request)
            self.end()
        self._execute()
        self._limit_wait_after_leaving()

    def disconnected(self) -> None:
        self.output.note_disconnect()
        self.input_ended()
        self._execute()

    @property
    def _waited_us(self) -> int:
        return self.clients.host.now() - self.pipeline.waiting_since

    def _note_timeout(self, request: LinkRequest | None) -> None:
        is_write = request is not None and request.is_write
        is_put_back = request is not None and request.is_private and request.has_pops
        if self.pipeline.has_written or (is_write and not is_put_back):
            self.clients.counters.abandoned_writes += 1
            if self.habits.library.may_resend:
                self.clients.host.warn(
                    f"the client {self.addresses[0]} has disconnected after waiting "
                    f"{self._waited_us / 1e6:.1f} s for a write. If it resends the write, that may "
                    "be a duplicate: raise the client's timeout, or give a shorter --timeout"
                )

    def _limit_wait_after_leaving(self) -> None:
        """Limits the waits that `Sender.timeout_us` does not: pauses, and a pin's node search."""
        if self.phase is not _LEFT:
            return
        wait = self.execution.waits_for
        is_stuck = isinstance(wait, Pause) or (
            wait is not None and isinstance(wait.link, Pin) and not wait.link.core.current_server
        )
        if is_stuck and self._waited_us >= LEFT_OUTAGE_US:
            self.end()
        else:
            self.clients.host.call_later(LEFT_OUTAGE_US, self._limit_wait_after_leaving)

    # ------------------------------------------------------------------ executing commands

    def _execute(self) -> None:
        execution, source, has_parsed = self.execution, self.input, False
        while execution.is_idle and self.phase is not _ENDED:
            if not source.commands:
                if has_parsed and source.unparsed_bytes:
                    self._start(self._let_others_run())
                    break
                if not (has_parsed := self._parse()):
                    break
            unsent_bytes = self.output.unsent_bytes
            if unsent_bytes > BUFFER_BYTES and unsent_bytes > source.unparsed_bytes:
                break
            self._start(self.clients.execute_next(self))
        if execution.request is None or execution.is_blocked:  # else `QUEUED` joins the next reply
            self._flush()
        has_buffers = self.buffered_bytes > 0 or self._uncounted_bytes > UNCOUNTED_BYTES
        if has_buffers or self.phase is not _OPEN:
            self._limit_buffers()

    def _parse(self) -> bool:
        """Returns whether there are commands. Ends the client if there will be no more."""
        source = self.input
        has_commands = source.parse(self.pipeline.waiting_since)
        if source.error is not None and self.is_open:
            self.phase = _LAST_COMMANDS
        if has_commands:
            self.pipeline.restart_timeout(source.arrived_at)
        elif self.phase not in _TAKES_INPUT:
            if source.error is not None:
                self.output.add_replies([encode_error("ERR", str(source.error))], [])
            self.end()
        return has_commands

    def note_command(self, words: Words, *, follows_write: bool = False) -> bytes:
        """Notes what a command that starts now reveals about the client. Returns its name."""
        name = self.input.last_command = words[0][:32].upper()
        self.habits.observe(name, words, follows_write=follows_write)
        if self.habits.is_worker:
            self.habits.wait_if_safe(is_kept_alive=self.clients.keep_alive(self))
        return name

    def _let_others_run(self) -> Exchange[list[bytes]]:
        """Yields to the event loop, which commands that need no node would otherwise block."""
        yield Pause(self.clients.host.now())
        return []

    def _start(self, exchange: Exchange[list[bytes]]) -> None:
        self.links.sender.begin(self.clients.host.now())
        self.execution.start(exchange)
        self._continue(None)

    def resume(self, result: object) -> None:
        if self._continue(result):
            self.pipeline.restart_timeout(self.clients.host.now())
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
        state, sender, output = self.state, self.links.sender, self.output
        self.clients.counters.commands += len(replies)
        self.pipeline.has_written |= sender.has_written
        self.pipeline.note_replies(len(replies))
        if state.muted_requests:
            state.muted_requests -= state.muted_requests > 0
            output.add_replies([], [])
        elif self.phase is _LEFT and any(map(self.clients.undelivered.needs_reader, sender.pops)):
            output.discard_from_now_on()
            self._put_back(sender.pops)
        else:
            self._uncounted_bytes += output.add_replies(replies, sender.pops)
        sender.pops.clear()
        if self.phase is not _OPEN:
            self._empty_lost_cache()

    def _flush(self) -> None:
        if self.phase is not _CLOSING:  # while closing, `_close_if_answered` flushes
            self.output.flush()

    def route(self, request: LinkRequest) -> LinkCall:
        links = self.links
        link = links.link_for(request)
        request.reply_room = request.reply_room or self.clients.settings.max_buffer_bytes
        is_write = request.repeat is not FREELY
        call = LinkCall(link, request, self.pipeline.deadline(is_write=is_write))
        if (pin := links.pin) is not None:
            call.may_reroute = link is pin and not is_write
            if not (call.may_reroute or pin.is_tracking or request.is_private):
                self.output.hold_pushes()  # a message must not overtake the reply to its `PUBLISH`
        return call

    def note_unanswered(self, call: LinkCall) -> None:
        if (call.request.has_pops or call.request.is_put_back) and not isinstance(call.link, Pin):
            self.clients.undelivered.resolve(call.link, call.request)

    def _put_back(self, pops: list[LinkRequest]) -> None:
        for request in pops:
            self.clients.undelivered.put_back(request)

    # ------------------------------------------------------------------ pinned link events

    def may_miss(self, channel: bytes) -> bool:
        return self.clients.jobs.may_miss(channel)

    def take_push(self, data: bytes) -> None:
        self.output.add_push(data)

    def send_pushes(self) -> None:
        if self.output.has_unflushed and self.output.unsent_bytes > MAX_UNREAD_BYTES:
            self.close_for_memory("it is not reading its messages")
        else:
            self.output.flush()
            self._limit_buffers()

    def note_lost_pin(self) -> None:
        """Closes the client: no other signal for missed messages works with all libraries."""
        pin = self.links.pin
        assert pin is not None
        self.clients.caches.pop(self, None)
        self.note_closing("node", "its node has failed, so it may have missed messages")
        self._empty_lost_cache()
        self.output.flush()
        self.close_when_answered()
        if pin.redirect is not None and (target := self.clients.by_id.get(pin.redirect.client_id)):
            target.close_when_answered()

    def _empty_lost_cache(self) -> None:
        """Invalidates the client's cache if no node is tracking its reads any more.

        Until the connection closes, the client must not cache these untracked reads.
        """
        pin = self.links.pin
        is_lost = pin is not None and pin.state is PinState.LOST and pin.core.is_tracking
        if is_lost and self.state.protocol == 3:
            self.output.add_push(EMPTY_THE_CACHE)

    def unpin(self) -> None:
        self.clients.caches.pop(self, None)
        self.links.unpin()

    # ------------------------------------------------------------------ buffers

    def count_buffers(self) -> None:
        size = self.output.count_buffers()
        if self.phase is not _ENDED:
            size += self.input.buffered_bytes + self.state.transactions.size
            size += self.links.count_replies(self.execution.request)
        self.clients.buffered_bytes += size - self.buffered_bytes
        self.buffered_bytes, self._uncounted_bytes = size, 0

    def _limit_buffers(self) -> None:
        clients = self.clients
        self.count_buffers()
        reads = self.input.unparsed_bytes < BUFFER_BYTES or self._needs_more_input()
        if reads != self.input.is_read and self.output.is_connected and self.phase is not _LEFT:
            self.input.is_read = reads
            self.output.socket.set_reading(reads=reads)
        if self.phase is _ENDED and not self.output.is_connected:
            clients.by_id.pop(self.id, None)
        elif clients.buffered_bytes > clients.settings.max_buffer_bytes:
            clients.free_memory()

    def _needs_more_input(self) -> bool:
        """Whether to keep reading from a client whose input buffer is full.

        If nothing is executing, the client has unread replies, and may read them only after it has
        finished sending. If the client is blocked, the proxy must read to notice a disconnect. If
        the client has one timeout for its whole pipeline, sending counts towards that timeout.
        """
        clients, execution = self.clients, self.execution
        if execution.is_idle or execution.is_blocked:
            return True
        has_room = clients.buffered_bytes < clients.settings.max_buffer_bytes // 2
        return has_room and self.pipeline.is_timed_as_whole

    # ------------------------------------------------------------------ closing

    def note_closing(self, reason: str, text: str) -> None:
        self.clients.counters.closed[reason] += 1
        self.clients.host.warn(f"closing the client {self.addresses[0]}: {text}")

    def close_when_answered(self) -> None:
        """Closes the connection as soon as a resend would do no harm."""
        if self.phase is not _OPEN:
            return
        host, self.phase = self.clients.host, _CLOSING
        check = partial(self._close_if_answered, host.now() + MAX_CLOSING_US)
        if self.execution.is_blocked:
            self.execution.interrupt(None)
        if self.execution.is_idle:
            check()
        else:
            host.call_later(QUIET_US, check)

    def _close_if_answered(self, latest: int) -> None:
        if self.phase is not _CLOSING:
            return
        now, source = self.clients.host.now(), self.input
        quiet_us = now - source.received_at
        is_complete = source.is_empty and (quiet_us >= QUIET_US or now >= latest)
        if not self.execution.is_idle or source.commands:
            if now >= latest and quiet_us < QUIET_US and self._may_be_cut_off:
                self.phase = _LAST_COMMANDS
            self.output.flush()
            self.advance()
        elif is_complete or quiet_us >= MAX_CLOSING_US or not self.pipeline.has_written:
            self.end()
        self.clients.host.call_later(QUIET_US, partial(self._close_if_answered, latest))

    @property
    def _may_be_cut_off(self) -> bool:
        """Whether the input is a stream of single commands, not a long pipeline with a backlog."""
        return self.input.unparsed_bytes < CHUNK_BYTES or not self.habits.library.may_resend

    def reject_and_close(self) -> None:
        """Fails the rest of the pipeline, which would run with a wrong login or database."""
        self.pipeline.is_rejected = True
        self.close_when_answered()

    def give_up(self) -> None:
        """Lets the current command and the rest of the pipeline fail now, and then closes."""
        self.reject_and_close()
        wait = self.execution.waits_for
        if isinstance(wait, LinkCall):
            link, request = wait.link, wait.request
            if isinstance(link, Pin):
                link.end()
            else:
                link.post(lambda core, now: core.time_out(request, now))
        elif wait is not None:
            self.execution.interrupt(None)

    def close_after_reply(self) -> None:
        """Closes the connection after the executing commands, and drops all later commands."""
        if self.is_open:
            self.phase = _LAST_COMMANDS
        self.input.clear()

    def kill(self, killer: "ProxyClient") -> None:
        """Kills the client, and drops its waiting commands.

        A write in flight is answered first, or the client would resend it.
        """
        request = self.execution.request
        if killer is self or (request is not None and request.is_write and not request.has_pops):
            self.close_after_reply()
        else:
            self.abort()

    def close_for_memory(self, why: str) -> None:
        self.note_closing("memory", why)
        if self.output.would_lose_elements:
            outages = self.clients.links.route.cluster.outages
            outages.note_lost_element(f"the client {self.addresses[0]} was closed for memory")
        self.abort()

    def end(self) -> None:
        """Abandons the current execution, and closes the connection after the replies so far."""
        if self.phase is _ENDED:
            return
        self.phase, self.queued = _ENDED, QueuedCommands()
        self.input.clear()
        self.execution.cancel()
        self._put_back(self.links.sender.pops)
        self.unpin()
        self.links.close()
        self.output.finish()
        self._limit_buffers()

    def abort(self) -> None:
        """Closes the connection at once."""
        self._put_back(self.output.abort())
        self.end()
        self._limit_buffers()
