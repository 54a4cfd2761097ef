"""The connection class that replaces redis-py's own in the pools of `quorate.asyncio.Redis`."""

import inspect
import math
import threading
import weakref
from typing import Any

from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import Words
from quorate.client.drivers.asynchronous import AsyncDriver, run_call
from quorate.client.drivers.subscribers import AsyncSubscriber
from quorate.client.redis_py.connection import OnceConnection


class AsyncOnceConnection(OnceConnection[AsyncDriver[CommandLink]]):
    def __init__(self, **options: Any) -> None:
        super().__init__(AsyncDriver, threading.get_ident(), **options)
        # Without this finalizer, the event loop would keep a dropped connection's links alive.
        weakref.finalize(self, self._caller.close).atexit = False
        self._subscriber: AsyncSubscriber | None = None

    @property
    def is_connected(self) -> bool:
        return self._caller.has_links or self._subscriber is not None

    async def connect(self) -> None:
        """Drops the previous user's unread replies. Connecting is deferred to the next call."""
        self._state.forget_failures()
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
        for link in self._caller.close():
            await link.flush()

    async def send_command(self, *arguments: Any, **_: Any) -> None:
        await self.send_packed_command(self.pack_command(*arguments))

    async def send_packed_command(self, commands: list[Words], *_: Any, **__: Any) -> None:
        try:
            if self._is_for_subscriber(commands):
                if failure := (await self._present_subscriber().submit(commands[0])).failure:
                    raise failure
            else:
                self._begin_call()
                self._add_replies(commands, await run_call(self._caller, commands))
        except ClerkError as error:
            raise self.error_for(error) from None

    def _present_subscriber(self) -> AsyncSubscriber:
        if self._subscriber is None or self._subscriber.is_closed:
            core = self._new_subscriptions()
            self._subscriber = AsyncSubscriber(core, self.dialer, self.route.cluster)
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
            if subscriber.is_closed and subscriber is self._subscriber:  # after a fork
                await self.disconnect()
            if not self._replies and not subscriber.is_closed:
                return None
        reply = self._next_reply(disable_decoding=disable_decoding)
        handler = options.get("push_request") and isinstance(reply, list) and self._push_handler()
        return await _awaited(handler(reply)) if handler else reply


async def _awaited(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result
