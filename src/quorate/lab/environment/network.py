"""The course's simulated network (its package `labrpc`): remote procedure calls that may fail.

A client makes calls through an *end*, the course's term for a client endpoint. An end is
permanently connected to one server name, and can be enabled or disabled at any time. A call goes
through these steps:

1. The call is counted. The target server object and the network's reliability and reordering
   settings are fixed for the rest of the call.
2. If the end is disabled or has no server, the call fails after a random delay: up to 6,999 ms with
   long delays, up to 99 ms without.
3. An unreliable network delays the request by up to 26 ms. It also drops one request in ten, which
   fails the call.
4. The server handles the request, even if the server has been replaced meanwhile.
5. The network checks the end and the server every 100 ms, and again when the handler returns. If
   the end is disabled, or the name now belongs to another server object, the call fails and its
   reply is dropped. This stops a killed server from acknowledging data that it has not saved.
6. An unreliable network drops one reply in ten, which fails the call. A reordering network delays
   two replies in three by 200 to 2,199 ms, and delivers them without a further check.

A failed call may have been executed. No request is executed twice. Arguments and replies are bytes,
so that servers share no objects. In virtual time the `costs` are added to these delays.
"""

import random
from collections import deque
from collections.abc import Mapping
from functools import partial
from typing import Final, Protocol

from quorate.lab.environment.costs import Costs
from quorate.simulator.machines.scheduler import Trace
from quorate.simulator.machines.tasks import Future, Tasks

MILLISECOND_US: Final = 1_000
LOSS: Final = 0.1
"""The probability that an unreliable network drops a request. The same applies to each reply."""
DELAYED_REPLIES: Final = 600 / 900
"""The probability that a reordering network delays a reply."""
CHECK_US: Final = 100 * MILLISECOND_US
"""How often a call checks, while its handler runs, whether the server still exists."""


class RpcService(Protocol):
    """A named group of remote methods."""

    def handle(self, method: str, arguments: bytes) -> Future[bytes]:
        """Starts a method, which may run for any length of time, and returns a future reply.

        Args:
            method: the name without the service, such as `RequestVote` for `Raft.RequestVote`.
        """
        ...


class LabServer:
    """Dispatches RPCs to a server's services by name. Lasts until the server crashes."""

    def __init__(self, services: Mapping[str, RpcService]) -> None:
        self.count = 0
        """The number of requests that the server has received."""
        self.busy_until = 0
        """When the server will have handled all requests received so far, in microseconds."""
        self._services = services

    def handle(self, method: str, arguments: bytes) -> Future[bytes]:
        """Executes `RpcService.Method`."""
        service, _, name = method.rpartition(".")
        return self._services[service].handle(name, arguments)


class ClientEnd:
    """A client's connection to one server."""

    def __init__(self, network: LabNetwork) -> None:
        self.is_enabled = False
        self.server_name: object = None
        self._network = network

    async def call(self, method: str, arguments: bytes) -> bytes | None:
        """Calls `Service.Method`. Returns None on failure, although the method may have run."""
        return await self.start_call(method, arguments)

    def start_call(self, method: str, arguments: bytes) -> Future[bytes | None]:
        """Starts a call like `call`, but does not wait for the reply."""
        return self._network.accept(self, method, arguments)


