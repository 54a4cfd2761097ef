"""The limits of pending connections to a port with TLS."""

import asyncio
import contextlib
import socket

import pytest
from tests.support.event_loops import stepped

from quorate.client.connection.access import Access, client_context
from quorate.client.connection.ask import NoAnswerError, UncheckedLoginError, ask
from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.runtime.tls.session import TlsSession
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshake_queue import STALL_S
from quorate.server.ports.handshakes import TLS_TIMEOUT_S, Handshakes
from quorate.server.ports.node_tls import NodeTls

HERE, ELSEWHERE = "127.0.0.1", "127.0.0.2"
LIMIT = 4


class Greeter(asyncio.Protocol):
    """Says how it has got its connection, and closes it."""

    def __init__(self, session):
        self._session = session

    def take_over(self, transport, data):
        transport.write(self._session.encrypt(b"TLS") if self._session else b"plain " + data)
        transport.close()


@pytest.fixture(autouse=True)
def _unlimited_cpu_time(monkeypatch):
    """A port that has used up its share of the CPU would pause forever on a stepped loop."""
    monkeypatch.setattr("quorate.server.ports.handshakes.MAX_CREDIT_US", 10**12)


@pytest.fixture
def authority(tmp_path):
    authority = CertificateAuthority.create(tmp_path)
    authority.issue_node("c", 1, [HERE])
    return authority


@contextlib.asynccontextmanager
async def port(authority, plain_refusal=b"no", spare_places=0):
    """Yields a function that connects, and returns when the connection is pending."""
    contexts = NodeTls(TlsSettings(directory=authority.directory), 1, "h:1").contexts
    handshakes = Handshakes(
        lambda _hello: contexts.from_clients,
        Greeter,
        plain_refusal=plain_refusal,
        limit=LIMIT,
        log=ConnectionLog("client"),
        spare_places=lambda: spare_places,
    )
    loop, accepted = asyncio.get_running_loop(), asyncio.Semaphore(0)

    def accept():
        loop.call_soon(accepted.release)
        return handshakes.new_protocol()

    async def connect(host=HERE):
        address = server.sockets[0].getsockname()
        reader, writer = await asyncio.open_connection(*address, local_addr=(host, 0))
        stack.callback(lambda: writer.transport.abort())  # noqa: PLW0108 - a freed writer would close
        await accepted.acquire()
        return reader, writer

    async with await loop.create_server(accept, HERE, 0) as server:
        with contextlib.closing(handshakes), contextlib.ExitStack() as stack:
            yield connect


async def test_a_flood_evicts_only_its_own_connections(authority, caplog):
    async with port(authority) as connect:
        reader, writer = await connect()
        flood = [await connect(ELSEWHERE) for _ in range(3 * LIMIT)]
        for evicted, _ in flood[: 2 * LIMIT + 1]:
            assert await evicted.read() == b""
        await writer.start_tls(client_context(authority.ca), server_hostname=HERE)
        assert await reader.readexactly(3) == b"TLS"
    (line,) = (line for line in caplog.messages if line.startswith("client connection"))
    assert line.endswith("4 TLS handshakes are pending, the most from this address")


async def say_hello(connect, authority):
    """Returns a new connection that has sent its ClientHello."""
    reader, writer = await connect()
    session = TlsSession(client_context(authority.ca), HERE)
    session.shake_hands(b"")
    writer.write(session.take_output())
    return reader, writer, session


async def finish(reader, writer, session):
    """Completes a handshake, and returns what the server then sends."""
    while not session.is_established:
        data = await reader.read(4096)
        assert data, "the connection was closed"
        session.shake_hands(data)
    writer.write(session.take_output())
    return session.decrypt(await reader.read())


@pytest.mark.long
@stepped
async def test_a_storm_waits_in_spare_places(authority):
    """Of 4,000 clients that connected at once, fewer than 250 got in within a minute."""
    async with port(authority, spare_places=2 * LIMIT) as connect:
        storm = [await say_hello(connect, authority) for _ in range(3 * LIMIT)]
        assert await asyncio.gather(*[finish(*each) for each in storm]) == [b"TLS"] * 3 * LIMIT


@pytest.mark.long
@stepped
@pytest.mark.parametrize("waited_s", [STALL_S, TLS_TIMEOUT_S])
async def test_a_client_outlasts_stalled_handshakes_from_its_own_address(authority, waited_s):
    async with port(authority, spare_places=LIMIT) as connect:
        for _ in range(LIMIT - 1):  # the share of one address
            reader, _, _ = await say_hello(connect, authority)
            assert await reader.read(1)
        client = await say_hello(connect, authority)
        reader, writer = await connect(ELSEWHERE)
        await writer.start_tls(client_context(authority.ca), server_hostname=HERE)
        assert await reader.readexactly(3) == b"TLS"
        asyncio.get_running_loop().step(waited_s)
        assert await finish(*client) == b"TLS"


@stepped
async def test_incomplete_hellos_delay_nobody(authority):
    async with port(authority) as connect:
        for _ in range(2 * LIMIT):
            _, writer = await connect()
            writer.write(b"\x16\x03\x01\x02\x00\x01")
        assert await finish(*await say_hello(connect, authority)) == b"TLS"


@stepped
@pytest.mark.parametrize(("plain_refusal", "answer"), [(b"no", b""), (None, b"plain ")])
async def test_silence_ends_a_connection_only_if_tls_is_required(authority, plain_refusal, answer):
    async with port(authority, plain_refusal) as connect:
        reader, _ = await connect()
        asyncio.get_running_loop().step(TLS_TIMEOUT_S)
        assert await reader.read() == answer


@pytest.mark.parametrize(("plain_refusal", "answer"), [(b"no", b"no"), (None, b"plain *")])
async def test_plain_text(authority, plain_refusal, answer):
    async with port(authority, plain_refusal) as connect:
        reader, writer = await connect()
        writer.write(b"*")
        assert await reader.read() == answer


async def test_silence_in_the_handshake_is_no_unchecked_login(authority):
    access = Access(password="p", tls=client_context(authority.ca))
    with socket.create_server((HERE, 0)) as silent, pytest.raises(NoAnswerError) as raised:
        await ask(f"{HERE}:{silent.getsockname()[1]}", b"PING", timeout_s=0.1, access=access)
    assert not isinstance(raised.value, UncheckedLoginError)


class Caller(asyncio.Transport):
    """A silent connection from any address: the loopback interface has only one of IPv6."""

    def __init__(self, host):
        super().__init__({"peername": (host, 1, 0, 0)})
        self.is_aborted = False

    def abort(self):
        self.is_aborted = True


async def test_a_flood_from_one_ipv6_network_evicts_only_its_own_connections():
    """A machine that took a new address for each connection evicted those of all others."""
    handshakes = Handshakes(
        None, Greeter, plain_refusal=b"no", limit=LIMIT, log=ConnectionLog("client")
    )
    other, *flood = map(Caller, ["fd00:1::1", *(f"fd00:2::{n}" for n in range(2 * LIMIT))])
    with contextlib.closing(handshakes):
        for caller in (other, *flood):
            handshakes.new_protocol().connection_made(caller)
        assert flood[0].is_aborted
        assert not other.is_aborted
