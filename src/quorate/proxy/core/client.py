"""One client of the proxy: its buffers, its one request in progress, and its end.

A *step* executes the client's next command, or a run of them. It is a generator that yields
requests, and returns the encoded replies.

**Memory.** A client is not read while enough of its commands wait, and they are not executed while
enough replies wait. But many clients send a whole pipeline before they read. So a client with
waiting replies is read on, and the smaller of its two buffers grows. When all buffers together
reach their limit, the client with the largest is closed. Replies count while they arrive, except
for the one incomplete reply of a shared link.

**Order.** Programs subscribe on one connection and publish on another, without awaiting the
confirmation. A subscription is slower here, as it may need a new link, so a message waits for it.

**The timeout** counts from a command's arrival, or from the last reply of the cluster if that is
later. So the rest of a pipeline fails together with its first command.

**A client that has left** may have closed without reading, so its commands are still executed. They
are dropped in an outage, or if it seems to have timed out, since it may then send them again. Its
pops are put back. The end of its input counts as leaving, because TCP does not tell the two apart.
"""

import random
from collections import Counter, deque
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, Protocol, TypeVar

from quorate.client.core.engine.interface import CoreDriver, DriverCall
from quorate.client.core.engine.route import Profile, Route
from quorate.client.core.errors import AuthenticationError, NoPermissionError, OutcomeUnknownError
from quorate.client.core.pipelines.link import CommandLink, put_back_on
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import LinkRequest, NoRouteError, Repeat, Words
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.pipelines.subscriber import MAX_UNREAD_BYTES
from quorate.client.core.pipelines.waiting import BlockingCalls
from quorate.kv.errors import RefusedError
from quorate.node.calls.replies import NOT_EXECUTED, READ_UNAVAILABLE, UNKNOWN
from quorate.node.connections.state import ConnectionState
from quorate.node.limits import NodeLimits
from quorate.node.logins.failures import FailedLogins
from quorate.node.parts import COMMAND_TABLE
from quorate.node.requests.node_command import Credentials
from quorate.node.requests.parser import Parser
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.links import (
    LARGE_BYTES,
    SHORT_SLICE_US,
    DrivenLink,
    ProxyHost,
    ProxyLinks,
    ProxyWaits,
    ReplyMeter,
    reply_bytes,
)
from quorate.proxy.core.pinned import PinnedLink, TrackingLinks
from quorate.proxy.core.settings import ProxySettings
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_limits import MIB
from quorate.wire.resp_parser import RequestParser
from quorate.wire.resp_reply import encode_error

BUFFER_BYTES = MIB
"""With this much input or output, a client has enough waiting."""
FIRST_RUN_COMMANDS = 16
TIMED_OUT_AFTER_US = 900_000
"""A client that leaves after waiting this long has timed out; the shortest default is 1 s."""
LEFT_OUTAGE_US = 2_000_000
"""How long nodes may keep failing before the commands of a client that has left are dropped."""
SUBSCRIPTION_WAIT_US = 500_000
"""How long a subscription may hold up later messages."""
_SUBSCRIPTION_CHECK_US = 1_000
_PUBLISHING = frozenset({b"PUBLISH", b"SPUBLISH"})
_PARSED_BYTES = 64 * 1024  # parsed commands take several times the memory of their bytes

ResultT = TypeVar("ResultT")
Step = Generator["LinkRequest | tuple[DrivenLink | NodePin, LinkRequest] | int", Any, ResultT]
"""Yields a request, a request with the link for it, or a pause in microseconds."""


class ClientSocket(Protocol):
    """No method calls back before it returns."""

    def send(self, data: bytes) -> None: ...

    def unsent_bytes(self) -> int: ...

    def set_reading(self, *, reads: bool) -> None: ...

    def finish(self) -> None:
        """Closes the connection once everything is sent."""

    def abort(self) -> None: ...


class UnblockedError(Exception):
    """Ends the wait of a blocking command with this reply."""

    def __init__(self, reply: bytes) -> None:
        self.reply = reply