class LabNetwork:
    """The network that connects all ends and servers in one test."""

    def __init__(self, tasks: Tasks, rng: random.Random, costs: Costs) -> None:
        self.reliable = True
        """If False, the network delays and drops requests and replies."""
        self.long_delays = False
        """Whether calls that cannot be delivered take up to 7 s to fail."""
        self.long_reordering = False
        """Whether replies are delayed, so that they overtake each other."""
        self.total_count = 0
        """The number of calls so far, whether or not they were delivered."""
        self.total_bytes = 0
        """The total size of all call arguments and all delivered replies."""
        self.trace = Trace(tasks.scheduler)
        """A checksum of all calls and replies. Runs with the same seed have the same checksum."""
        self.tasks = tasks
        self.scheduler = tasks.scheduler
        self.rng = rng
        self.costs = costs
        self._ends: dict[object, ClientEnd] = {}
        self._servers: dict[object, LabServer] = {}
        self._is_closed = False
        # Calls whose handlers are running, by the time of their next check.
        self._pending: deque[tuple[int, _RemoteCall]] = deque()
        self._check_is_due = False

    # ------------------------------------------------------------------ ends and servers

    def make_end(self, name: object) -> ClientEnd:
        """Makes an end that is disabled and not connected."""
        assert name not in self._ends, f"there is an end {name} already"
        end = self._ends[name] = ClientEnd(self)
        return end

    def connect(self, end_name: object, server_name: object) -> None:
        """Connects an end to a server name. Each call goes to the name's current server."""
        end = self._ends[end_name]
        assert end.server_name is None, f"end {end_name} is connected already"
        end.server_name = server_name

    def enable(self, end_name: object, enabled: bool) -> None:  # noqa: FBT001 - the course's form
        self._ends[end_name].is_enabled = enabled

    def add_server(self, name: object, server: LabServer) -> None:
        """Adds a server, replacing any server with the same name."""
        self._servers[name] = server

    def delete_server(self, name: object) -> None:
        """Removes the server of this name, if there is one."""
        self._servers.pop(name, None)

    def close(self) -> None:
        """Makes all new calls fail immediately. Calls in flight continue."""
        self._is_closed = True

    def count(self, server_name: object) -> int:
        """Returns how many requests the current server with this name has received."""
        return self._servers[server_name].count

    # ------------------------------------------------------------------ calls

    def accept(self, end: ClientEnd, method: str, arguments: bytes) -> Future[bytes | None]:
        """Starts a call; see `ClientEnd.start_call`."""
        result: Future[bytes | None] = Future()
        if self._is_closed:
            result.set(None)
            return result
        self.total_count += 1
        self.total_bytes += len(arguments)
        self.trace.note(arguments)
        server = self._servers.get(end.server_name) if end.is_enabled else None
        if server is None:
            limit = 7000 if self.long_delays else 100
            delay = self.rng.randrange(limit) * MILLISECOND_US
            self.scheduler.after(delay, lambda: result.set(None))
            return result
        _RemoteCall(self, end, server, method, arguments, result).send()
        return result

    def hop_us(self) -> int:
        """Returns a random time for one request or reply to cross the network."""
        average = self.costs.hop_us
        return average // 2 + int(self.rng.random() * average)

    def is_gone(self, end: ClientEnd, server: LabServer) -> bool:
        """Whether the end is disabled, or its server name no longer refers to `server`."""
        return not end.is_enabled or self._servers.get(end.server_name) is not server

    def watch(self, call: _RemoteCall) -> None:
        """Checks a call every 100 ms until its handler has returned."""
        self._pending.append((self.scheduler.now + CHECK_US, call))
        self._set_check()

    def _set_check(self) -> None:
        if self._pending and not self._check_is_due:
            self._check_is_due = True
            self.scheduler.at(self._pending[0][0], self._check)

    def _check(self) -> None:
        self._check_is_due = False
        pending, now = self._pending, self.scheduler.now
        while pending and pending[0][0] <= now:
            due, call = pending.popleft()
            call.fail_if_gone()
            if not call.is_over:
                pending.append((due + CHECK_US, call))
        while pending and pending[0][1].is_over:
            pending.popleft()
        self._set_check()


class _RemoteCall:
    """Carries one call to an existing server, and delivers the result."""

    def __init__(
        self,
        network: LabNetwork,
        end: ClientEnd,
        server: LabServer,
        method: str,
        arguments: bytes,
        result: Future[bytes | None],
    ) -> None:
        self._network = network
        self._end = end
        self._server = server
        self._method = method
        self._arguments = arguments
        self._result = result
        self._reliable = network.reliable
        self._reordering = network.long_reordering
        self._reply = b""
        self.is_over = False
        """Whether the handler has returned or the call has failed, so that no checks are needed."""

    def send(self) -> None:
        network = self._network
        delay = network.hop_us()
        if not self._reliable:
            delay += network.rng.randrange(27) * MILLISECOND_US
            if network.rng.random() < LOSS:
                network.scheduler.after(delay, self._fail)
                return
        network.scheduler.after(delay, self._arrive)

    def _arrive(self) -> None:
        """Queues the request at the server, which handles one request at a time."""
        network, server = self._network, self._server
        cost = network.costs.request_us
        if not cost:
            self._begin()
            return
        server.busy_until = max(server.busy_until, network.scheduler.now) + cost
        network.scheduler.at(server.busy_until, self._begin)

    def _begin(self) -> None:
        self._server.count += 1
        self._network.watch(self)
        reply = self._server.handle(self._method, self._arguments)
        reply.when_done(partial(self._network.tasks.soon, partial(self._handled, reply)))

    def fail_if_gone(self) -> None:
        """Fails the call if its server cannot reply any more."""
        if not self.is_over and self._network.is_gone(self._end, self._server):
            self._fail()

    def _handled(self, reply: Future[bytes]) -> None:
        if self.is_over:
            return
        network = self._network
        self.is_over = True
        if network.is_gone(self._end, self._server):
            self._fail()
            return
        if not self._reliable and network.rng.random() < LOSS:
            self._fail()
            return
        delay = network.hop_us()
        if self._reordering and network.rng.random() < DELAYED_REPLIES:
            longest = 1 + network.rng.randrange(2000)
            delay += (200 + network.rng.randrange(longest)) * MILLISECOND_US
        self._reply = reply.value
        network.scheduler.after(delay, self._deliver)

    def _deliver(self) -> None:
        self._network.total_bytes += len(self._reply)
        self._network.trace.note(self._reply)
        self._result.set(self._reply)

    def _fail(self) -> None:
        self.is_over = True
        self._result.set(None)
