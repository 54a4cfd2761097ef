"""Links between nodes with TLS, over real sockets."""

import asyncio
import contextlib

import pytest
from tests.server.peers.test_links import (
    ONE,
    TWO,
    Peer,
    members,
    patient_handshakes,
    place_of,
    running,
    vote,
)

from quorate import ReplicatedMachine, UnavailableError
from quorate.client.connection.access import client_context
from quorate.replica import SimpleMachine
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.ports.node_tls import NodeTls
from quorate.wire.peer_link import PeerConnection

__all__ = ["members", "patient_handshakes"]  # fixtures


@pytest.fixture
def authority(tmp_path):
    authority = CertificateAuthority.create(tmp_path)
    for node in (ONE, TWO):
        authority.issue_node("c", node, [LOOPBACK])
    return authority


def peer(node, members, authority, mode="require"):
    if mode == "off":
        return Peer(node, members)
    settings = TlsSettings(directory=authority.directory, mode=mode)
    return Peer(node, members, tls=NodeTls(settings, node, f"{LOOPBACK}:1"))


async def exchange(one, two):
    for sender, receiver in ((one, two), (two, one)):
        await sender.await_change(receiver.node, up=True)
        sender.links.send(receiver.node, [vote(7)])
        assert await receiver.messages.get() == (sender.node, vote(7))


async def fail_repeatedly(*peers):
    for _ in range(3):
        for each in peers:
            await each.is_refused.wait()
            each.is_refused.clear()
    for each in peers:
        assert each.changes.empty()
        assert not each.identified


@pytest.mark.long
@pytest.mark.parametrize(
    "modes", ["off allow", "allow prefer", "prefer require", "require require"]
)
async def test_neighbouring_modes_talk(members, authority, modes):
    first, second = modes.split()
    one, two = peer(ONE, members, authority, first), peer(TWO, members, authority, second)
    async with running(one, two):
        await exchange(one, two)


@pytest.mark.long
@pytest.mark.parametrize(
    ("issue", "here", "there"),
    [
        (
            lambda a: CertificateAuthority.create(a.directory / "other").issue_node(
                "c", 2, [LOOPBACK]
            ),
            "needs the signature of an authority",
            "does not trust the certificate of this node (unknown ca)",
        ),
        (lambda a: a.renew("node-2", days=-0.01), "has expired", "(certificate expired)"),
        (lambda a: a.issue_node("c", 3, [LOOPBACK]), "for quorate://c/3", "for quorate://c/3"),
        (lambda a: a.issue_node("d", 2, [LOOPBACK]), "for quorate://d/2", "for quorate://d/2"),
        (lambda a: a.issue("web", hosts=["web"]), "is for web", "is for web"),
        (lambda a: a.issue("client"), "serverAuth", "is for no node or host"),
    ],
)
async def test_both_sides_learn_of_a_wrong_certificate(
    members, authority, caplog, issue, here, there
):
    one, two = peer(ONE, members, authority), peer(TWO, members, authority)
    wrong = issue(authority)
    for context in (two.tls.contexts.to_peers, two.tls.contexts.from_peers):
        context.load_cert_chain(wrong.cert, wrong.key)  # a node would not start with it
    async with running(one, two):
        await fail_repeatedly(one, two)
        assert here in one.failures[TWO]
        assert there in two.failures[ONE]
        assert 2 <= len(caplog.messages) <= 4  # for each side and direction at most


@pytest.mark.long
async def test_a_node_without_tls(members, authority, caplog):
    one, two = peer(ONE, members[:2], authority), peer(TWO, members[:2], authority, "off")
    async with running(two, one):
        await fail_repeatedly(two)
        await one.has_failed.wait()
        assert "it accepts only TLS" in two.failures[ONE]
        assert "has no certificate" in one.failures[TWO]
        assert len(caplog.messages) == 4


