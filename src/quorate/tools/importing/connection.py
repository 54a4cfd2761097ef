"""A blocking connection to a Redis or a node."""

import socket
from typing import Any

import hiredis

from quorate.client.connection.access import Access, tls_problem
from quorate.client.core.pipelines.steps import Words
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.connecting import connect_blocking
from quorate.wire.resp_client import encode_command

CONNECT_TIMEOUT_S = 5.0
_READ_BYTES = 1024 * 1024


class LoginRefusedError(OSError):
    """The server has answered `AUTH` with an error."""


def is_refusal(error: OSError) -> bool:
    """Whether a login or TLS has failed, so that another attempt would fail too."""
    return isinstance(error, LoginRefusedError) or bool(tls_problem(error))


def reason_of(error: OSError) -> str:
    if isinstance(error, TimeoutError) and "handshake" in str(error):
        return "it does not answer the handshake, so perhaps it does not speak TLS"
    return tls_problem(error) or error.strerror or str(error)


class Connection:
    """Connects and logs in. All methods raise `OSError`, and then the connection is of no use.

    Args:
        address: `HOST:PORT`.
        access: TLS and the login.
        timeout_s: the longest silence of the server.
    """

    def __init__(self, address: str, access: Access, timeout_s: float) -> None:
        place = parse_address(address)
        self._reader = hiredis.Reader()
        self._socket = connect_blocking(place, timeout_s=CONNECT_TIMEOUT_S)
        try:
            self._socket.settimeout(timeout_s)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if access.tls is not None:
                self._socket = access.tls.wrap_socket(
                    self._socket, server_hostname=place.certified_name
                )
            if access.login:
                # Without a user, as Redis before release 6 expects it.
                login = access.login if access.username else (b"AUTH", access.login[-1])
                (reply,) = self.call([list(login)])
                if isinstance(reply, Exception):
                    raise LoginRefusedError(str(reply))
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        self._socket.close()

    def set_timeout(self, timeout_s: float) -> None:
        self._socket.settimeout(timeout_s)

    def call(self, commands: list[Words]) -> list[Any]:
        """Returns a reply to each command. An error is a `hiredis.ReplyError`."""
        self.send(commands)
        return self.replies(len(commands))

    def send(self, commands: list[Words]) -> None:
        self._socket.sendall(b"".join([encode_command(*arguments) for arguments in commands]))

    def replies(self, count: int) -> list[Any]:
        replies: list[Any] = []
        while len(replies) < count:
            try:
                reply = self._reader.gets()
            except hiredis.ProtocolError:
                raise ConnectionError("it does not speak the protocol of Redis") from None
            if reply is False:
                self._reader.feed(self.receive())
            else:
                replies.append(reply)
        return replies

    def receive(self) -> bytes:
        """Returns the next bytes, unparsed."""
        if data := self._socket.recv(_READ_BYTES):
            return data
        raise ConnectionResetError("it has closed the connection")
