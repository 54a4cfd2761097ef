"""The benchmarks' load generator. It sends requests as fast as possible or at a fixed rate.

At a fixed rate, requests are sent on schedule even if earlier requests are still unanswered, and
latency is measured from the scheduled time. A server pause therefore delays every request that was
due during the pause, as it would with real clients.

Requests are never retried. Each is reported to the recorder once, as either answered or failed.
"""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import AsyncIterator, Iterator, Sequence
from itertools import cycle, islice
from pathlib import Path
from typing import Protocol

from quorate.client.connection.access import ANONYMOUS, Access
from quorate.client.connection.ask import NoAnswerError
from quorate.client.connection.asynchronous import AsyncConnection
from quorate.protocol.replies import ErrorReply
from quorate.runtime.clock import monotonic_us
from quorate.wire.resp_client import ReceivedReply, encode_command

MAX_UNANSWERED_BYTES = 64 * 1024 * 1024
MAX_UNANSWERED = 50_000
"""The limit on unanswered requests at a fixed rate.

Further requests are held back, but their latency still counts from their scheduled time.
"""
NOT_SENT = "not sent: the load was behind its schedule when it ended"

_TICK_S = 0.001
_MAX_REQUESTS_PER_TICK = 2_000
"""Limits each burst, so that a load generator that is behind schedule still reads replies."""
_CHECK_S = 0.1

_SCHEDSTAT = Path("/proc/self/schedstat")


class LoadRecorder(Protocol):
    """Receives the outcome of each request. Times are microseconds of `monotonic_us`."""

    def answered(self, due_us: int, now_us: int) -> None: ...

    def failed(self, reason: str, count: int) -> None: ...


class _LoadConnection:
    """A connection to one node. It keeps the time of each request until its reply arrives."""

    def __init__(self, server: str, access: Access, load: Load) -> None:
        self.server = server
        self.waiting: deque[int] = deque()
        """When each unanswered request was due, in microseconds of `monotonic_us`."""
        self._handshake = access.login or (b"PING",)
        self._handshake_reply: asyncio.Future[ReceivedReply] = (
            asyncio.get_running_loop().create_future()
        )
        self._connection = AsyncConnection(server, access.tls, self)
        self._load = load
        self._is_open = False

    async def open(self, *, timeout_s: float) -> None:
        """Connects and logs in, so that neither counts as the latency of a request.

        Raises:
            NoAnswerError: the node cannot be reached, or refuses the connection.
        """
        server = self.server
        try:
            await self._connection.open(timeout_s=timeout_s)
        except OSError as error:
            raise NoAnswerError(f"cannot connect to {server}: {error.strerror or error}") from error
        self._connection.send(encode_command(*self._handshake))
        try:
            async with asyncio.timeout(timeout_s):
                reply = await self._handshake_reply
            self._is_open = isinstance(reply, bytes) and not self._connection.closed.done()
        except TimeoutError as error:
            raise NoAnswerError(f"{server} did not answer within {timeout_s:g} s") from error
        finally:
            if not self._is_open:
                self.close()
        if not self._is_open:
            refusal = None if isinstance(reply, bytes) else reply
            raise NoAnswerError(f"{server} refuses a connection: {refusal or 'it was closed'}")

    def send(self, requests: bytes, due_us: list[int]) -> None:
        """Sends requests that were due at these times."""
        self.waiting.extend(due_us)
        self._connection.send(requests)

    def close(self) -> None:
        """Closes the connection without notifying the `Load`."""
        self._connection.abort()

    def replies_arrived(self, replies: list[ReceivedReply]) -> None:
        if not replies:
            return
        if len(replies) <= len(self.waiting):
            self._load.replies_arrived(self, replies)
        elif not self._handshake_reply.done():
            self._handshake_reply.set_result(replies[0])
        else:
            self.connection_lost(None)

    def connection_lost(self, _: Exception | None, /) -> None:
        if self._is_open:
            self._load.connection_lost(self)
        elif not self._handshake_reply.done():
            self._handshake_reply.set_result(None)


