"""Clients of real nodes with TLS."""

import contextlib
import os
import random
import signal
import socket
import ssl
from http.client import HTTPSConnection

import pytest
from tests.support.cluster import Connection
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines

from quorate.client.connection.access import Access, client_context
from quorate.client.connection.ask import parse_status
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.fresh_processes]


def found(machines, authority, count, *options):
    nodes = [machines.new(node) for node in range(1, count + 1)]
    members = [f"--member={m.node}={m.peer},{m.client}" for m in nodes]
    client = authority.issue("client")
    for machine in nodes:
        authority.issue_node("c", machine.node, [LOOPBACK])
        machine.access = Access(tls=client_context(authority.ca, client.cert, client.key))
        machine.start("--initialize=c", *members, f"--tls-dir={authority.directory}", *options)
    eventually(lambda: all((s := m.status()) and s.leader for m in nodes), "all know a leader")
    return nodes


def connect(machine, tls=None):
    return Connection((LOOPBACK, machine.port), tls or machine.access.tls)


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return CertificateAuthority.create(tmp_path_factory.mktemp("certs"))


@pytest.fixture(scope="module")
def node(tmp_path_factory, authority):
    """One node of two."""
    with Machines(tmp_path_factory.mktemp("machines")) as machines:
        yield found(machines, authority, 2)[0]


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_large_values_and_a_late_reader(node, authority, key, version):
    tls = client_context(authority.ca)
    tls.maximum_version = version
    value = random.Random(1).randbytes(3_000_000)
    with connect(node, tls) as client:
        assert client.call(b"SET", key.encode(), value) == b"OK"
        client.send(encode_command(b"GET", key.encode()) * 6 + b"QUIT\r\n")
        assert node.status()
        assert client.replies(8) == [*[value] * 6, b"OK"]


def test_a_half_closed_client_gets_all_replies(node, key):
    with connect(node) as client:
        client.send(encode_command(b"INCR", key.encode()) * 3000)
        socket.socket.shutdown(client.socket, socket.SHUT_WR)
        assert client.replies(3001) == list(range(1, 3001))


def test_the_end_of_tls_is_answered(node):
    with connect(node) as client:
        assert client.call(b"PING") == b"PONG"
        assert client.socket.unwrap().recv(1) == b""
    assert node.status()


def test_a_damaged_record_ends_only_its_connection(node):
    with connect(node) as client, connect(node) as other:
        os.write(client.socket.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
        with contextlib.suppress(ssl.SSLEOFError):
            assert client.replies(1) == []
        assert other.call(b"PING") == b"PONG"


def test_a_plain_client_is_told_to_use_tls(node):
    with Connection((LOOPBACK, node.port)) as client:
        client.send(b"PING\r\nPING\r\n")
        (reply,) = client.replies(2)
    assert reply.text.startswith("this node accepts only TLS")


def test_commands_are_passed_on_with_tls(node):
    with connect(node) as client:
        status = parse_status(client.call(b"QUORATE.ASK", b"2", b"QUORATE.STATUS"))
    assert (status.id, status.tls_mode) == (2, "require")
    assert [held.kind for held in status.certificates] == ["node", "authority"]


def test_a_new_certificate_is_for_new_connections(node, authority):
    with connect(node) as old:
        issued = authority.renew("node-1", days=29)
        eventually(lambda: "node-1.crt (CN=Quorate node-1) expires" in node.log, "the warning")
        assert node.status().certificates[0].expires_ms == issued.expires.timestamp() * 1000
        with connect(node) as new:
            assert new.socket.getpeercert() != old.socket.getpeercert()
            assert new.call(b"PING") == old.call(b"PING") == b"PONG"


def test_bad_files_leave_the_former_ones_in_use(node, authority):
    path = authority.directory / "node-1.crt"
    good = path.read_bytes()
    path.write_bytes(good[:100])
    node.signal(signal.SIGHUP)
    eventually(lambda: f"still using the previous TLS files: {path}" in node.log, "the warning")
    assert node.status()
    path.write_bytes(good)


def test_certificates_of_clients(machines, tmp_path):
    authority = CertificateAuthority.create(tmp_path / "certs")
    (node,) = found(machines, authority, 1, "--tls-auth-clients")
    with (
        connect(node, client_context(authority.ca)) as client,
        pytest.raises(ssl.SSLError, match="certificate required"),
    ):
        client.call(b"PING")
    authority.revoke("client")
    eventually(lambda: "reloaded the TLS" in node.log, "the revocation is read")
    with connect(node) as client, pytest.raises(ssl.SSLError, match="certificate revoked"):
        client.call(b"PING")


@pytest.mark.parametrize("is_revoked", [True, False], ids=["revoked", "authority removed"])
def test_withdrawn_trust_disconnects_only_the_affected_clients(machines, tmp_path, is_revoked):
    """Whoever had connected with a stolen key stayed connected."""
    authority = CertificateAuthority.create(tmp_path / "certs")
    issuer = authority if is_revoked else CertificateAuthority.create(tmp_path / "other")
    kept = authority.ca.read_bytes()
    authority.ca.write_bytes(kept + issuer.ca.read_bytes())
    (web_port,) = free_ports(1)
    options = "--tls-auth-clients", f"--listen-http={LOOPBACK}:{web_port}"
    (node,) = found(machines, authority, 1, *options)
    files = issuer.issue("stolen")
    tls = client_context(authority.ca, files.cert, files.key)
    browser = HTTPSConnection(LOOPBACK, web_port, context=tls, timeout=HANG_S)
    with connect(node, tls) as stolen, connect(node) as other, contextlib.closing(browser):
        assert stolen.call(b"PING") == other.call(b"PING") == b"PONG"
        browser.request("GET", "/livez")
        assert browser.getresponse().read()
        if is_revoked:
            authority.revoke("stolen")
        else:
            authority.ca.write_bytes(kept)
        eventually(lambda: "reloaded the TLS" in node.log, "the change is read")
        assert other.call(b"PING") == b"PONG"
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            stolen.send(encode_command(b"PING"))
            assert stolen.replies(1) == []
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            browser.request("GET", "/livez")
            pytest.fail(f"answered with {browser.getresponse().status}")


def test_a_node_without_tls_ends_a_handshake_at_once(machines, authority):
    (node,) = machines.found(1)
    with pytest.raises(ssl.SSLError):
        connect(node, client_context(authority.ca))
