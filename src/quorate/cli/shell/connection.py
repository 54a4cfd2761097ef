"""The connection of `quorate shell` to one node."""

import contextlib
import select
from collections.abc import Iterator
from typing import Any, Self, TypeAlias, cast

from quorate.client.connection.access import Access
from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.clerk.connections import LOGIN_DELAY_US
from quorate.client.core.errors import AuthenticationError, TlsError, access_error_of
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import ErrorReply, SimpleString
from quorate.runtime.net.connecting import connect_blocking
from quorate.wire.resp_client import ReplyParser

ShellReply: TypeAlias = (
    "int | float | bytes | SimpleString | ErrorReply | list[ShellReply] "
    "| dict[Any, ShellReply] | tuple[ShellReply, ShellReply] | None"
)
"""A tuple is a member with its score or value, as `shapes` finds them."""

_CONNECT_TIMEOUT_S = 2.0


def reply_parser() -> ReplyParser:
    """Returns a parser that keeps what people want to see: statuses, and the bytes of errors."""

    def text(line: bytes) -> str:
        return line.decode(errors="surrogateescape")

    return ReplyParser(
        status=lambda line: SimpleString(text(line)),
        error=lambda line: ErrorReply(*text(line).split(" ", 1)),
    )


class ShellConnection:
    """A connection that executes one command at a time, in RESP3. A failed call closes it.

    Args:
        server: `HOST:PORT`.
        access: TLS and the login.
        timeout_s: how long the node may be silent in a call; by default without a limit.

    Attributes:
        needs_login: the node has refused the greeting, and waits for `AUTH`.

    Raises:
        OSError: the node cannot be reached, or refuses this client.
        ProtocolError: another program answers there.
    """

    def __init__(self, server: str, access: Access, *, timeout_s: float | None = None) -> None:
        connected = connect_blocking(parse_address(server), timeout_s=_CONNECT_TIMEOUT_S)
        self._connection = BlockingConnection(connected, server, access.tls, reply_parser())
        self._connection.timeout_s = _CONNECT_TIMEOUT_S
        with self._closed_on_failure():
            self._connection.shake_hands()
        try:
            if access.login:
                self._connection.timeout_s += LOGIN_DELAY_US / 1_000_000
                self.require(*access.login)
            greeting = self.call(b"HELLO", b"3")
        except ConnectionResetError as error:
            raise ConnectionResetError(
                "it ended the connection. If it is a node's address for the other nodes (--peer), "
                "give the one for clients (--client)"
            ) from error
        if access_error_of(greeting) is TlsError:
            self.close()
            raise PermissionError(str(greeting))
        self.needs_login = access_error_of(greeting) is AuthenticationError
        self._connection.timeout_s = timeout_s

    def call(self, *words: bytes) -> ShellReply:
        """Sends a command and returns its reply.

        Raises:
            OSError: the connection is lost; the command may have been executed.
            ProtocolError: the reply is malformed.
        """
        with self._closed_on_failure():
            self._connection.send([words])
        return self.receive()

    def require(self, *words: bytes) -> None:
        """Like `call`, but an error reply closes the connection and raises `PermissionError`."""
        if isinstance(reply := self.call(*words), ErrorReply):
            self.close()
            raise PermissionError(str(reply))

    def receive(self) -> ShellReply:
        """Returns the next reply or message; raises the errors of `call`."""
        with self._closed_on_failure():
            try:
                return cast("ShellReply", self._connection.replies(1)[0])
            except ConnectionResetError as error:
                if error.errno is not None:  # a reset, which the system has described
                    raise
                raise ConnectionResetError("it ended the connection") from error

    @property
    def is_open(self) -> bool:
        """Whether an idle connection can still be used: the node has not ended it."""
        return (
            self._connection.fileno() >= 0 and not select.select([self._connection], [], [], 0)[0]
        )

    def close(self) -> None:
        self._connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @contextlib.contextmanager
    def _closed_on_failure(self) -> Iterator[None]:
        """Closes the connection on an error or Ctrl-C: the next call must not get this reply."""
        try:
            yield
        except BaseException:
            self.close()
            raise
