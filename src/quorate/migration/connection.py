"""The blocking connection that a live import uses to talk to the source Redis server."""

from typing import Any

from quorate.client.connection.access import Access
from quorate.client.connection.blocking import BlockingConnection
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.connecting import connect_blocking
from quorate.runtime.tls.failures import tls_problem
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReplyParser
from quorate.wire.resp_limits import ReplyLimits

CONNECT_TIMEOUT_S = 5.0
_LIMITS = ReplyLimits(max_reply_bytes=2**50)
"""Effectively unlimited, because `DUMP` returns a whole collection in one reply."""


class ReplyError(Exception):
    """An error reply. The message starts with the error code."""


class LoginRefusedError(OSError):
    """The server has answered `AUTH` with an error."""


def is_refusal(error: OSError) -> bool:
    """Whether a login or TLS has failed, so that another attempt would fail too."""
    return isinstance(error, LoginRefusedError) or bool(tls_problem(error))


def reason_of(error: OSError) -> str:
    if isinstance(error, TimeoutError) and "handshake" in str(error):
        return "it does not answer the handshake, so perhaps it does not speak TLS"
    return tls_problem(error) or error.strerror or str(error)


class ImportConnection(BlockingConnection):
    """A connection that logs in when it is created.

    Any method may raise `OSError`, after which the connection is unusable. `timeout_s` is how long
    the server may stay silent. An error reply is returned as a `ReplyError`.
    """

    def __init__(self, address: str, access: Access, timeout_s: float) -> None:
        connected = connect_blocking(parse_address(address), timeout_s=CONNECT_TIMEOUT_S)
        parser = ReplyParser(_LIMITS, error=lambda line: ReplyError(line.decode(errors="replace")))
        super().__init__(connected, address, access.tls, parser)
        self.timeout_s = timeout_s
        # If no username was given, send only the password, as Redis before version 6 expects.
        login = access.login if access.username or not access.login else (b"AUTH", access.login[-1])
        try:
            self.shake_hands()
            reply = self.call([login])[0] if login else None
        except OSError:
            self.close()
            raise
        if isinstance(reply, ReplyError):
            self.close()
            raise LoginRefusedError(str(reply))

    def replies(self, count: int) -> list[Any]:
        try:
            return super().replies(count)
        except ProtocolError:
            raise ConnectionError("it does not speak the Redis protocol") from None
