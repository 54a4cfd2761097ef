"""Removes what a test has left in a running cluster, with ordinary commands."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Any, NamedTuple, Self

from quorate.client.connection.access import ANONYMOUS
from quorate.client.connection.ask import NoAnswerError, ServerConnection
from quorate.protocol.replies import ErrorReply

_TIMEOUT_S = 10.0
_OPEN_USER = (b"reset", b"on", b"nopass", b"~*", b"&*", b"+@all")


class CleanState(NamedTuple):
    """The settings and users of a new cluster. Its coroutines raise `NoAnswerError`.

    Attributes:
        settings: by client address, the result of `CONFIG GET *`.
        users: the result of `ACL LIST`.
    """

    settings: dict[str, dict[bytes, bytes]]
    users: list[bytes]

    @classmethod
    async def read(cls, servers: Sequence[str]) -> Self:
        """Reads the state of a cluster that no client has used yet."""
        settings, users = {}, []
        for server in servers:
            async with _connected(server) as node:
                await _call(node, b"FLUSHALL")  # the first write sets the default of `maxmemory`
                settings[server] = await _read_settings(node)
                users = await _call(node, b"ACL", b"LIST")
        return cls(settings, users)

    async def restore(self) -> None:
        """Ends all connections; removes data, feeds, scripts, functions, users and statistics."""
        async with contextlib.AsyncExitStack() as stack:
            nodes = [await stack.enter_async_context(_connected(at)) for at in self.settings]
            await self._restore_users(nodes[0])
            for node in nodes:
                await _call(node, b"CLIENT", b"KILL", b"SKIPME", b"YES")
            # Through every node: only a node's own writes are sure to follow those that it holds.
            for node, settings in zip(nodes, self.settings.values(), strict=True):
                await _call(node, b"FLUSHALL")
                await _restore_settings(node, settings)
            for stream, *_ in await _call(nodes[0], b"QUORATE.FEED", b"LIST"):
                await _call(nodes[0], b"QUORATE.FEED", b"DEL", stream)
            await _call(nodes[0], b"SCRIPT", b"FLUSH")
            await _call(nodes[0], b"FUNCTION", b"FLUSH")
            for node in nodes:
                await _call(node, b"ACL", b"LOG", b"RESET")
                await _call(node, b"SLOWLOG", b"RESET")
                await _call(node, b"LATENCY", b"RESET")
                await _call(node, b"CONFIG", b"RESETSTAT")

    async def _restore_users(self, node: ServerConnection) -> None:
        if await _call(node, b"ACL", b"LIST") == self.users:
            return
        await _call(node, b"ACL", b"SETUSER", b"default", *_OPEN_USER)
        for name in await _call(node, b"ACL", b"USERS"):
            if name != b"default":
                await _call(node, b"ACL", b"DELUSER", name)


async def _restore_settings(node: ServerConnection, wanted: dict[bytes, bytes]) -> None:
    present = await _read_settings(node)
    for name, value in wanted.items():
        if present[name] != value:
            await _call(node, b"CONFIG", b"SET", name, value)


async def _read_settings(node: ServerConnection) -> dict[bytes, bytes]:
    reply = await _call(node, b"CONFIG", b"GET", b"*")
    return dict(zip(reply[::2], reply[1::2], strict=True))


@contextlib.asynccontextmanager
async def _connected(server: str) -> AsyncIterator[ServerConnection]:
    with contextlib.closing(ServerConnection(server, ANONYMOUS, timeout_s=_TIMEOUT_S)) as node:
        await node.open()
        yield node


async def _call(node: ServerConnection, *command: bytes) -> Any:  # noqa: ANN401 - by command
    node.submit(*command)
    reply = await node.next_reply()
    if isinstance(reply, ErrorReply):
        raise NoAnswerError(f"{command[0].decode()} has failed: {reply}")
    return reply
