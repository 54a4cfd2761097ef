"""Sends commands to specific nodes, for tools that inspect a cluster.

Unlike a Clerk, this module neither looks for the leader nor retries commands.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Iterator, Sequence

import msgspec

from quorate.client.connection.access import ANONYMOUS, Access
from quorate.client.connection.asynchronous import AsyncConnection
from quorate.client.core.errors import access_error_of
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.runtime.tls.failures import tls_problem
from quorate.wire.cluster_identity import ClusterIdentity
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply, encode_command

_AT_LOGIN = " at the login, which is slow after wrong passwords"
NO_NODE = "is not a Quorate node: something else answers there"
_CLOSED = "it closed the connection"
_CLOSED_AT_ONCE = (
    f"{_CLOSED}. If this is a node's peer address (--peer), give the one for clients "
    "(--client), or the admin= address of an embedded node"
)

_decode_status = msgspec.json.Decoder(NodeStatus).decode


class NoAnswerError(Exception):
    """The node did not answer in time, or is not a Quorate node."""


class AccessRefusedError(NoAnswerError):
    """The node rejected the login or denied a permission, or TLS with the node cannot work."""


class UncheckedLoginError(NoAnswerError):
    """The node runs, but cannot check the login now."""


async def ask(
    server: str, *arguments: bytes, timeout_s: float, access: Access = ANONYMOUS
) -> ReceivedReply:
    """Sends one command to one node and returns its reply, which may be an error reply.

    Args:
        server: `HOST:PORT`.
        arguments: the command's name and its arguments.
        timeout_s: the time allowed for connecting and the whole reply.
        access: TLS and the login.

    Raises:
        AccessRefusedError: access was refused, so the command was not executed.
        NoAnswerError: no reply came.
    """
    deadline = asyncio.get_running_loop().time() + timeout_s
    with contextlib.closing(ServerConnection(server, access, timeout_s=timeout_s)) as connection:
        await connection.open()
        connection.submit(*arguments)
        return await connection.next_reply(deadline)


class ServerConnection:
    """A connection to one node. Its coroutines raise the errors of `ask`.

    Args:
        server: `HOST:PORT`.
        access: TLS and the login.
        timeout_s: the time allowed for connecting and logging in, and again for each reply.
    """

    def __init__(self, server: str, access: Access, *, timeout_s: float) -> None:
        self._server = server
        self._access = access
        self._timeout_s = timeout_s
        self._connection: AsyncConnection | None = None
        self._unsent: list[bytes] = []
        self._replies: deque[ReceivedReply] = deque()
        self._changed = asyncio.Event()
        self._failure: Exception | None = None
        self._is_logging_in = False
        self._has_replied = False

    async def open(self) -> None:
        """Connects and logs in."""
        deadline = asyncio.get_running_loop().time() + self._timeout_s
        with self._explained_errors():
            connection = AsyncConnection(self._server, self._access.tls, self)
            await connection.open(timeout_s=self._timeout_s)
            self._connection = connection
        # Send the login alone. If it were rejected, a pipelined command would run as `default`.
        if self._access.login:
            self._is_logging_in = True
            self.submit(*self._access.login)
            reply = await self.next_reply(deadline)
            if isinstance(reply, ErrorReply):
                raise UncheckedLoginError(f"{self._server} did not check the login: {reply}")
            self._is_logging_in = False

    def submit(self, *arguments: bytes) -> None:
        """Queues a command. The queue is sent when `next_reply` has to wait."""
        self._unsent.append(encode_command(*arguments))

    async def next_reply(self, deadline: float | None = None) -> ReceivedReply:
        """Returns the next reply. `deadline`, in event loop time, overrides the timeout."""
        if not self._replies:
            deadline = deadline or asyncio.get_running_loop().time() + self._timeout_s
            with self._explained_errors():
                async with asyncio.timeout_at(deadline):
                    await self._receive_replies()
        reply = self._replies.popleft()
        if access_error_of(reply) is not None:
            raise AccessRefusedError(f"{self._server} refuses: {reply!s}")
        return reply

    def close(self) -> None:
        """Ends the connection at once. Commands that have not reached the node are dropped."""
        if self._connection is not None:
            self._connection.abort()

    def replies_arrived(self, replies: list[ReceivedReply]) -> None:
        if self._replies and self._connection is not None:  # the caller is behind
            self._connection.pause_reading()
        self._replies += replies
        self._has_replied |= bool(replies)
        self._changed.set()

    def connection_lost(self, error: Exception | None) -> None:
        closed = _CLOSED if self._has_replied else _CLOSED_AT_ONCE
        self._failure = error or ConnectionResetError(closed)
        self._changed.set()

    async def _receive_replies(self) -> None:
        assert self._connection is not None
        if self._unsent:
            self._connection.send(b"".join(self._unsent))
            self._unsent.clear()
        self._connection.resume_reading()
        while not self._replies:
            if self._failure is not None:
                raise self._failure
            self._changed.clear()
            await self._changed.wait()

    @contextlib.contextmanager
    def _explained_errors(self) -> Iterator[None]:
        server = self._server
        try:
            yield
        except TimeoutError as error:
            silence = f"{server} did not answer within {round(self._timeout_s, 1):g} s"
            if self._connection is not None and self._connection.is_in_handshake:
                raise NoAnswerError(f"{silence} in the TLS handshake") from error
            if self._is_logging_in:
                raise UncheckedLoginError(f"{silence}{_AT_LOGIN}") from error
            raise NoAnswerError(silence) from error
        except OSError as error:
            if problem := tls_problem(error):
                raise AccessRefusedError(f"{server} cannot be used with TLS: {problem}") from error
            raise NoAnswerError(f"{server} did not answer: {error.strerror or error}") from error
        except ProtocolError as error:
            raise NoAnswerError(f"{server} {NO_NODE}") from error


def command_to_member(member: int | None, *command: bytes) -> tuple[bytes, ...]:
    """Wraps a command so that a node relays it to `member`, unless `member` is None."""
    return command if member is None else (b"QUORATE.ASK", b"%d" % member, *command)


async def read_status(
    server: str, *, timeout_s: float, member: int | None = None, access: Access = ANONYMOUS
) -> NodeStatus:
    """Returns the status of a node, or of another member that this node asks.

    Args:
        server: `HOST:PORT`.
        timeout_s: the time allowed for the whole answer.
        member: the id of the other member; None for the node itself.
        access: TLS and the login.

    Raises:
        NoAnswerError: it cannot be reached, or is not a Quorate node; the text says which.
    """
    command = command_to_member(member, b"QUORATE.STATUS")
    reply = await ask(server, *command, timeout_s=timeout_s, access=access)
    if member is not None and isinstance(reply, ErrorReply):
        raise NoAnswerError(f"{server} cannot ask node {member}: {reply.text}")
    status = parse_status(reply) if isinstance(reply, bytes) else None
    if status is None:
        raise NoAnswerError(f"{server} {NO_NODE}")
    return status


async def ask_status(
    server: str, *, timeout_s: float, member: int | None = None, access: Access = ANONYMOUS
) -> NodeStatus | None:
    """Returns the status as `read_status` does; None if there is no answer."""
    try:
        return await read_status(server, timeout_s=timeout_s, member=member, access=access)
    except NoAnswerError:
        return None


def parse_status(reply: bytes) -> NodeStatus | None:
    """Decodes an answer to `QUORATE.STATUS`; returns None if it is not a status."""
    try:
        return _decode_status(reply)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None


async def ask_statuses(
    servers: Sequence[str], *, timeout_s: float, access: Access = ANONYMOUS
) -> list[NodeStatus | None]:
    """Asks all nodes at the same time; returns their statuses in the order of `servers`."""
    return await asyncio.gather(
        *(ask_status(server, timeout_s=timeout_s, access=access) for server in servers)
    )


def cluster_of(status: NodeStatus) -> ClusterIdentity:
    return ClusterIdentity(status.cluster_id, status.cluster_identity)


def leader_among(statuses: Sequence[NodeStatus | None]) -> NodeStatus | None:
    """Returns the leader: the one with the latest term, if several claim to lead."""
    leaders = [status for status in statuses if status is not None and status.role == "leader"]
    return max(leaders, key=lambda status: status.term, default=None)
