"""Runs the production client cores in the simulator, by providing connections and timers.

In addition to the run's faults, the links of `core.pipelines` suffer *mishaps*. A mishap is either
a lost reply, or a request that arrives long after its sender abandoned the connection.
"""

import random
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.interface import Arguments, Connect, Core, DriverCall, Ticket
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.core.pipelines.caller import RedisCaller, SharedLinks
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.subscriber import SubscriberCore
from quorate.client.core.pipelines.waiting import slice_for
from quorate.client.core.settings import ClerkSettings
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.process import Timers
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command, encode_commands

OnResult = Callable[[Any], None]
"""Receives the result of a call, or its error."""
_LOCAL_ROUND_TRIP_US = 100
"""The distance that a driver reports for a server in its own zone."""


class Client(Protocol):
    """The interface of every simulated client."""

    def start(self) -> None:
        """Starts the first calls."""

    def stop(self) -> None:
        """Starts no further calls."""

    def break_connection(self) -> None:
        """Breaks its connections, if it has any."""

    @property
    def is_idle(self) -> bool:
        """Whether every call has ended."""


class SimulatedDriver[CoreT: Core]:
    """A `CoreDriver` on the simulated network."""

    def __init__(
        self,
        core: CoreT,
        *,
        dial: Dial,
        timers: Timers,
        client: SimulatedClientLinks | None = None,
    ) -> None:
        self.core = core
        self.on_turn: Callable[[], None] = lambda: None
        self.new_parser: Callable[[], Any] = ReplyParser
        self.interrupted_at = 0
        """When a connection was last lost while replies were due."""
        self._dial = dial
        self._timers = timers
        self._client = client
        self._links: dict[int, _Socket] = {}
        self._pending: dict[Ticket, DriverCall] = {}
        self._timer = 0

    @property
    def is_idle(self) -> bool:
        return not self._pending and not self.core.is_putting_back

    @property
    def dialed_at(self) -> int:
        """When the driver dialed the oldest of its connections."""
        return min((link.dialed_at for link in self._links.values()), default=0)

    def call(self, request: object, deadline: int | None, on_result: OnResult) -> None:
        self.submit(DriverCall(request, deadline, on_result))

    def submit(self, call: DriverCall) -> None:
        core: Any = self.core
        call.ticket = ticket = core.call(call.request, self._timers.now, call.deadline)
        self._pending[ticket] = call
        self._drain()

    def abandon(self, call: DriverCall) -> None:
        core: Any = self.core
        call.on_result = None
        if call.outcome is None and call.ticket is not None:
            del self._pending[call.ticket]
            core.abandon(call.ticket, self._timers.now)
        elif call.outcome is not None and call.outcome.reply is not None:
            core.put_back(call.request, call.outcome.reply, self._timers.now)
        self._drain()

    def post(self, action: Callable[[CoreT, int], object]) -> None:
        action(self.core, self._timers.now)
        self._drain()

    def break_connections(self) -> None:
        for link in self._links.values():
            link.stream.close()

    def _drain(self) -> None:
        ready, client = self.core.take_ready(), self._client
        for number in ready.disconnect:
            self._links.pop(number).close(encode_commands(ready.final_requests.get(number, [])))
        for connect in ready.connect:
            self._links[connect.number] = _Socket(self, connect, self._dial, self.new_parser())
            self._links[connect.number].dialed_at = self._timers.now
        for number, requests in ready.requests.items():
            link = self._links[number]
            if client is not None and client.delays(requests, link.server):
                link.stream.close()
            else:
                link.unanswered += len(requests)
                link.send(encode_commands(requests))
        ended = [(self._pending.pop(outcome.ticket), outcome) for outcome in ready.outcomes]
        for call, outcome in ended:
            call.outcome = outcome
        for call, outcome in ended:
            if call.on_result is not None:
                call.on_result(outcome.result)
        self._set_timer()
        if client is not None:
            client.note_use(self, is_used=bool(self._links) or not self.is_idle)
        self.on_turn()

    def _set_timer(self) -> None:
        due = self.core.deadline()
        if due is None or (self._timer and self._timer <= due):
            return
        self._timer = due
        self._timers.at(due, partial(self._wake, due))

    def _wake(self, due: int) -> None:
        if self._timer == due:
            self._timer = 0
            for number, link in self._links.items():
                if link.take_progress():
                    self.core.progressed(number, self._timers.now)
            self.core.wake(self._timers.now)
            self._drain()

    # ------------------------------------------------------------------ called by its links

    def link_connected(self, number: int) -> None:
        distance_us = _LOCAL_ROUND_TRIP_US + 2 * self._links[number].stream.distance_us
        self.core.connected(number, self._timers.now, (), distance_us)
        self._drain()

    def link_received(self, number: int, replies: list[ReceivedReply]) -> None:
        if replies and self._client is not None and self._client.draw_mishap():
            self.link_lost(number)
            return
        self._links[number].unanswered -= len(replies)
        self._links[number].note_reply()
        self.core.progressed(number, self._timers.now)
        for reply in replies:
            self.core.received(number, reply, self._timers.now)
        self._drain()

    def link_lost(self, number: int) -> None:
        if self._links[number].unanswered > 0:
            self.interrupted_at = self._timers.now
        self.core.connection_lost(number, self._timers.now)
        self._drain()


