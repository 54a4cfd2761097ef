"""The links of a Clerk's waiting calls and subscriptions, for `client.drivers`."""

import asyncio
import contextlib
import os
from typing import Any, ClassVar

from quorate.client.connection.access import Access, tls_problem
from quorate.client.connection.ask import NoAnswerError, ask
from quorate.client.connection.asynchronous import AsyncConnection
from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.clerk.connections import LOGIN_DELAY_US
from quorate.client.core.clerk.probes import BUSY_QUERY, PROBE_TIMEOUT_S
from quorate.client.core.clerk.waiting import NodeRefusalError, with_exceptions
from quorate.client.core.errors import AccessError, TlsError, access_error_of
from quorate.client.core.pipelines.steps import StepResult, Words
from quorate.client.core.settings import ClerkSettings
from quorate.client.drivers.asynchronous import AsyncLink
from quorate.client.drivers.blocking import BlockingLink
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import ErrorReply
from quorate.runtime.net.connecting import connect_blocking
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply, encode_commands

_CLOSED = "the connection is closed"


class _LinkBase:
    """The part without I/O."""

    _FAILURES: ClassVar[tuple[type[Exception], ...]] = (
        OSError,
        ProtocolError,
        NodeRefusalError,
        AccessError,
    )

    def __init__(self, access: Access, settings: ClerkSettings) -> None:
        super().__init__()
        self._access = access
        self._connect_timeout_s = settings.connect_timeout_us / 1e6
        self._login_timeout_s = self._connect_timeout_s + LOGIN_DELAY_US / 1e6
        self._reply_timeout_s = settings.reply_timeout_us / 1e6
        self._address = ""

    def _is_refusal(self, error: Exception) -> bool:
        return isinstance(error, AccessError)

    def _check_login(self, reply: ReceivedReply) -> None:
        if isinstance(reply, ErrorReply):
            refusal = access_error_of(reply)
            raise NodeRefusalError(reply) if refusal is None else refusal(str(reply))

    def _explained(self, error: Exception) -> Exception:
        problem = tls_problem(error)
        return TlsError(f"{self._address}: {problem}") if problem else error


class BlockingClerkLink(_LinkBase, BlockingLink):
    def __init__(self, access: Access, settings: ClerkSettings) -> None:
        super().__init__(access, settings)
        self._connection: BlockingConnection | None = None
        self._process = os.getpid()

    @property
    def is_open(self) -> bool:
        return self._connection is not None

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None and self._process == os.getpid():
            connection.interrupt()
            connection.abort()

    def _open(self, address: str) -> None:
        self._address = address
        self._connection = connection = self._connect(self._connect_timeout_s)
        connection.timeout_s = self._login_timeout_s
        try:
            connection.shake_hands()
            if self._access.login:
                self._check_login(*connection.call([self._access.login]))
        except OSError as error:
            raise self._explained(error) from None
        connection.timeout_s = self._reply_timeout_s

    def _connect(self, timeout_s: float) -> BlockingConnection:
        connected = connect_blocking(parse_address(self._address), timeout_s=timeout_s)
        return BlockingConnection(connected, self._address, self._access.tls)

    def _present_connection(self) -> BlockingConnection:
        if (connection := self._connection) is None:
            raise ConnectionAbortedError(_CLOSED)
        return connection

    def _exchange(self, commands: list[Words], result: StepResult) -> None:
        connection = self._present_connection()
        connection.collect([])  # fails if the node has ended the connection
        result.is_sent = True
        connection.send(commands)
        while len(result.replies) < len(commands):
            try:
                result.replies += map(with_exceptions, connection.replies(1))
            except TimeoutError:
                if not self._probe(result):
                    raise
            except ValueError:  # another thread has closed the socket
                raise ConnectionAbortedError(_CLOSED) from None

    def _is_busy(self) -> bool:
        try:
            with contextlib.closing(self._connect(PROBE_TIMEOUT_S)) as probe:
                probe.timeout_s = PROBE_TIMEOUT_S
                probe.shake_hands()
                login = [self._access.login] if self._access.login else []
                return bool(probe.call([*login, BUSY_QUERY])[-1] == 1)
        except self._FAILURES:
            return False

    def _send(self, commands: list[Words]) -> None:
        self._present_connection().send(commands)

    def _collect(self, replies: list[Any]) -> None:
        arrived: list[ReceivedReply] = []
        try:
            self._present_connection().collect(arrived)
        finally:
            replies += map(with_exceptions, arrived)

    def _fileno(self) -> int:
        return self._present_connection().fileno()


class AsyncClerkLink(_LinkBase, AsyncLink):
    def __init__(self, access: Access, settings: ClerkSettings) -> None:
        super().__init__(access, settings)
        self._connection: AsyncConnection | None = None
        self._arrived: list[ReceivedReply] = []
        self._failure: Exception | None = None

    @property
    def is_open(self) -> bool:
        return self._connection is not None

    async def close(self) -> None:
        if (connection := self._connection) is not None:
            self.abort()
            await asyncio.shield(connection.closed)

    def abort(self) -> None:
        """Closes the connection without waiting for its socket."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.abort()
            self.connection_lost(None)

    def replies_arrived(self, replies: list[ReceivedReply]) -> None:
        self._arrived += replies
        self.wake.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._failure = self._explained(error or ConnectionResetError(_CLOSED))
        self.wake.set()

    async def _open(self, address: str) -> None:
        self._address, self._arrived, self._failure = address, [], None
        connection = AsyncConnection(address, self._access.tls, self)
        await connection.open(timeout_s=self._connect_timeout_s)
        self._connection = connection
        if self._access.login:
            await self._send([list(self._access.login)])
            await self._await_replies(1, self._login_timeout_s)
            self._check_login(self._arrived.pop())

    async def _exchange(self, commands: list[Words], result: StepResult) -> None:
        await self._send(commands)
        result.is_sent = True
        while True:
            try:
                await self._await_replies(len(commands), self._reply_timeout_s)
                break
            except TimeoutError:
                if not await self._probe(result):
                    raise
        result.replies += map(with_exceptions, self._arrived)
        self._arrived.clear()

    async def _await_replies(self, count: int, silence_s: float) -> None:
        while len(self._arrived) < count:
            if self._failure is not None:
                raise self._failure
            self.wake.clear()
            async with asyncio.timeout(silence_s):
                await self.wake.wait()

    async def _is_busy(self) -> bool:
        try:
            reply = await ask(
                self._address, *BUSY_QUERY, access=self._access, timeout_s=PROBE_TIMEOUT_S
            )
        except NoAnswerError:
            return False
        return reply == 1

    async def _send(self, commands: list[Words]) -> None:
        if self._failure is not None or self._connection is None:
            raise self._failure or ConnectionAbortedError(_CLOSED)
        self._connection.send(encode_commands(commands))

    def _collect(self, replies: list[Any]) -> None:
        replies += map(with_exceptions, self._arrived)
        self._arrived.clear()
        if self._failure is not None:
            raise self._failure
