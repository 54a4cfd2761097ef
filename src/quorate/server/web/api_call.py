"""The context of one web console API call, including its in-process connection to the node.

A call sends ordinary commands under the HTTP client's address. Logins, permissions, limits and
logging therefore work the same on the HTTP port as on the client port.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Any

import msgspec

from quorate.client.connection.access import Access
from quorate.node.calls.requests import EMPTY_QUERY, Read
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.server.clients.clients import Clients
from quorate.server.web.http_connection import HttpError, HttpRequest
from quorate.storage.store import Store
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command

MAX_REPLY_BYTES = 8 * 1024 * 1024
"""The maximum total size of one pipeline's replies. More would take too long to copy."""

TOO_LARGE = "that is too large for the page: use `quorate shell`"

Arguments = tuple[bytes | str | int, ...]

_EMPTY_READ = Read(EMPTY_QUERY)
_STATUSES = {
    "NOAUTH": HTTPStatus.UNAUTHORIZED,
    "WRONGPASS": HTTPStatus.UNAUTHORIZED,
    "NOPERM": HTTPStatus.FORBIDDEN,
    "ERR": HTTPStatus.CONFLICT,
    "WRONGTYPE": HTTPStatus.CONFLICT,
}


@dataclass(frozen=True, slots=True)
class ApiCall:
    """An API request that has passed the checks in `site`."""

    request: HttpRequest
    client: NodeClient
    """A connection to the node, logged in if the request has a login."""
    access: Access
    """The login and TLS for connections to other nodes."""
    node: Node
    """Only read from this, and only after a command on `client` has passed the permission check."""
    store: Store
    """Under the same restriction as `node`."""

    @property
    def user(self) -> bytes:
        return self.node.gateway.clients.user_name(self.client.id)

    async def check_admitted(self) -> None:
        """Raises `HttpError` unless the node accepts the client as one of its users."""
        await self.client.call("QUORATE.SERVERS")  # needs no permission

    def may(self, *calls: str, key: bytes = b"") -> bool:
        """Whether the user may make all of these calls, in which `KEY` stands for the key."""
        permits = partial(self.node.gateway.clients.permits, self.client.id)
        return all(
            permits([key if word == "KEY" else word.encode() for word in call.split()])
            for call in calls
        )

    def arguments[ArgumentsT: msgspec.Struct](self, shape: type[ArgumentsT]) -> ArgumentsT:
        """Decodes the request's body, or raises `HttpError`."""
        try:
            return msgspec.json.decode(self.request.body, type=shape)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"wrong arguments: {error}") from error


class NodeClient:
    """One connection to the node. Its calls raise `HttpError` if the node has ended it.

    Args:
        addresses: the HTTP client's address and the local one.
    """

    def __init__(self, clients: Clients, addresses: tuple[str, str]) -> None:
        self._clients = clients
        self._parser = ReplyParser()
        self._unsent = b""
        self._replies: list[ReceivedReply] = []
        self._reply_bytes = 0
        self._is_paused = False
        self._end: HttpError | None = None
        self._has_changed = asyncio.Event()
        self.id = clients.connected(self, addresses)
        """The connection's id, as in `CLIENT LIST`."""

    async def call(self, *arguments: bytes | str | int) -> Any:  # noqa: ANN401 - as `checked`
        """Returns the reply to a command, or raises `HttpError` if it is an error."""
        return checked((await self.pipeline(arguments))[0])

    async def pipeline(self, *commands: Arguments) -> list[ReceivedReply]:
        """Returns the replies to commands, errors included."""
        self._submit(b"".join(encode_command(*arguments) for arguments in commands))
        return await self._take_replies(len(commands))

    def submit(self, *arguments: bytes) -> None:
        """Sends a command; call `next_reply` before sending another one."""
        self._submit(encode_command(*arguments))

    async def next_reply(self) -> ReceivedReply:
        """Returns the reply to the submitted command, which may be an error."""
        return (await self._take_replies(1))[0]

    async def confirm_read(self) -> None:
        """Makes a linearizable read that needs no login, and drops its result."""
        asyncio.get_running_loop().call_soon(self._request_read)
        checked(await self.next_reply())

    def close(self) -> None:
        self.abort()
        asyncio.get_running_loop().call_soon(self._clients.lost, self.id)

    async def _take_replies(self, count: int) -> list[ReceivedReply]:
        while len(self._replies) < count:
            if self._end is not None:
                raise self._end
            self._has_changed.clear()
            await self._has_changed.wait()
        replies, self._replies, self._reply_bytes = self._replies, [], 0
        return replies

    def _submit(self, commands: bytes) -> None:
        self._unsent += commands
        # Run this outside the task, so that a node error reaches the event loop and stops the node.
        asyncio.get_running_loop().call_soon(self._feed)

    def _feed(self) -> None:
        while self._unsent and not self._is_paused and self._end is None:
            buffer = self._clients.read_buffer()
            data, self._unsent = self._unsent[: len(buffer)], self._unsent[len(buffer) :]
            buffer[: len(data)] = data
            self._clients.data(self.id, len(data))

    def _request_read(self) -> None:
        if self._end is None:
            self._clients.request(self.id, _EMPTY_READ, size=0)

    def _fail(self, status: HTTPStatus, text: str) -> None:
        self._end = self._end or HttpError(status, text)
        self._has_changed.set()

    # ------------------------------------------------------------------ `ClientConnection`

    def send(self, data: bytes) -> None:
        self._reply_bytes += len(data)
        if self._reply_bytes > MAX_REPLY_BYTES:
            self._fail(HTTPStatus.CONFLICT, TOO_LARGE)
        elif self._end is None:
            self._replies += self._parser.receive(data)
            self._has_changed.set()

    @property
    def unsent_bytes(self) -> int:
        """Always 0: replies are taken at once."""
        return 0

    def abort(self) -> None:
        """Fails the calls that have no reply."""
        self._fail(HTTPStatus.SERVICE_UNAVAILABLE, "the node has closed the connection: try again")

    close_when_sent = finish_when_sent = abort

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        asyncio.get_running_loop().call_soon(self._feed)


def checked(reply: ReceivedReply) -> Any:  # noqa: ANN401 - the command decides the shape
    """Returns a reply, or raises `HttpError` if it is an error."""
    if isinstance(reply, ErrorReply):
        raise http_error(reply)
    return reply


def http_error(reply: ErrorReply) -> HttpError:
    return HttpError(_STATUSES.get(reply.code, HTTPStatus.SERVICE_UNAVAILABLE), str(reply))
