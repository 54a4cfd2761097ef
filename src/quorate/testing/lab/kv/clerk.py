"""Runs the production Clerk over the course's RPC network, as the client of the lab 3 tests.

The Clerk expects connections, so the sequence of calls through one `ClientEnd` acts as a
connection. A failed call counts as a lost connection, because the server may or may not have
executed it. RPC replies can arrive out of order, so each reply is held until all earlier replies
have arrived, as on a stream.

Each clerk's ends are shuffled, so clerks and servers number the servers differently. A server
therefore cannot tell a clerk who the leader or the members are, and the clerk does not ask.
"""

import random
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Any, Final, TypeVar

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation, append, get, put
from quorate.client.core.engine.cluster_view import IDENTITY_QUERY, LEADER_QUERY
from quorate.client.core.engine.interface import Arguments, Ticket
from quorate.client.core.errors import ClerkError
from quorate.client.core.settings import ClerkSettings
from quorate.codec.origin import Origin, identity_reply
from quorate.testing.lab.environment.network import ClientEnd
from quorate.testing.simulator.machines.tasks import Future, Tasks
from quorate.wire.resp_client import ReplyParser, encode_command
from quorate.wire.resp_reply import encode_null, encode_reply

SETTINGS = ClerkSettings(
    # No firewall drops idle connections here, and the clerk cannot observe bytes in transit.
    rested_timeout_us=ClerkSettings().reply_timeout_us,
    # A non-leader rejects requests immediately, so the clerk can quickly try the next server.
    backoff_min_us=1_000,
    backoff_max_us=20_000,
    learns_servers=False,
)
_LEADER_REQUEST: Final = LEADER_QUERY.arguments()
_IDENTITY_REQUEST: Final = IDENTITY_QUERY.arguments()
_LEADER_UNKNOWN: Future[bytes | None] = Future()
_LEADER_UNKNOWN.set(encode_null(2))
_ONLY_CLUSTER: Future[bytes | None] = Future()
_ONLY_CLUSTER.set(
    encode_reply(identity_reply("lab", Origin(identity="lab"), level=1, has_leader=False), 2)
)

Result = TypeVar("Result")


class LabClerk:
    """A clerk with an end to each server, in any order. A call returns once it was executed."""

    def __init__(self, ends: Sequence[ClientEnd], *, tasks: Tasks, rng: random.Random) -> None:
        self._ends = {f"end:{number}": end for number, end in enumerate(ends, start=1)}
        self._tasks = tasks
        self._core = ClerkCore(tuple(self._ends), rng, SETTINGS)
        self._waiting: dict[Ticket, Future[Any]] = {}
        self._connection = 0
        self._end: ClientEnd | None = None
        self._calls: deque[Future[bytes | None]] = deque()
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

    async def _call(self, operation: Operation[Result]) -> Result:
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
            if self._connection in ready.disconnect:
                self._end = None
                self._calls.clear()
            for outcome in ready.outcomes:
                self._waiting.pop(outcome.ticket).set(outcome.result)
            for request in ready.requests.get(self._connection, ()):
                self._send(request)
            if not ready.connect:
                break
            (connect,) = ready.connect  # connecting takes no time here
            self._connection = connect.number
            self._end = self._ends[connect.server]
            self._core.connected(self._connection, self._tasks.now)
        self._set_timer()

    def _send(self, request: Arguments) -> None:
        assert self._end is not None
        if request == _LEADER_REQUEST:
            call = _LEADER_UNKNOWN
        elif request == _IDENTITY_REQUEST:
            call = _ONLY_CLUSTER
        else:
            call = self._end.start_call("KVServer.Call", encode_command(*request))
        self._calls.append(call)
        call.when_done(partial(self._call_ended, self._connection))

    def _call_ended(self, connection: int) -> None:
        """Delivers the replies that are next in order."""
        if connection != self._connection:
            return
        while self._calls and self._calls[0].is_done:
            data = self._calls.popleft().value
            if not data:
                self._calls.clear()
                self._core.connection_lost(connection, self._tasks.now)
                break
            (reply,) = self._parser.receive(data)
            self._core.received(connection, reply, self._tasks.now)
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


def make_clerk(ends: Sequence[ClientEnd], *, tasks: Tasks, rng: random.Random) -> LabClerk:
    """The course's `MakeClerk`; see `LabClerk`."""
    return LabClerk(ends, tasks=tasks, rng=rng)