class Load:
    """Generates load by sending encoded commands over a set of connections.

    Args:
        timeout_s: how long the servers may be silent while the final replies are outstanding.
        expected: the only reply that counts as a success. By default, any non-error reply does.
    """

    def __init__(
        self, recorder: LoadRecorder, *, timeout_s: float, expected: bytes | None = None
    ) -> None:
        self.lost = 0
        """The number of connections that were lost or timed out."""
        self._recorder = recorder
        self._timeout_s = timeout_s
        self._expected = expected
        self._connections: list[_LoadConnection] = []
        self._pipelined: Iterator[bytes] = iter(())
        self._pipeline = 1
        self._unanswered = 0
        self._scheduled = 0
        self._replied_us = 0
        self._is_idle = asyncio.Event()
        self._is_disconnected = asyncio.Event()

    async def connect(
        self, servers: Sequence[str], count: int, access: Access = ANONYMOUS, *, timeout_s: float
    ) -> None:
        """Opens `count` connections round-robin. Raises `NoAnswerError` if any of them fails."""
        for server in islice(cycle(servers), count):
            connection = _LoadConnection(server, access, self)
            await connection.open(timeout_s=timeout_s)
            self._connections.append(connection)

    def close(self) -> None:
        for connection in self._connections:
            connection.close()
        self._connections.clear()

    async def wait(self, seconds: float) -> None:
        """Waits for this time, or until the last connection is lost."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_disconnected.wait(), seconds)

    # ------------------------------------------------------------------ as fast as possible

    @contextlib.asynccontextmanager
    async def at_full_speed(
        self, requests: Iterator[bytes], *, pipeline: int = 1
    ) -> AsyncIterator[None]:
        """Sends more requests on each connection as soon as its previous ones are answered.

        Leaving the context waits for all replies.
        """
        self._pipelined, self._pipeline = requests, pipeline
        for connection in self._connections:
            self._send_pipeline(connection)
        try:
            yield
        finally:
            self._pipelined = iter(())
            await self._wait_for_replies()

    async def send_all(self, requests: Iterator[bytes], *, pipeline: int = 1) -> None:
        """Sends at full speed until the requests run out or all connections are lost."""
        async with self.at_full_speed(requests, pipeline=pipeline):
            await self._wait_for_replies()

    def _send_pipeline(self, connection: _LoadConnection) -> None:
        if requests := list(islice(self._pipelined, self._pipeline)):
            self._send(connection, requests, [monotonic_us()] * len(requests))

    # ------------------------------------------------------------------ at a fixed rate

    @contextlib.asynccontextmanager
    async def at_rate(self, requests: Iterator[bytes], rate: float) -> AsyncIterator[None]:
        """Sends `rate` requests per second. Leaving the context waits for all replies."""
        begun_us = monotonic_us()
        self._scheduled = 0

        async def send_on_schedule() -> None:
            while True:
                self._send_due(requests, rate, begun_us, at_most=_MAX_REQUESTS_PER_TICK)
                await asyncio.sleep(_TICK_S)

        sending = asyncio.create_task(send_on_schedule())
        try:
            yield
        finally:
            sending.cancel()
            if unsent := self._send_due(requests, rate, begun_us, at_most=MAX_UNANSWERED):
                self._recorder.failed(NOT_SENT, unsent)
            await self._wait_for_replies()

    def _send_due(
        self, requests: Iterator[bytes], rate: float, begun_us: int, *, at_most: int
    ) -> int:
        """Sends the requests that are due, within the limits; returns how many are held back."""
        due = 1 + int((monotonic_us() - begun_us) * rate / 1e6)
        batches: dict[_LoadConnection, tuple[list[bytes], list[int]]] = {}
        unanswered = self._unanswered
        last = min(due, self._scheduled + at_most)
        while self._scheduled < last and self._connections and unanswered < MAX_UNANSWERED:
            request = next(requests)
            if unanswered * len(request) > MAX_UNANSWERED_BYTES:
                break
            connection = self._connections[self._scheduled % len(self._connections)]
            batch, due_us = batches.setdefault(connection, ([], []))
            batch.append(request)
            due_us.append(begun_us + int(self._scheduled * 1e6 / rate))
            self._scheduled += 1
            unanswered += 1
        for connection, (batch, due_us) in batches.items():
            self._send(connection, batch, due_us)
        return due - self._scheduled

    # ------------------------------------------------------------------ outcomes

    def _send(self, connection: _LoadConnection, requests: list[bytes], due_us: list[int]) -> None:
        self._unanswered += len(requests)
        connection.send(b"".join(requests), due_us)

    def replies_arrived(self, connection: _LoadConnection, replies: list[ReceivedReply]) -> None:
        self._replied_us = now_us = monotonic_us()
        for reply in replies:
            due_us = connection.waiting.popleft()
            if isinstance(reply, ErrorReply):
                self._recorder.failed(str(reply), 1)
            elif self._expected is None or reply == self._expected:
                self._recorder.answered(due_us, now_us)
            else:
                self._recorder.failed("a key is missing" if reply is None else "a wrong reply", 1)
        if not connection.waiting:
            self._send_pipeline(connection)
        self._settle(len(replies))

    def connection_lost(self, connection: _LoadConnection) -> None:
        self._drop(connection, f"no reply: the connection to {connection.server} was lost")

    def _drop(self, connection: _LoadConnection, reason: str) -> None:
        self._connections.remove(connection)
        connection.close()
        self.lost += 1
        if connection.waiting:
            self._recorder.failed(reason, len(connection.waiting))
        self._settle(len(connection.waiting))
        if not self._connections:
            self._is_disconnected.set()

    def _settle(self, count: int) -> None:
        self._unanswered -= count
        if not self._unanswered:
            self._is_idle.set()

    async def _wait_for_replies(self) -> None:
        """Waits as long as replies keep arriving, then drops connections that are still waiting."""
        self._replied_us = monotonic_us()
        while self._unanswered and monotonic_us() - self._replied_us < self._timeout_s * 1e6:
            self._is_idle.clear()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._is_idle.wait(), _CHECK_S)
        for connection in [each for each in self._connections if each.waiting]:
            self._drop(connection, f"no reply from {connection.server} for {self._timeout_s:g} s")


class Stopwatch:
    """Measures elapsed time, and whether this process was the bottleneck of a benchmark."""

    def __init__(self) -> None:
        self._begun_us = monotonic_us()
        self._busy_before_s = _busy_s()

    @property
    def seconds(self) -> float:
        return max(1, monotonic_us() - self._begun_us) / 1e6

    @property
    def busy_share(self) -> float:
        """The fraction of the time that the process was running or waiting for a CPU, 0 to 1."""
        return min(1.0, (_busy_s() - self._busy_before_s) / self.seconds)


def _busy_s() -> float:
    try:
        waited_ns = int(_SCHEDSTAT.read_text().split()[1])
    except OSError:  # only Linux has this file
        waited_ns = 0
    return time.process_time() + waited_ns / 1e9
