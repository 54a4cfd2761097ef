"""Opens connections for `quorate.Redis` as redis-py would with the same options.

The dialer covers everything before the Redis handshake, such as TLS and fetching credentials.
"""

import asyncio
import contextlib
import os
import socket
import ssl
from functools import partial
from pathlib import Path
from typing import Any

import redis
import redis.asyncio

from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.errors import TlsError, access_error_of
from quorate.client.core.pipelines.replies import FastParser
from quorate.client.drivers.dialer import Dialed, Dialer
from quorate.client.redis_py.errors import parse_error
from quorate.protocol.addresses import is_loopback, parse_address
from quorate.runtime.net.connecting import connect, connect_blocking
from quorate.runtime.tls.failures import tls_problem


class RedisPyDialer(Dialer):
    """A dialer that is configured with a redis-py connection class and its arguments.

    Each attempt creates a new instance of that class, so it picks up renewed certificates and
    credentials.
    """

    def __init__(self, link_class: type[Any], options: dict[str, Any], timeout_us: int) -> None:
        super().__init__(None, timeout_us, partial(FastParser, parse_error))
        self.program_error: Exception | None = None
        """The latest error that a retry cannot fix, if it came from the application's
        credential provider or `redis_connect_func`.
        """
        self._link_class = link_class
        timeouts = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), self._timeout_s)
        self._options: dict[str, Any] = (
            options | timeouts | {"retry": None, "health_check_interval": 0}
        )

    def dial_blocking(self, server: str) -> Dialed:
        plain = self._plain_connection(server)
        provider, tls = plain.credential_provider, None
        login = login_of(plain, *provider.get_credentials()) if provider else ()
        # An asyncio connection is dialed from a thread after its event loop has ended.
        if not isinstance(plain, redis.connection.AbstractConnection):
            tls = _context_of(plain)
            connected = connect_blocking(parse_address(server), timeout_s=self._timeout_s)
        elif plain.redis_connect_func is None:
            connected = plain._connect()  # type: ignore[no-untyped-call]  # noqa: SLF001 - with its TLS
        else:
            self._check_plain_text(server)
            plain.connect()  # type: ignore[no-untyped-call]
            connected = vars(plain)["_sock"]
            vars(plain)["_sock"] = None
            used = BlockingConnection(connected, server, tls, self._new_parser(), may_log_in=True)
            return Dialed(used, login)
        return Dialed(BlockingConnection(connected, server, tls, self._new_parser()), login)

    async def dial(self, server: str) -> Dialed:
        plain = self._plain_connection(server)
        provider, tls = plain.credential_provider, _context_of(plain)
        login: Arguments = ()
        if hasattr(provider, "get_credentials_async"):
            login = login_of(plain, *await provider.get_credentials_async())
        elif provider:
            login = login_of(plain, *provider.get_credentials())
        if plain.redis_connect_func is None:
            connected = await connect(parse_address(server), timeout_s=self._timeout_s)
            return Dialed(BlockingConnection(connected, server, tls, self._new_parser()), login)
        await asyncio.to_thread(self._check_plain_text, server)
        await plain.connect()
        return Dialed(BlockingConnection(_relayed(plain), server, None, self._new_parser()), login)

    def lasting_problem(self, error: Exception) -> str:
        for cause in (error, error.__context__):
            if isinstance(cause, ssl.SSLError) and tls_problem(cause):
                self.program_error = None
                return f"Error {cause.errno} connecting to the node. {cause}."
        may_pass = isinstance(error, OSError | redis.ConnectionError | redis.TimeoutError)
        if may_pass and not isinstance(error, redis.AuthenticationError):
            return ""
        self.program_error = error
        return repr(error)

    def _check_plain_text(self, server: str) -> None:
        """Raises if a `redis_connect_func` would send its login to a node that requires TLS."""
        has_tls = issubclass(self._link_class, redis.SSLConnection | redis.asyncio.SSLConnection)
        if has_tls or is_loopback(server):
            return
        connected = connect_blocking(parse_address(server), timeout_s=self._timeout_s)
        with contextlib.closing(BlockingConnection(connected, server, None)) as connection:
            connection.timeout_s = self._timeout_s
            (reply,) = connection.call([[b"RESET"]])
        if access_error_of(reply) is TlsError:
            raise redis.AuthenticationError(f"{server}: {reply}")

    def _plain_connection(self, server: str) -> Any:
        for option in ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"):
            if (path := os.fsdecode(self._options.get(option) or "")) and not Path(path).exists():
                raise OSError(f"check {option}: {path} does not exist")  # `ssl` names no file
        host, port = parse_address(server)
        return self._link_class(**self._options | {"host": host, "port": port})


def login_of(plain: Any, *credentials: Any) -> Arguments:
    """Returns the `AUTH` command that this redis-py connection would send."""
    if len(credentials) == 1 and str(plain.protocol) == "3":
        credentials = ("default", *credentials)
    return (b"AUTH", *[bytes(plain.encoder.encode(each)) for each in credentials])


def _context_of(plain: Any) -> ssl.SSLContext | None:
    return plain.ssl_context.get() if hasattr(plain, "ssl_context") else None


_RELAYED_BYTES = 64 * 1024
_relays: set[asyncio.Task[None]] = set()


def _relayed(plain: Any) -> socket.socket:
    """Returns a socket that relays to the asyncio streams prepared by a `redis_connect_func`."""
    loop, (ours, theirs) = asyncio.get_running_loop(), socket.socketpair()
    ours.setblocking(False)
    reader, writer = plain._reader, plain._writer  # noqa: SLF001 - they may be encrypted

    async def send() -> None:
        with contextlib.suppress(OSError):
            while data := await loop.sock_recv(ours, _RELAYED_BYTES):
                writer.write(data)
                await writer.drain()
        writer.transport.abort()

    async def relay() -> None:
        sending = loop.create_task(send())
        with ours, contextlib.suppress(OSError):
            try:
                while data := await reader.read(_RELAYED_BYTES):
                    await loop.sock_sendall(ours, data)
            finally:
                sending.cancel()
                await plain.disconnect(nowait=True)
                await asyncio.wait([sending])

    _relays.add(task := loop.create_task(relay(), name="quorate relay"))
    task.add_done_callback(_relays.discard)
    return theirs