@pytest.mark.long
async def test_tls_without_a_certificate(members, authority):
    one, two = peer(ONE, members, authority), peer(TWO, members, authority)
    anonymous = client_context(authority.ca)
    anonymous.check_hostname = False
    two.tls.contexts = two.tls.contexts._replace(to_peers=anonymous)
    async with running(one, two):
        await two.is_refused.wait()
        assert two.failures[ONE].endswith("(certificate required)")


@pytest.mark.long
async def test_the_address_in_a_hello_proves_nothing(members, authority):
    authority.issue("node-2", hosts=[LOOPBACK])
    one, two = peer(ONE, members[:1], authority), peer(TWO, members, authority)
    async with running(one, two):
        await fail_repeatedly(two)
        assert one.links.has_unknown_host.is_set()
        one.links.members_reported({TWO: two.address}, 5)
        await exchange(one, two)


@pytest.mark.long
async def test_a_refusal_of_a_client_changes_nothing(members, authority):
    """A refusal needs no hello before it, and could mark the data directory as outdated."""
    one, client = peer(ONE, members, authority), authority.issue("client")
    async with running(one):
        tls = client_context(authority.ca, client.cert, client.key)
        reader, writer = await asyncio.open_connection(*place_of(one.address), ssl=tls)
        writer.write(PeerConnection(one.hello).refuse("go", was_removed=True, is_outdated=True))
        assert await reader.read() == b""
        writer.close()
        assert not one.told_of_removal.is_set()


async def test_a_password_at_the_wrong_port_is_not_logged(members, authority, caplog):
    one = peer(ONE, members, authority, "prefer")
    async with running(one):
        reader, writer = await asyncio.open_connection(*place_of(one.address))
        writer.write(b"*2\r\n$4\r\nauth\r\n$6\r\nsecret\r\n")
        assert await reader.read() == b""
        writer.close()
    (line,) = caplog.messages
    assert line.endswith("it sent the login of a client")


@pytest.mark.long
async def test_a_revocation_ends_open_links(members, authority):
    one, two = peer(ONE, members, authority), peer(TWO, members, authority)
    async with running(one, two):
        await exchange(one, two)
        authority.revoke("node-2")
        with contextlib.closing(one.tls):
            one.tls.watch(one.links.end_distrusted_links)
            one.tls.reload()
            await one.is_refused.wait()
            await two.is_refused.wait()
        assert "certificate revoked" in one.failures[TWO]
        assert "certificate revoked" in two.failures[ONE]


async def test_removing_an_authority_ends_open_links(members, authority, tmp_path):
    old = CertificateAuthority.create(tmp_path / "old")
    old.issue_node("c", TWO, [LOOPBACK])
    kept = authority.ca.read_bytes()
    both = kept + old.ca.read_bytes()
    for each in (authority, old):
        each.ca.write_bytes(both)
    one, two = peer(ONE, members, authority), peer(TWO, members, old)
    async with running(one, two):
        await exchange(one, two)
        authority.ca.write_bytes(kept)
        with contextlib.closing(one.tls):
            one.tls.watch(one.links.end_distrusted_links)
            one.tls.reload()
            await one.is_refused.wait()
            await two.is_refused.wait()


class Echo(SimpleMachine):
    state = None

    def apply(self, command):
        return command

    def query(self, query):
        return query


@pytest.mark.long
async def test_machines_on_the_standard_event_loop(authority, tmp_path):
    addresses = {node: f"{LOOPBACK}:{port}" for node, port in enumerate(free_ports(2), start=1)}
    common = {
        "members": addresses,
        "cluster": "c",
        "tls": TlsSettings(directory=authority.directory),
    }

    async def run():
        async with (
            ReplicatedMachine(Echo, node=1, directory=tmp_path / "1", **common) as one,
            ReplicatedMachine(Echo, node=2, directory=tmp_path / "2", **common),
        ):
            while one.leader is None:
                with contextlib.suppress(UnavailableError):
                    await one.query(None)
            assert await one.apply(b"x" * 50_000) == b"x" * 50_000

    await asyncio.to_thread(asyncio.run, run())
