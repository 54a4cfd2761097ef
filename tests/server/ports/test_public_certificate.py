"""Clients and browsers get a node's public certificate; other nodes get its own."""

import asyncio
import contextlib
import ssl

import pytest
from tests.runtime.tls.pki import FOR_HOST, HOST, ISSUING, ROOT, SERVER_ONLY, make, pem, shake_hands
from tests.server.ports.test_handshakes import LIMIT, Greeter

from quorate.client.connection.access import client_context
from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.runtime.tls.session import TlsSession
from quorate.runtime.tls_settings import CertificateError, TlsSettings
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshakes import Handshakes
from quorate.server.ports.node_tls import NodeTls


def node_with(folder, extensions=(FOR_HOST, SERVER_ONLY), **options):
    CertificateAuthority.create(folder).issue_node("c", 1, [HOST])
    public = make("db", ISSUING, *extensions, **options)
    (folder / "root.pem").write_bytes(pem(ROOT))
    (folder / "fullchain.pem").write_bytes(pem(public, ISSUING, ROOT))
    (folder / "privkey.pem").write_bytes(public.key_bytes())
    files = {"public_cert": folder / "fullchain.pem", "public_key": folder / "privkey.pem"}
    return NodeTls(TlsSettings(directory=folder, **files), 1, f"{HOST}:1")


async def test_each_caller_gets_the_certificate_that_it_trusts(tmp_path):
    tls, of_client = node_with(tmp_path), client_context(tmp_path / "root.pem")
    shake_hands(of_client, tls.contexts.from_browsers)
    log = ConnectionLog("client")
    handshakes = Handshakes(tls.from_clients, Greeter, plain_refusal=b"", limit=LIMIT, log=log)
    server = await asyncio.get_running_loop().create_server(handshakes.new_protocol, HOST, 0)
    with contextlib.closing(server), contextlib.closing(handshakes):
        for context in (of_client, tls.as_client()):
            address = server.sockets[0].getsockname()
            reader, writer = await asyncio.open_connection(*address, ssl=context)
            assert await reader.readexactly(3) == b"TLS"
            writer.transport.abort()


@pytest.mark.long
def test_it_identifies_no_peer(tmp_path):
    contexts = node_with(tmp_path, extensions=[FOR_HOST]).contexts  # also fit for clientAuth
    holder = client_context(*(tmp_path / n for n in ("ca.crt", "fullchain.pem", "privkey.pem")))
    for connecting, accepting in (
        (holder, contexts.from_peers),
        (contexts.to_peers, contexts.from_clients),
        (contexts.as_client, contexts.from_clients),
    ):
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(connecting, accepting)


def test_choice_waits_for_the_whole_hello(tmp_path):
    tls = node_with(tmp_path)
    caller = TlsSession(tls.as_client(), HOST)
    caller.shake_hands(b"")
    hello = caller.take_output()
    assert {tls.from_clients(hello[:size]) for size in range(1, len(hello))} == {None}
    assert tls.from_clients(hello) is tls.contexts.from_nodes


@pytest.mark.long
def test_its_expiry_is_watched(tmp_path):
    watched = [(each.kind, each.subject) for each in node_with(tmp_path).statuses()[2:]]
    assert watched == [("public", "CN=db"), ("authority", "CN=Issuing")]
    with pytest.raises(CertificateError, match=r"fullchain\.pem is not trusted .*it expired"):
        node_with(tmp_path / "other", days=(-90, -1))


def test_it_needs_a_host(tmp_path):
    with pytest.raises(CertificateError, match="is for no host"):
        node_with(tmp_path, extensions=())