class ProxyClients:
    """All clients, and what they share."""

    def __init__(
        self, host: ProxyHost, route: Route, rng: random.Random, settings: ProxySettings
    ) -> None:
        self.host = host
        meter = ReplyMeter(self.free_memory, settings.max_buffer_bytes // 8)
        self.links = ProxyLinks(host, route, rng, meter)
        self.waits = ProxyWaits(host, route.cluster)
        self.tracking = TrackingLinks(host)
        self.settings = settings
        self.by_id: dict[int, ProxyClient] = {}
        self.parser = Parser(COMMAND_TABLE, NodeLimits())
        self.parser.set_level(max(each.level for each in COMMAND_TABLE.commands.values()))
        self.failed_logins = FailedLogins()
        self.guesses: dict[str, Counter[Credentials]] = {}
        """The logins that a node is checking, by their origin."""
        self.subscribing: set[ProxyClient] = set()
        """The clients whose present step changes their subscriptions."""
        self.buffered_bytes = 0
        self.commands = 0
        self.errors = dict.fromkeys(("UNKNOWN", "NOTEXECUTED", "UNAVAILABLE", "WRONGPASS"), 0)
        self.closed = dict.fromkeys(("connections", "memory", "login", "node"), 0)
        self.abandoned_writes = 0

    def free_memory(self) -> None:
        for client in self.by_id.values():
            client.count_buffers()
        while self.buffered_bytes > self.settings.max_buffer_bytes:
            largest = max(self.by_id.values(), key=lambda client: client.buffered_bytes)
            largest.close_for_memory("it has the largest part of --max-buffer-bytes")


class NodePin:
    """A client's `PinnedLink`."""

    def __init__(self, core: PinnedLink, driver: CoreDriver[PinnedLink], meter: ReplyMeter) -> None:
        self.core = core
        self.driver = driver
        self.meter = meter
        self.is_target = False
        """Whether another client has redirected its invalidations here."""
        self.redirect: tuple[ProxyClient, int] | None = None
        """The client that gets its invalidations, and the node's id for that one."""

    def with_own_ids(self, data: bytes) -> bytes:
        """Replaces the node's id of the target in a reply about tracking."""
        if self.redirect is None:
            return data
        return data.replace(b":%d\r\n" % self.redirect[1], b":%d\r\n" % self.redirect[0].id)


class ProxyClient:
    def __init__(
        self,
        clients: ProxyClients,
        client_id: int,
        socket: ClientSocket,
        addresses: tuple[str, str],
        next_step: Callable[["ProxyClient"], Step[list[bytes]]],
    ) -> None:
        self.clients = clients
        self.id = client_id
        self.addresses = addresses
        self.state = ConnectionState()
        self.sender = Sender(Profile(), None)
        self.blocking = BlockingCalls(self.sender, SHORT_SLICE_US)
        self.commands: deque[Words] = deque()
        self.arrived_at = 0
        """When the first of the commands that were parsed together arrived."""
        self.queued: list[Words] = []
        """The commands since `MULTI`."""
        self.watched_in: int | None = None
        """The cluster's generation at the first watched key."""
        self.pin: NodePin | None = None
        self.is_admitted = False
        """Whether a node has shown that the client needs no further login."""
        self.timeout_us = clients.settings.timeout_for()
        self.deadline: int | None = None
        """For the requests of the present step."""
        self.run_commands = FIRST_RUN_COMMANDS
        self.command_name = b""
        self.opened_at = self.active_at = clients.host.now()
        self.buffered_bytes = 0
        self._host = clients.host
        self._socket = socket
        self._next_step = next_step
        self._parser = RequestParser(clients.parser.limits.request)
        self._parser.large_limits = clients.parser.large_limits
        self._input: deque[tuple[int, bytes]] = deque()  # with the time of its arrival
        self._input_bytes = 0
        self._parsed_bytes = 0
        self._output: list[bytes] = []
        self._held_pushes = bytearray()  # they follow the replies of the present step
        self._unsent_pop: LinkRequest | None = None  # its reply is the end of the output
        self._flushed_bytes = 0
        self._pop_ends = (0, 0)  # where in all output the last two steps with pops end
        self._held_replies: list[bytes] | None = None  # they wait for their invalidations
        self._written_on: DrivenLink | NodePin | None = None  # by the present step
        self._final_reply = b""
        self._step: Step[list[bytes]] | None = None
        self._pending: tuple[DrivenLink, DriverCall] | None = None
        self._own: tuple[Profile, DrivenLink, ReplyMeter] | None = None
        self._since = 0  # when its timeout began
        self._reads = True
        self._awaits_reader = False
        self._takes_input = True
        self._takes_output = True
        self._has_left = False
        self._is_connected = True
        self._has_ended = False

    @property
    def is_blocked(self) -> bool:
        return self._pending is not None and self._pending[1].request.slice_at is not None

    @property
    def is_subscribed(self) -> bool:
        return self.pin is not None and self.pin.core.is_subscribed

    @property
    def user(self) -> bytes:
        login = self.sender.profile.login
        return login[1] if len(login) == 3 else b"default"

    # ------------------------------------------------------------------ events of the socket

    def receive(self, data: bytes) -> None:
        if self._takes_input:
            now = self.active_at = self._host.now()
            for begin in range(0, len(data), _PARSED_BYTES):
                self._input.append((now, data[begin : begin + _PARSED_BYTES]))
            self._input_bytes += len(data)
            self.advance()

    def input_ended(self) -> None:
        if self._has_left:
            return
        self._has_left, self.sender.timeout_us = True, LEFT_OUTAGE_US
        if self._pending is not None:
            request = self._pending[1].request
            request.timeout_us = LEFT_OUTAGE_US
            if self._host.now() - self._since >= TIMED_OUT_AFTER_US:
                self.clients.abandoned_writes += request.is_write
                self.end()
        self._limit_pinned_wait()
        self.stop()

    def disconnected(self) -> None:
        self._is_connected = self._takes_output = False
        self.input_ended()
        self.advance()

    # ------------------------------------------------------------------ steps

    def advance(self) -> None:
        """Executes what it can. Call it also when the socket has sent most of its buffer."""
        while self._step is None and not self._has_ended:
            if not self.commands and not self._parse():
                if not self._takes_input:
                    self._output.append(self._final_reply)
                    self.end()
                break
            now = self._host.now()
            if self._awaits_reader:
                self._since = now
            self._awaits_reader = self._unsent_bytes() > max(BUFFER_BYTES, self._input_bytes)
            if self._awaits_reader:
                break
            self.sender.begin(now)
            self.deadline = self._since + self.timeout_us if self.timeout_us else None
            self._step = self._next_step(self)
            self._continue(None)
        if self._pending is None or self.is_blocked:  # else `QUEUED` leaves with the next reply
            self._flush()
        self._limit_buffers()

    def _parse(self) -> bool:
        self._parsed_bytes = 0
        while self._input and not self.commands:
            arrived_at, data = self._input.popleft()
            self.arrived_at = arrived_at
            while self._input and len(data) < _PARSED_BYTES and arrived_at <= self._since:
                arrived_at, more = self._input.popleft()
                data += more
            self._since = max(self._since, arrived_at)
            self._input_bytes -= len(data)
            size = self._parser.kept_bytes + len(data)
            try:
                self.commands += self._parser.receive(data)
            except ProtocolError as error:
                self.close_after_reply()
                self.commands += error.requests
                self._final_reply = encode_error("ERR", str(error))
            self._parsed_bytes = size if self.commands else 0
        return bool(self.commands)

    def _continue(self, result: object) -> None:
        assert self._step is not None
        try:
            wanted = self._step.send(result)
        except StopIteration as end:
            link = self._written_on if self.clients.tracking.drivers else None
            if link is not None and not isinstance(result, Exception):
                self._hold_replies(end.value, link)
            else:
                self._end_step(end.value)
            return
        except BaseException:  # a bug, after which the client would wait for ever
            self.abort()
            raise
        if self._has_ended:  # the step has made another client take the last memory
            return
        if isinstance(wanted, LinkRequest):
            if self.clients.subscribing and _publishes(self.queued or wanted.commands):
                self._submit_after_subscriptions(wanted, self.active_at)
            else:
                self._submit(self._link_for(wanted), wanted)
        elif isinstance(wanted, tuple):
            self._submit(*wanted)
        elif self._has_left:
            self.end()
        else:
            self._host.call_later(wanted, partial(self._resume, None))

    def _resume(self, result: object) -> None:
        if self._has_ended:
            return
        pending, self._pending = self._pending, None
        if not isinstance(result, Exception) or self.deadline is None:
            self._since = self._host.now()
        if isinstance(result, Exception) and pending is not None and pending[1].request.has_pops:
            self.clients.links.follow_put_back(pending[0])
        self._continue(result)
        self._flush()
        self.advance()

    def _hold_replies(self, replies: list[bytes], link: DrivenLink | NodePin) -> None:
        self._held_replies = replies
        wait = partial(self.clients.tracking.after_invalidations, self._release_replies)
        if isinstance(link, NodePin):
            link.driver.post(partial(wait, None))
        else:
            link.post(partial(wait, self.deadline))

    def _release_replies(self) -> None:
        if self._held_replies is not None:
            self._since = self._host.now()
            self._end_step(self._held_replies)
            self._flush()
            self.advance()

    def _end_step(self, replies: list[bytes]) -> None:
        self._step = self._held_replies = self._written_on = self._unsent_pop = None
        state = self.state
        self.clients.commands += len(replies)
        if state.muted_requests:
            state.muted_requests -= state.muted_requests > 0
        elif self.sender.pops and (self._has_left or not self._is_connected):
            self._flush()
            self._takes_output = False
            self._put_back(self.sender.pops)
        else:
            self._output += replies
            if self.sender.pops:
                end = self._flushed_bytes + sum(map(len, self._output))
                self._pop_ends = self._pop_ends[1], end
                if len(replies) == 1 and self.pin is None:
                    self._unsent_pop = self.sender.pops[0]
        if self._held_pushes:
            self._output.append(bytes(self._held_pushes))
            self._held_pushes.clear()
        self.sender.pops.clear()

    def _put_back(self, pops: list[LinkRequest]) -> None:
        for request in pops:
            link = self.clients.links.for_data.get(request.profile)
            link.post(partial(put_back_on, request))
            self.clients.links.follow_put_back(link)

    # ------------------------------------------------------------------ requests

    def ask(self, command: Words, link: DrivenLink | NodePin | None = None) -> Step[RawReply]:
        """Returns the reply to a command that may be repeated. Raises an error reply."""
        request = self.sender.request([command], Repeat.FREELY)
        return _only_reply((yield request if link is None else (link, request)))

    def check(self, command: Words, profile: Profile | None = None) -> Step[RawReply]:
        """Like `ask`, for a command on the connection: a node judges its syntax and permission.

        It has no timeout. After an error, a pipeline would go on with another user or database.
        """
        profile = (profile or self.sender.profile)._replace(database=0)
        request = LinkRequest([command], Repeat.FREELY, profile, self.sender.timeout_us)
        self.deadline, pool = None, self.clients.links.for_checks
        result = yield pool.get(profile), request
        if isinstance(result, Exception):
            pool.drop(profile)
        reply = _only_reply(result)
        self.is_admitted = True
        return reply

    def admit(self) -> Step[None]:
        """Fails if the client has to log in first."""
        if not self.is_admitted:
            yield from self.check([b"QUORATE.LEADER"])

    def error_for(self, failure: Exception, *, is_write: bool, count: int = 1) -> bytes:
        """Returns the reply for `count` commands whose request has failed."""
        refusal = failure.refusal if isinstance(failure, NoRouteError) else None
        reply = NOT_EXECUTED if is_write else READ_UNAVAILABLE
        if refusal is not None:  # a new link asks again without the pauses of this one
            self.clients.links.for_data.drop(self.sender.profile)
            if refusal.reply is None:
                self._host.warn(str(refusal))
            else:
                reply = encode_error(refusal.reply.code, refusal.reply.text)
        if isinstance(refusal, AuthenticationError):
            if self.sender.profile.login:
                self.note_closing("login", "the nodes no longer accept its login")
                self.close_after_reply()
        elif self._has_left or not isinstance(refusal, NoPermissionError | None):
            self.close_after_reply()  # this may have been its `SELECT` or `MULTI`
        if self.sender.has_written or isinstance(failure, OutcomeUnknownError):
            reply = UNKNOWN
        if (code := reply[1:].partition(b" ")[0].decode()) in self.clients.errors:
            self.clients.errors[code] += count
        return reply

    def unblock(self, reply: bytes) -> None:
        self._abandon()
        self.deadline = None
        self._resume(UnblockedError(reply))

    def _link_for(self, request: LinkRequest) -> DrivenLink | NodePin:
        if not request.is_private:
            if self.pin is not None and self.pin.core.is_tracking:
                return self.pin
            return self.clients.links.for_data.get(request.profile)
        if self._own is None or self._own[0] != request.profile:
            self._release_own()
            meter = ReplyMeter(self._limit_buffers, LARGE_BYTES)
            self._own = request.profile, self.clients.links.new_link(request.profile, meter), meter
        return self._own[1]

    def _submit_after_subscriptions(self, request: LinkRequest, arrived_by: int) -> None:
        if self._has_ended:
            return
        now = self._host.now()
        has_time = not self.timeout_us or now < self._since + self.timeout_us // 2
        if has_time and any(
            now - SUBSCRIPTION_WAIT_US < other.arrived_at <= arrived_by
            for other in self.clients.subscribing
        ):
            again = partial(self._submit_after_subscriptions, request, arrived_by)
            self._host.call_later(_SUBSCRIPTION_CHECK_US, again)
        else:
            request.timeout_us = self.sender.timeout_us  # the client may have left meanwhile
            self._submit(self._link_for(request), request)

    def _submit(self, link: DrivenLink | NodePin, request: LinkRequest) -> None:
        if request.is_write:
            self._written_on = link
        if isinstance(link, NodePin):
            link.driver.post(lambda core, now: core.submit(request, now))
            self._limit_pinned_wait()
        elif request.slice_at is not None and not self._takes_input:
            self.end()
        else:
            if request.slice_at is not None:
                self.clients.waits.prepare(link, request, self.blocking)
            request.reply_room = request.reply_room or self.clients.settings.max_buffer_bytes
            self._pending = link, DriverCall(request, self.deadline, self._resume)
            link.submit(self._pending[1])

    def _abandon(self) -> None:
        if self._pending is not None:
            (link, call), self._pending = self._pending, None
            link.abandon(call)
            if call.request.has_pops:
                self.clients.links.follow_put_back(link)

    def _release_own(self) -> None:
        if self._own is not None:
            self._own[1].post(CommandLink.release)
            self._own = None

    # ------------------------------------------------------------------ the pinned link

    def pinned(self, server: str | None = None) -> NodePin:
        """Returns its pinned link. A new one tries this node first, or else the one in use."""
        if self.pin is None:
            links = self.clients.links
            first = server or links.route.cluster.leader
            route = links.route._replace(profile=self.sender.profile, first=first)
            core, meter = PinnedLink(route, links.rng), ReplyMeter(self._read_pinned, 0)
            self._unsent_pop = None
            self.pin = NodePin(core, self._host.drive(lambda: core, meter), meter)
            self.pin.driver.post(PinnedLink.wake)
        return self.pin

    def tell_pinned(self, command: Words) -> Step[None]:
        """Repeats a change of the profile on the pinned link, if there is one."""
        if self.pin is not None:
            try:
                yield from self.ask(command, self.pin)
            except RefusedError:
                self.close_after_reply()
                raise

    def unpin(self) -> None:
        if self.pin is not None:
            self.clients.tracking.drivers.pop(self.pin.core, None)
            self.pin.driver.post(PinnedLink.close)
            self.pin = None

    def _limit_pinned_wait(self) -> None:
        """A pinned link has no timeout, and would search for a node after its client has left."""
        if self._has_left and self.pin is not None and self.pin.core.current_server is None:
            self._host.call_later(LEFT_OUTAGE_US, self.end)

    def _read_pinned(self) -> None:
        while (pin := self.pin) is not None and pin.core.unread:
            item = pin.core.unread.popleft()
            if isinstance(item, LinkRequest):
                if pin.core.is_tracking:
                    self.clients.tracking.drivers[pin.core] = pin.driver
                else:
                    self.clients.tracking.drivers.pop(pin.core, None)
                self._resume(item.replies)
            elif (
                self._held_pushes
                or self._held_replies
                or (self._pending and not self._pending[1].request.is_private)
            ):
                self._held_pushes += item
            else:
                self._output.append(item)
        if pin is None:
            return
        if pin.core.has_ended:
            self.note_closing("node", "its node has failed, so it may have missed messages")
            self.end()
            if pin.redirect is not None:
                pin.redirect[0].stop()
        elif self._output and self._unsent_bytes() > MAX_UNREAD_BYTES:
            self.close_for_memory("it does not read its messages")
        else:
            self._flush()
            self._limit_buffers()

    # ------------------------------------------------------------------ buffers

    def _flush(self) -> None:
        if self._output:
            data, self._output = b"".join(self._output), []
            self._flushed_bytes += len(data)
            if data and self._takes_output:
                self._socket.send(data)

    def _unsent_bytes(self) -> int:
        return self._socket.unsent_bytes() if self._is_connected else 0

    def count_buffers(self) -> None:
        size = self._unsent_bytes()
        if size <= LARGE_BYTES:  # the socket may send the rest without a report
            self._unsent_pop = None
        if not self._has_ended:
            size += self._input_bytes + self._parsed_bytes + self._parser.kept_bytes
            size += self.state.transactions.size + len(self._held_pushes)
            if self._held_replies is not None:
                size += sum(map(len, self._held_replies))
            if self._pending is not None:
                request = self._pending[1].request
                size += reply_bytes(request)
                if request.is_private and self._own is not None:
                    size += self._own[2].partial_bytes
            if self.pin is not None:
                size += self.pin.core.reply_bytes + self.pin.meter.partial_bytes
        self.clients.buffered_bytes += size - self.buffered_bytes
        self.buffered_bytes = size

    def _limit_buffers(self) -> None:
        clients = self.clients
        self.count_buffers()
        # A blocked client is read on, or its end would not be noticed.
        reads = self._input_bytes < BUFFER_BYTES or self._awaits_reader or self.is_blocked
        if self._is_connected and reads != self._reads and not self._has_left:
            self._reads = reads
            self._socket.set_reading(reads=reads)
        if self._has_ended and not self._is_connected:
            clients.by_id.pop(self.id, None)
        elif clients.buffered_bytes > clients.settings.max_buffer_bytes:
            clients.free_memory()

    # ------------------------------------------------------------------ the end

    @property
    def is_open(self) -> bool:
        return self._takes_input

    def note_closing(self, reason: str, text: str) -> None:
        self.clients.closed[reason] += 1
        self._host.warn(f"closing the client {self.addresses[0]}: {text}")

    def close_for_memory(self, why: str) -> None:
        """Only a last single pop is put back: keeping all for that would double the buffer."""
        self.note_closing("memory", why)
        sent_bytes = self._flushed_bytes - self._unsent_bytes()
        if sent_bytes < self._pop_ends[0 if self._pops_to_put_back() else 1]:
            outages = self.clients.links.route.cluster.outages
            outages.note_lost_element(f"the client {self.addresses[0]} was closed for memory")
        self.abort()

    def close_after_reply(self) -> None:
        """Drops the commands that follow those of the present step."""
        self._takes_input, self._input_bytes, self._final_reply = False, 0, b""
        self._input.clear()
        self.commands.clear()

    def kill(self, others: list["ProxyClient"]) -> None:
        for other in others:
            if other is self:
                self.close_after_reply()
            else:
                other.abort()

    def stop(self) -> None:
        """Ends after the commands that have arrived, or at the first that would block."""
        self._takes_input = False
        if self.is_blocked:
            self.end()
        self.advance()

    def end(self) -> None:
        """Abandons the present step, and closes the connection after the replies so far."""
        if self._has_ended:
            return
        if self._held_replies is not None:
            self._end_step(self._held_replies)
        self._has_ended, self._step, self.queued = True, None, []
        self.close_after_reply()
        self.sender = Sender(self.sender.profile, None)  # the old one keeps its request's replies
        self.blocking = BlockingCalls(self.sender, SHORT_SLICE_US)
        self._unsent_pop = None
        self._held_pushes.clear()
        self._parser.stop_keeping()
        self._abandon()
        self._release_own()
        self.unpin()
        self._flush()
        if self._is_connected:
            self._socket.finish()
        self._limit_buffers()

    def _pops_to_put_back(self) -> list[LinkRequest]:
        pop = self._unsent_pop
        return [pop] if pop is not None and self._unsent_bytes() > LARGE_BYTES else []

    def abort(self) -> None:
        self._put_back(self._pops_to_put_back())
        if self._is_connected:
            self._is_connected = self._takes_output = False
            self._socket.abort()
        self.end()
        self._limit_buffers()


def _publishes(commands: list[Words]) -> bool:
    """The slice of a wait has no words until it is sent."""
    return any(command and command[0].upper() in _PUBLISHING for command in commands)


def _only_reply(result: list[RawReply] | Exception) -> RawReply:
    if isinstance(result, Exception):
        raise result
    if isinstance(error := result[0].value, ErrorReply):
        raise RefusedError(error.text, code=error.code)
    return result[0]
