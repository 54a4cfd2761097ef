"""The connection of `quorate shell` to one server."""

import contextlib
import select
from collections.abc import Iterator
from typing import Self

from quorate.cli.shell.replies import ReceivedReply, read_reply
from quorate.client.connection.access import Access
from quorate.client.core.clerk.connections import LOGIN_DELAY_US
from quorate.client.core.errors import AuthenticationError, TlsError, access_error_of
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import ErrorReply
from quorate.runtime.net.connecting import connect_blocking
from quorate.runtime.net.tcp import keep_alive
from quorate.wire.resp_client import encode_command

_CONNECT_TIMEOUT_S = 2.0


class Connection:
    """A connection that executes one command at a time, in RESP3. A failed call closes it.

    Args:
        server: `HOST:PORT`.
        access: TLS and the login.

    Attributes:
        needs_login: the server has refused the greeting, and waits for `AUTH`.

    Raises:
        OSError: the server cannot be reached, or refuses this client.
        ProtocolError: another program answers there.
    """

    def __init__(self, server: str, access: Access) -> None:
        address = parse_address(server)
        self._socket = connect_blocking(address, timeout_s=_CONNECT_TIMEOUT_S)
        self._socket.settimeout(_CONNECT_TIMEOUT_S)
        if access.tls is not None:
            name = address.certified_name
            self._socket = access.tls.wrap_socket(self._socket, server_hostname=name)
        self._stream = self._socket.makefile("rb")
        try:
            if access.login:
                self._socket.settimeout(_CONNECT_TIMEOUT_S + LOGIN_DELAY_US / 1_000_000)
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
        self._socket.settimeout(None)  # a command may wait as long as it wants
        keep_alive(self._socket)

    def call(self, *words: bytes) -> ReceivedReply:
        """Sends a command and returns its reply.

        Raises:
            OSError: the connection is lost; the command may have been executed.
            ProtocolError: the reply is malformed.
        """
        with self._closed_on_failure():
            self._socket.sendall(encode_command(*words))
            return read_reply(self._stream)

    def require(self, *words: bytes) -> None:
        """Does as `call`, but an error reply closes the connection and raises `PermissionError`."""
        if isinstance(reply := self.call(*words), ErrorReply):
            self.close()
            raise PermissionError(str(reply))

    def receive(self) -> ReceivedReply:
        """Returns the next reply or message; raises the errors of `call`."""
        with self._closed_on_failure():
            return read_reply(self._stream)

    @property
    def is_open(self) -> bool:
        """Whether an idle connection can still be used: the server has not ended it."""
        return self._socket.fileno() >= 0 and not select.select([self._socket], [], [], 0)[0]

    def close(self) -> None:
        self._stream.close()
        self._socket.close()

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
