"""A load of requests: as fast as the servers answer, or at a fixed rate.

At a fixed rate, requests are sent on schedule, whether earlier ones are answered or not, and their
latency counts from the scheduled time. So a pause of the servers delays all requests that were due
meanwhile, as it would with real clients.

No request is repeated, and each one reaches the recorder once: as answered, or as failed.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator, Sequence
from itertools import cycle, islice
from typing import Protocol

from quorate.client.connection.access import ANONYMOUS, Access
from quorate.protocol.replies import ErrorReply
from quorate.runtime.clock import monotonic_us
from quorate.tools.bench.connection import LoadConnection
from quorate.wire.resp_client import ReceivedReply

MAX_UNANSWERED_BYTES = 64 * 1024 * 1024
MAX_UNANSWERED = 50_000
"""At a fixed rate, further requests are held back. Their latency still counts from the schedule."""
NOT_SENT = "not sent: the load was behind its schedule when it ended"

_TICK_S = 0.001
_MAX_REQUESTS_PER_TICK = 2_000
"""A load that is behind its schedule still has to read replies."""
_CHECK_S = 0.1


class LoadRecorder(Protocol):
    """Receives the outcome of each request. Times are microseconds of `monotonic_us`."""

    def answered(self, due_us: int, now_us: int) -> None: ...

    def failed(self, reason: str, count: int) -> None: ...


class Load:
    """Connections that send encoded commands.

    Args:
        recorder: receives the outcome of each request.
        timeout_s: how long the servers may be silent while the last replies are awaited.
        expected: the only reply that counts as a success; by default, any reply but an error.

    Attributes:
        lost: the number of connections that were lost or timed out.
    """

    def __init__(
        self, recorder: LoadRecorder, *, timeout_s: float, expected: bytes | None = None
    ) -> None:
        self.lost = 0
        self._recorder = recorder
        self._timeout_s = timeout_s
        self._expected = expected
        self._connections: list[LoadConnection] = []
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
        """Opens connections to the servers in turn; raises `NoAnswerError` if one fails."""
        for server in islice(cycle(servers), count):
            connection = LoadConnection(server, access, self)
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
        """Sends requests on each connection as soon as its last ones are answered.

        The end of the context waits for all replies.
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
        """Sends requests at full speed until there are no more, or no more connections."""
        async with self.at_full_speed(requests, pipeline=pipeline):
            await self._wait_for_replies()

    def _send_pipeline(self, connection: LoadConnection) -> None:
        if requests := list(islice(self._pipelined, self._pipeline)):
            self._send(connection, requests, [monotonic_us()] * len(requests))

    # ------------------------------------------------------------------ at a fixed rate

    @contextlib.asynccontextmanager
    async def at_rate(self, requests: Iterator[bytes], rate: float) -> AsyncIterator[None]:
        """Sends this number of requests a second; the end of the context waits for all replies."""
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
        batches: dict[LoadConnection, tuple[list[bytes], list[int]]] = {}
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

    def _send(self, connection: LoadConnection, requests: list[bytes], due_us: list[int]) -> None:
        self._unanswered += len(requests)
        connection.send(b"".join(requests), due_us)

    def replies_arrived(self, connection: LoadConnection, replies: list[ReceivedReply]) -> None:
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

    def connection_lost(self, connection: LoadConnection) -> None:
        self._drop(connection, f"no reply: the connection to {connection.server} was lost")

    def _drop(self, connection: LoadConnection, reason: str) -> None:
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
        """Waits while replies arrive; then drops the connections that still lack some."""
        self._replied_us = monotonic_us()
        while self._unanswered and monotonic_us() - self._replied_us < self._timeout_s * 1e6:
            self._is_idle.clear()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._is_idle.wait(), _CHECK_S)
        for connection in [each for each in self._connections if each.waiting]:
            self._drop(connection, f"no reply from {connection.server} for {self._timeout_s:g} s")