class _Socket:
    """One connection of a core."""

    def __init__(
        self, driver: SimulatedDriver[Any], connect: Connect, dial: Dial, parser: ReplyParser
    ) -> None:
        self.server = connect.server
        self.dialed_at = 0
        self.unanswered = 0
        self._number = connect.number
        self._driver: SimulatedDriver[Any] | None = driver
        self._sent_bytes = self._arrived_bytes = self._awaited_bytes = 0
        self._replies = parser
        self.stream = dial(connect.server, self)

    def send(self, data: bytes) -> None:
        self._sent_bytes += len(data)
        self.stream.send_to_server(data)

    def note_reply(self) -> None:
        self._arrived_bytes, self._awaited_bytes = self._sent_bytes, 0

    def take_progress(self) -> bool:
        """Returns whether more awaited bytes have reached the server, as `RequestBytes` does."""
        if not self._awaited_bytes and self._arrived_bytes < self._sent_bytes:
            self._awaited_bytes = self._sent_bytes
        before, self._arrived_bytes = self._arrived_bytes, self.stream.arrived_bytes
        return before < min(self._arrived_bytes, self._awaited_bytes)

    def close(self, last: bytes) -> None:
        """Closes the connection after some last bytes, and reports no more events to the core."""
        self._driver = None
        if last:
            self.stream.send_to_server(last)
            self.stream.close_when_sent(to_server=True)
        else:
            self.stream.close()

    def connected(self) -> None:
        if self._driver is not None:
            self._driver.link_connected(self._number)

    def data_received(self, data: bytes) -> None:
        if self._driver is not None:
            self._driver.link_received(self._number, self._replies.receive(data))

    def connection_lost(self) -> None:
        if self._driver is not None:
            self._driver.link_lost(self._number)


# ---------------------------------------------------------------------- the links of a client

_MISHAPS = (0.0, 0.03, 0.15)
"""The possible mishap rates: the fraction of replies lost, and of requests delivered late."""
_TIMEOUTS_US = (200_000, 1_000_000, 5_000_000)
_MAX_BATCHES = (1, 1, 4)

SimulatedCaller = RedisCaller[SimulatedDriver[CommandLink]]


def draw_route(cluster: KnownCluster, rng: random.Random) -> Route:
    settings = ClerkSettings(reply_timeout_us=rng.choice(_TIMEOUTS_US), backoff_max_us=250_000)
    return Route(cluster, ClusterPin(), settings, follows_leader=rng.choice((False, False, True)))


