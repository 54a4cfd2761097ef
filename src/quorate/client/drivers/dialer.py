"""Opens the connections that a core requests from its driver, with TLS if configured."""

import copy
import ssl
from collections.abc import Callable
from typing import NamedTuple, Self

from quorate.client.connection.blocking import BlockingConnection, ParserOfReplies
from quorate.client.core.engine.interface import Arguments
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.connecting import connect, connect_blocking
from quorate.runtime.tls.failures import tls_problem
from quorate.wire.resp_client import ReplyParser


class Dialed(NamedTuple):
    connection: BlockingConnection
    login: Arguments = ()
    """The `AUTH` command, if credentials are fetched separately for each connection."""


class Dialer:
    """Opens connections. Any exception while dialing counts as a failed connection attempt."""

    def __init__(
        self,
        tls: ssl.SSLContext | None,
        timeout_us: int,
        new_parser: Callable[[], ParserOfReplies] = ReplyParser,
    ) -> None:
        self._tls = tls
        self._timeout_s = timeout_us / 1e6
        self._new_parser = new_parser

    def with_parser(self, new_parser: Callable[[], ParserOfReplies]) -> Self:
        other = copy.copy(self)
        other._new_parser = new_parser  # noqa: SLF001 - of this class
        return other

    def tls(self) -> ssl.SSLContext | None:
        """Returns the TLS context for a new connection; None for plain text."""
        return self._tls

    def dial_blocking(self, server: str) -> Dialed:
        connected = connect_blocking(parse_address(server), timeout_s=self._timeout_s)
        return Dialed(BlockingConnection(connected, server, self.tls(), self._new_parser()))

    async def dial(self, server: str) -> Dialed:
        connected = await connect(parse_address(server), timeout_s=self._timeout_s)
        return Dialed(BlockingConnection(connected, server, self.tls(), self._new_parser()))

    def lasting_problem(self, error: Exception) -> str:
        """Describes an error that a retry cannot fix, as with TLS; empty for other errors."""
        return tls_problem(error)
