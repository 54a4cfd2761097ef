"""The connections in the pools of `quorate.asyncio.Redis`."""

import inspect
import math
from typing import Any

from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.steps import Words
from quorate.client.drivers.asynchronous import SubscriberTask, execute
from quorate.client.redis_py.connection import OnceConnection
from quorate.client.redis_py.errors import for_redis_py
from quorate.client.redis_py.links import AsyncRedisPyLink


class AsyncOnceConnection(OnceConnection):
    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._link = AsyncRedisPyLink(self._link_class, self._options)
        self._subscriber: SubscriberTask | None = None

    @property
    def is_connected(self) -> bool:
        return self._link.is_open or self._subscriber is not None

    async def connect(self) -> None:
        """Drops the replies that the last user has not read. The next call connects."""
        if self._subscriber is None:
            self._replies.clear()
            try:
                for callback in self._take_connect_callbacks():
                    await _awaited(callback(self))
            except BaseException:
                await self.disconnect()  # the next use tries again
                raise

    async def disconnect(self, *_: Any, **__: Any) -> None:
        self._note_disconnect()
        subscriber, self._subscriber = self._subscriber, None
        if subscriber is not None:
            await subscriber.close()
        await self._link.close(self._close_sessions)

    async def send_command(self, *arguments: Any, **_: Any) -> None:
        await self.send_packed_command(self.pack_command(*arguments))

    async def send_packed_command(self, commands: list[Words], *_: Any, **__: Any) -> None:
        try:
            if self._is_for_subscriber(commands):
                if failure := (await self._present_subscriber().submit(commands[0])).failure:
                    raise failure
            else:
                call = self._begin(commands, is_linked=self._link.is_open)
                self._replies += await execute(call, self._state, self._link)
        except ClerkError as error:
            raise for_redis_py(error) from None

    def _present_subscriber(self) -> SubscriberTask:
        if self._subscriber is None or self._subscriber.is_closed:
            self._subscriptions = self._state.new_subscriber()
            link = AsyncRedisPyLink(self._link_class, self._options)
            self._subscriber = SubscriberTask(self._subscriptions, link)
        return self._subscriber

    async def can_read(self, *_: Any, **__: Any) -> bool:
        return bool(self._replies) or (self._subscriber is not None and self._subscriber.has_unread)

    can_read_destructive = can_read  # its name before redis-py 8

    async def read_response(
        self,
        disable_decoding: bool = False,
        timeout: float | None = None,  # noqa: ASYNC109 - as in redis-py
        **options: Any,
    ) -> Any:
        subscriber = self._subscriber
        if subscriber is not None and not self._replies:
            self._add_received(await subscriber.take(None if timeout == math.inf else timeout))
            if subscriber.is_closed and subscriber is self._subscriber:  # its task has failed
                await self.disconnect()
            if not self._replies and not subscriber.is_closed:
                return None
        reply = self._next_reply(disable_decoding=disable_decoding)
        handler = options.get("push_request") and isinstance(reply, list) and self._push_handler()
        return await _awaited(handler(reply)) if handler else reply


async def _awaited(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result
