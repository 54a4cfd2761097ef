"""Runs the production Clerk over the course's RPC network, as the client of the lab 3 tests.

The Clerk expects connections, so the sequence of calls through one `ClientEnd` acts as a
connection. A failed call counts as a lost connection, because the server may or may not have
executed it. RPC replies can arrive out of order, so each reply is held until all earlier replies
have arrived, as on a stream.

Each clerk's ends are shuffled, so clerks and servers number the servers differently. A server
therefore cannot tell a clerk who the leader or the members are, and the clerk tries them in turn.
"""

import random
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import msgspec

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation, append, get, put
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.cluster_view import IDENTITY_QUERY, LEADER_QUERY
from quorate.client.core.engine.interface import Arguments, Ticket
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.errors import ClerkError
from quorate.client.core.settings import ClerkSettings
from quorate.codec.origin import Origin, identity_reply
from quorate.lab.environment.network import ClientEnd
from quorate.simulator.machines.tasks import Future, Tasks
from quorate.wire.resp_client import ReplyParser, encode_command
from quorate.wire.resp_reply import encode_null, encode_reply

COURSE_CLERK = ClerkSettings(
    # A call to a server that is gone fails by itself, so the clerk needs no hedged connections.
    reply_timeout_us=5_000_000,
    # No firewall drops idle connections here, and the clerk cannot observe bytes in transit.
    rested_timeout_us=5_000_000,
    # A non-leader rejects requests immediately, so the clerk can quickly try the next server.
    backoff_min_us=1_000,
    backoff_max_us=20_000,
)
"""The settings of a clerk that searches for the leader, as in a solution of the lab."""
_LEADER_REQUEST: Final = LEADER_QUERY.arguments()
_IDENTITY_REQUEST: Final = IDENTITY_QUERY.arguments()
_LEADER_UNKNOWN: Future[bytes | None] = Future()
_LEADER_UNKNOWN.set(encode_null(2))
_ONLY_CLUSTER: Future[bytes | None] = Future()
_ONLY_CLUSTER.set(
    encode_reply(identity_reply("lab", Origin(identity="lab"), level=1, has_leader=False), 2)
)


class _Connection:
    """The calls through one end, from connecting until the first failure."""

    def __init__(self, end: ClientEnd) -> None:
        self.end = end
        self.calls: deque[Future[bytes | None]] = deque()
        """The calls whose replies the core has not received yet, oldest first."""


class LabClerk:
    """A clerk with an end to each server, in any order. A call returns once it was executed."""

    def __init__(
        self,
        ends: Sequence[ClientEnd],
        *,
        tasks: Tasks,
        rng: random.Random,
        settings: ClerkSettings,
    ) -> None:
        self._ends = {f"end:{number}": end for number, end in enumerate(ends, start=1)}
        self._tasks = tasks
        route = Route(
            KnownCluster(tuple(self._ends)),
            ClusterPin(),
            msgspec.structs.replace(settings, learns_servers=False),
            follows_leader=True,
            hedges=settings.hedges,
        )
        self._core = ClerkCore(route, rng)
        self._asks_servers = settings.hedges
        """Whether a handshake is an RPC. The course's clerks have none, but a hedged connection
        must not take over unless its server answers."""
        self._waiting: dict[Ticket, Future[Any]] = {}
        self._connections: dict[int, _Connection] = {}
        self._parser = ReplyParser()
        self._timer: int | None = None

    # ------------------------------------------------------------------ the course's interface

    async def get(self, key: str) -> str:
        """Returns the key's value, or an empty string if the key is missing."""
        return (await self._call(get(key))).decode()

    async def put(self, key: str, value: str) -> None:
        await self._call(put(key, value))

    async def append(self, key: str, value: str) -> None:
        await self._call(append(key, value))

    async def _call[Result](self, operation: Operation[Result]) -> Result:
        ticket = self._core.call(operation, self._tasks.now)
        result: Future[Result | ClerkError] = Future()
        self._waiting[ticket] = result
        self._run_core()
        value = await result
        if isinstance(value, ClerkError):
            raise value
        return value

    # ------------------------------------------------------------------ the driver

    def _run_core(self) -> None:
        """Does what the core asks for, until it asks for nothing more."""
        while True:
            ready = self._core.take_ready()
            for number in ready.disconnect:
                self._connections.pop(number, None)
            for outcome in ready.outcomes:
                self._waiting.pop(outcome.ticket).set(outcome.result)
            sent = [
                (number, self._send(self._connections[number], request))
                for number, requests in ready.requests.items()
                for request in requests
            ]
            for connect in ready.connect:  # connecting takes no time here
                self._connections[connect.number] = _Connection(self._ends[connect.server])
                self._core.connected(connect.number, self._tasks.now)
            for number, call in sent:  # last, because a call that has ended runs the core again
                call.when_done(partial(self._call_ended, number))
            if not ready.connect:
                break
        self._set_timer()

    def _send(self, connection: _Connection, request: Arguments) -> Future[bytes | None]:
        if request == _LEADER_REQUEST:
            call = _LEADER_UNKNOWN
        elif request == _IDENTITY_REQUEST and not self._asks_servers:
            call = _ONLY_CLUSTER
        else:
            call = connection.end.start_call("KVServer.Call", encode_command(*request))
        connection.calls.append(call)
        return call

    def _call_ended(self, number: int) -> None:
        """Delivers the replies that are next in order."""
        connection = self._connections.get(number)
        if connection is None:
            return
        calls = connection.calls
        while calls and calls[0].is_done:
            data = calls.popleft().value
            if not data:
                del self._connections[number]
                self._core.connection_lost(number, self._tasks.now)
                break
            (reply,) = self._parser.receive(data)
            self._core.received(number, reply, self._tasks.now)
        self._run_core()

    def _set_timer(self) -> None:
        due = self._core.deadline()
        if due is not None and (self._timer is None or due < self._timer):
            self._timer = due
            self._tasks.scheduler.at(due, partial(self._wake, due))

    def _wake(self, due: int) -> None:
        if self._timer == due:
            self._timer = None
            self._core.wake(self._tasks.now)
            self._run_core()


def make_clerk(
    ends: Sequence[ClientEnd],
    *,
    tasks: Tasks,
    rng: random.Random,
    settings: ClerkSettings = COURSE_CLERK,
) -> LabClerk:
    """The course's `MakeClerk`; see `LabClerk`."""
    return LabClerk(ends, tasks=tasks, rng=rng, settings=settings)