class SimulatedClientLinks:
    """Creates one client's callers and subscribers, and injects their mishaps."""

    def __init__(self, route: Route, *, dial: Dial, timers: Timers, rng: random.Random) -> None:
        self.mishaps = rng.choice(_MISHAPS)
        self.late = 0
        """The number of delayed requests that have yet to arrive."""
        self.shared = SharedLinks(self._new_link)
        self._route = route
        self._dial = dial
        self._timers = timers
        self._rng = rng
        self._max_batches = rng.choice(_MAX_BATCHES)
        self._used: dict[SimulatedDriver[Any], None] = {}

    @property
    def dialed_at(self) -> int:
        """When the newest of the links in use was dialed."""
        return max((driver.dialed_at for driver in self._used), default=0)

    def new_caller(self, timeout_us: int | None) -> SimulatedCaller:
        slice_us = slice_for(self._route.settings)
        state = ClientState(self._route.profile, timeout_us, slice_us=slice_us)
        return RedisCaller(state, self.shared)

    def new_subscriber(self) -> SimulatedDriver[SubscriberCore]:
        return self.drive(SubscriberCore(self._route, self._rng, None))

    def drive[CoreT: Core](self, core: CoreT) -> SimulatedDriver[CoreT]:
        return SimulatedDriver(core, dial=self._dial, timers=self._timers, client=self)

    def break_connections(self) -> None:
        for driver in list(self._used):
            driver.break_connections()

    def _new_link(self, profile: Profile) -> SimulatedDriver[CommandLink]:
        route = self._route._replace(profile=profile)
        return self.drive(CommandLink(route, self._rng, self._max_batches))

    # ------------------------------------------------------------------ called by its drivers

    def note_use(self, driver: SimulatedDriver[Any], *, is_used: bool) -> None:
        if is_used:
            self._used[driver] = None
        else:
            self._used.pop(driver, None)

    def draw_mishap(self) -> bool:
        return self._rng.random() < self.mishaps

    def delays(self, requests: list[Arguments], server: str) -> bool:
        """May deliver the requests late, on a separate connection; returns True if it will."""
        if requests[0][0].endswith(b"SUBSCRIBE") or not self.draw_mishap():
            return False
        self.late += 1
        deliver_late(
            [*requests],
            server,
            self._count_arrival,
            dial=self._dial,
            scheduler=self._timers,
            delay_us=draw_delay_us(self._rng),
        )
        return True

    def _count_arrival(self, _replies: list[ReceivedReply]) -> None:
        self.late -= 1


# ---------------------------------------------------------------------- late requests

_DELAYS_US = (50_000, 1_000_000, 5_000_000)
"""The possible upper limits for a request's delay."""
_REPLY_TIMEOUT_US = 1_000_000

Command = tuple[str | bytes | int, ...]
OnEnd = Callable[[list[ReceivedReply]], None]
"""Receives the replies that have arrived; some or all may be missing."""


def draw_delay_us(rng: random.Random) -> int:
    return rng.randrange(1, rng.choice(_DELAYS_US))


def deliver_late(
    commands: list[Command],
    address: str,
    on_end: OnEnd,
    *,
    dial: Dial,
    scheduler: Timers,
    delay_us: int,
) -> None:
    """Sends commands to a server after a delay, once, on a connection of their own."""

    def deliver() -> None:
        _Delivery(commands, address, on_end, dial, scheduler)

    scheduler.after(delay_us, deliver)


class _Delivery:
    def __init__(
        self, commands: list[Command], address: str, on_end: OnEnd, dial: Dial, scheduler: Timers
    ) -> None:
        self._commands = commands
        self._on_end = on_end
        self._parser = ReplyParser()
        self._replies: list[ReceivedReply] = []
        self._stream = dial(address, self)
        scheduler.after(_REPLY_TIMEOUT_US, self._stream.close)

    def connected(self) -> None:
        self._stream.send_to_server(b"".join([encode_command(*each) for each in self._commands]))

    def data_received(self, data: bytes) -> None:
        self._replies += self._parser.receive(data)
        if len(self._replies) == len(self._commands):
            self._stream.close()

    def connection_lost(self) -> None:
        self._on_end(self._replies)


class LinkedClient:
    """The base class for clients whose commands travel over `SimulatedClientLinks`."""

    def __init__(self, links: SimulatedClientLinks) -> None:
        self._links = links
        self._stopped = False

    def stop(self) -> None:
        self._stopped = True
        self._links.mishaps = 0.0

    def break_connection(self) -> None:
        self._links.break_connections()
