"""Links that are ordinary connections of redis-py, with its options for TLS and the login."""

import asyncio
import contextlib
import os
from collections.abc import Callable
from functools import cache
from typing import Any, ClassVar

import redis

from quorate.client.core.clerk.probes import BUSY_QUERY, PROBE_TIMEOUT_S
from quorate.client.core.pipelines.steps import StepResult, Words
from quorate.client.drivers.asynchronous import AsyncLink
from quorate.client.drivers.blocking import BlockingLink
from quorate.client.redis_py.errors import is_refusal
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

MAX_COLLECTED = 1000
"""The most messages that a subscriber's thread reads before it passes them on."""
_IDLE_READ_S = 3600.0  # older releases of redis-py cannot read without a timeout


class _RedisPyLink:
    """The part without I/O. It takes the class of redis-py's connections and its arguments."""

    _FAILURES: ClassVar[tuple[type[Exception], ...]] = (redis.RedisError,)

    def __init__(self, connection_class: type[Any], options: dict[str, Any]) -> None:
        super().__init__()
        self._connection_class = connection_class
        self._options = options
        self._connection: Any = None
        self._process = 0
        self._answered: Any = None  # the connection, while no call uses it

    @property
    def is_open(self) -> bool:
        return self._connection is not None and self._process == os.getpid()

    def _is_idle(self, connection: Any) -> bool:
        """Whether no call and no other process could take a further reply for its own."""
        return connection is self._answered and self._process == os.getpid()

    def _is_refusal(self, error: Exception) -> bool:
        return is_refusal(error)

    def _new_connection(self, address: str) -> Any:
        host, port = parse_address(address)
        made = self._connection_class(**self._options | {"host": host, "port": port})
        self._connection, self._process = made, os.getpid()
        return made

    def _new_probe(self) -> Any:
        """Returns a second connection to the same node; see `client.core.clerk.probes`."""
        timeout_s = min(PROBE_TIMEOUT_S, self._options["socket_timeout"])
        timeouts = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), timeout_s)
        silent = self._present_connection()
        address = {"host": silent.host, "port": silent.port}
        return self._connection_class(**self._options | timeouts | address)

    def _present_connection(self) -> Any:
        connection = self._connection
        if connection is None:
            raise redis.ConnectionError("the pool has closed the connection")
        return connection


