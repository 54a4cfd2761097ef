"""One connection of a load: it sends requests, and pairs each reply with its request's time."""

import asyncio
from collections import deque
from typing import Protocol

from quorate.client.connection.access import Access
from quorate.client.connection.ask import NoAnswerError
from quorate.client.connection.asynchronous import AsyncConnection
from quorate.wire.resp_client import ReceivedReply, encode_command


class LoadListener(Protocol):
    def replies_arrived(self, connection: "LoadConnection", replies: list[ReceivedReply]) -> None:
        """Handles the replies to the first requests in `connection.waiting`, and removes them."""

    def connection_lost(self, connection: "LoadConnection") -> None:
        """Handles a lost connection: the requests in `connection.waiting` will get no reply."""


class LoadConnection:
    """A connection to one node.

    Attributes:
        server: `HOST:PORT`.
        waiting: when each unanswered request was due, in microseconds of `monotonic_us`.
    """

    def __init__(self, server: str, access: Access, listener: LoadListener) -> None:
        self.server = server
        self.waiting: deque[int] = deque()
        self._greeting = access.login or (b"PING",)
        self._greeted: asyncio.Future[ReceivedReply] = asyncio.get_running_loop().create_future()
        self._connection = AsyncConnection(server, access.tls, self)
        self._listener = listener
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
        self._connection.send(encode_command(*self._greeting))
        try:
            async with asyncio.timeout(timeout_s):
                reply = await self._greeted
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
        """Ends the connection without a call to the listener."""
        self._connection.abort()

    def replies_arrived(self, replies: list[ReceivedReply]) -> None:
        if not replies:
            return
        if len(replies) <= len(self.waiting):
            self._listener.replies_arrived(self, replies)
        elif not self._greeted.done():
            self._greeted.set_result(replies[0])
        else:
            self.connection_lost(None)

    def connection_lost(self, _: Exception | None, /) -> None:
        if self._is_open:
            self._listener.connection_lost(self)
        elif not self._greeted.done():
            self._greeted.set_result(None)
