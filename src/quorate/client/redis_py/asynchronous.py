"""`quorate.asyncio.Redis`."""

import asyncio
from typing import Any, Self, cast

import redis.asyncio

from quorate.client.core.clerk.probes import BUSY_QUERY
from quorate.client.core.pipelines.steps import Exchange, OpenLink, Pause, Step, StepResult, Words
from quorate.client.redis_py.connection import OnceConnection
from quorate.client.redis_py.errors import is_refusal
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S, adopt, split_url
from quorate.wire.resp_client import encode_command


class AsyncOnceConnection(OnceConnection):
    async def connect(self) -> None:
        """Drops the replies that the last user has not read. The next call connects."""
        self._replies.clear()

    async def disconnect(self, *_: Any, **__: Any) -> None:
        self._was_disconnected = True
        await self._close_link()

    async def _close_link(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            await _close(link)

    async def can_read(self, *_: Any, **__: Any) -> bool:
        return bool(self._replies)

    can_read_destructive = can_read  # its name before redis-py 8

    async def send_command(self, *arguments: Any, **_: Any) -> None:
        await self.send_packed_command(self.pack_command(*arguments))

    async def send_packed_command(self, commands: list[Words], *_: Any, **__: Any) -> None:
        call, result = self._begin(commands), None
        try:
            while (step := self._advance(call, result)) is not None:
                result = await self._carry_out(step)
        except BaseException:
            call.close()
            await self.disconnect()
            raise

    async def read_response(self, disable_decoding: bool = False, **_: Any) -> Any:
        return self._next_reply(disable_decoding=disable_decoding)

    async def _carry_out(self, step: Step) -> StepResult:
        result = StepResult()
        try:
            match step:
                case Exchange(commands):
                    await self._exchange(commands, result)
                case OpenLink(address):
                    await self._close_link()
                    await self._new_link(address).connect()
                case Pause(duration_us):
                    await asyncio.sleep(duration_us / 1e6)
        except redis.RedisError as error:
            result.failure, result.is_refusal = error, is_refusal(error)
        return result

    async def _exchange(self, commands: list[Words], result: StepResult) -> None:
        link = self._present_link()
        can_read = getattr(link, "can_read", None) or link.can_read_destructive
        if await can_read():
            raise redis.ConnectionError("the node has ended the connection")
        result.is_sent = True
        await link.send_packed_command([encode_command(*arguments) for arguments in commands])
        while len(result.replies) < len(commands):
            try:
                result.replies.append(await link.read_response(disconnect_on_error=False))
            except redis.ResponseError as error:
                result.replies.append(error)
            except redis.TimeoutError:
                if not await self._is_busy(link):
                    raise

    async def _is_busy(self, link: Any) -> bool:
        probe = self._new_probe(link)
        try:
            await probe.send_command(*BUSY_QUERY)
            return bool(await probe.read_response() == 1)
        except redis.RedisError:
            return False
        finally:
            await _close(probe)


async def _close(link: Any) -> None:
    """Closes a link without waiting for its node.

    With TLS, redis-py alone would keep the socket open until the node has confirmed the end. A
    frozen node never does, and a program's event loop may stop before a healthy one has.
    """
    writer = getattr(link, "_writer", None)
    if writer is not None and not writer.is_closing():
        writer.transport.abort()
    await link.disconnect(nowait=True)


class Redis(redis.asyncio.Redis):
    """`redis.asyncio.Redis` for a Quorate cluster; see `quorate.Redis`."""

    def __init__(self, *, retry_timeout: float | None = RETRY_TIMEOUT_S, **options: Any) -> None:
        super().__init__(**options)
        adopt(self.connection_pool, AsyncOnceConnection, retry_timeout)

    @classmethod
    def from_url(cls, url: str, *arguments: Any, **options: Any) -> Self:
        """As in redis-py; the URL may have several nodes: `redis://db1:7001,db2:7001/0`."""
        url, hosts = split_url(url)
        return cast("Self", super().from_url(url, *arguments, **options | hosts))