class BlockingRedisPyLink(_RedisPyLink, BlockingLink):
    def close(self, final_requests: Callable[[], bytes] = bytes) -> None:
        """Closes the connection. An idle one first sends the requests, and awaits no reply."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connected = connection._sock  # noqa: SLF001 - redis-py's methods would connect again
            if connected and self._is_idle(connection) and (requests := final_requests()):
                with contextlib.suppress(OSError):
                    connected.send(requests)
            connection.disconnect()

    def _open(self, address: str) -> None:
        self._new_connection(address).connect()

    def _exchange(self, commands: list[Words], result: StepResult) -> None:
        self._answered = None
        connection = self._present_connection()
        if connection.can_read():
            raise redis.ConnectionError("the node has ended the connection")
        result.is_sent = True
        self._send(commands)
        while len(result.replies) < len(commands):
            try:
                result.replies.append(connection.read_response(disconnect_on_error=False))
            except redis.ResponseError as error:
                result.replies.append(error)
            except redis.TimeoutError:
                if not self._probe(result):
                    raise
            except (AttributeError, ValueError):  # how redis-py meets a `close` in another thread
                self._present_connection()
                raise
        self._answered = connection

    def _send(self, commands: list[Words]) -> None:
        connection = self._present_connection()
        connection.send_packed_command(connection.pack_commands(map(tuple, commands)))

    def _collect(self, replies: list[Any]) -> None:
        connection = self._present_connection()
        while len(replies) < MAX_COLLECTED and connection.can_read():
            try:
                replies.append(connection.read_response(push_request=True))
            except redis.ResponseError as error:
                replies.append(error)

    def _fileno(self) -> int:
        return int(self._present_connection()._sock.fileno())  # noqa: SLF001 - as kombu does

    def _is_busy(self) -> bool:
        probe = self._new_probe()
        try:
            probe.send_command(*BUSY_QUERY)
            return bool(probe.read_response() == 1)
        except redis.RedisError:
            return False
        finally:
            probe.disconnect()


class AsyncRedisPyLink(_RedisPyLink, AsyncLink):
    def __init__(self, connection_class: type, options: dict[str, Any]) -> None:
        super().__init__(_closing_at_once(connection_class), options)
        self._reader: asyncio.Task[redis.RedisError] | None = None  # from the first `Listen` on
        self._arrived: list[Any] = []

    async def close(self, final_requests: Callable[[], bytes] = bytes) -> None:
        """See `BlockingRedisPyLink.close`."""
        connection, self._connection = self._connection, None
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.cancel()
        if connection is not None:
            writer = connection._writer  # noqa: SLF001 - redis-py's methods would connect again
            try:
                if writer and self._is_idle(connection) and (requests := final_requests()):
                    with contextlib.suppress(RuntimeError):  # its socket or its loop is closed
                        writer.write(requests)
                    await asyncio.sleep(0)  # uvloop writes after this turn
            finally:
                await connection.disconnect()
        if reader is not None:
            await asyncio.wait([reader])

    async def _open(self, address: str) -> None:
        await self._new_connection(address).connect()

    async def _exchange(self, commands: list[Words], result: StepResult) -> None:
        self._answered = None
        connection = self._present_connection()
        can_read = getattr(connection, "can_read", None) or connection.can_read_destructive
        if await can_read():
            raise redis.ConnectionError("the node has ended the connection")
        result.is_sent = True
        await self._send(commands)
        while len(result.replies) < len(commands):
            try:
                result.replies.append(await connection.read_response(disconnect_on_error=False))
            except redis.ResponseError as error:
                result.replies.append(error)
            except redis.TimeoutError:
                if not await self._probe(result):
                    raise
        self._answered = connection

    async def _send(self, commands: list[Words]) -> None:
        packed = [encode_command(*arguments) for arguments in commands]
        await self._present_connection().send_packed_command(packed)

    def _collect(self, replies: list[Any]) -> None:
        if self._reader is None:
            self._arrived = []
            self._reader = asyncio.create_task(self._read(self._present_connection()))
            self._reader.add_done_callback(lambda _: self.wake.set())
        replies += self._arrived
        self._arrived.clear()
        if self._reader.done():
            raise self._reader.result()

    async def _read(self, connection: Any) -> redis.RedisError:
        """Reads until the connection fails; returns that failure."""
        options = {"timeout": _IDLE_READ_S, "disconnect_on_error": False, "push_request": True}
        while True:
            try:
                reply = await connection.read_response(**options)
            except redis.ResponseError as error:
                reply = error
            except redis.RedisError as error:
                return error
            if reply is not None:
                self._arrived.append(reply)
                self.wake.set()

    async def _is_busy(self) -> bool:
        probe = self._new_probe()
        try:
            await probe.send_command(*BUSY_QUERY)
            return bool(await probe.read_response() == 1)
        except redis.RedisError:
            return False
        finally:
            await probe.disconnect()


@cache
def _closing_at_once(connection_class: type[Any]) -> type[Any]:
    """Returns a subclass that closes without waiting for its node, also after a refused login.

    With TLS, redis-py alone would keep the socket open until the node has confirmed the end. A
    frozen node never does, and a program's event loop may stop before a healthy one has.
    """

    class Connection(connection_class):  # type: ignore[misc]
        async def disconnect(self, *_: Any, **__: Any) -> None:
            writer = getattr(self, "_writer", None)
            if writer is not None and not writer.is_closing():
                writer.transport.abort()
            await super().disconnect(nowait=True)

    return Connection
