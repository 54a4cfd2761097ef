"""The port for operators: what it serves, and to which clients."""

import asyncio
from functools import partial

import msgspec
import pytest
from tests.embedded.shelf import QUICK, Shelf
from tests.support.in_process import quorate

from quorate import AsyncEmbeddedNode, ReplicatedMachine
from quorate.client.connection.access import Access
from quorate.client.connection.ask import ask
from quorate.node.parts import COMMANDS, OPERATOR_TABLE
from quorate.replica import SimpleMachine
from quorate.runtime.tls_settings import TlsSettings


@pytest.mark.long
async def test_nothing_but_the_programs_calls_reaches_its_machine(fleet):
    """A server would write its password and its limit, and a backup begins with a read."""
    seen = []

    class Witness(SimpleMachine):
        state = 0

        def apply(self, command):
            seen.append(command)
            return b""

        def query(self, query):
            seen.append(query)

    send = partial(ask, fleet.admins[1], timeout_s=60, access=Access(password=b"secret"))
    async with ReplicatedMachine(
        Witness,
        node=1,
        members={1: fleet.peers[1]},
        directory=fleet.directory,
        settings=msgspec.structs.replace(QUICK, max_memory=2**30),
        admin=fleet.admins[1],
        admin_password="secret",
    ) as node:
        await node.apply(b"first")
        assert await send(b"QUORATE.BACKUP", b"BEGIN") == b"OK"
        for call in ([b"SET", b"key", b"value"], [b"QUORATE.ASK", b"1", b"GET", b"key"]):
            assert "embedded in a program and has no keys" in (await send(*call)).text
        await node.apply(b"last")
    assert seen == [b"first", b"last"]


@pytest.mark.long
async def test_login_without_tls_beyond_loopback(fleet):
    """The port rejects `RESET`, with which such a client asks whether it may use plain text."""
    options = {"members": {1: fleet.peers[1]}, "admin": fleet.admins[1], "admin_password": "secret"}
    async with AsyncEmbeddedNode(Shelf, node=1, directory=fleet.directory, **options):
        name = "127.1:" + fleet.admins[1].rpartition(":")[2]  # the client takes it for a host name
        assert await ask(name, b"PING", timeout_s=60, access=Access(password="secret")) == b"PONG"


def test_a_new_command_is_not_served_unnoticed():
    """Before a command is added here, check that it neither writes nor reads the state."""
    own = "ACKNOWLEDGE ASK BACKUP BUSY CLUSTER COMPARE DATE DIRECT IDENTITY LEADER LEVEL MEMBER "
    own += "METRICS SERVERS SNAPSHOT STATUS"
    names = ["AUTH", "HELLO", "PING", "QUIT", *(f"QUORATE.{name}" for name in own.split())]
    assert OPERATOR_TABLE.commands == {name.encode(): COMMANDS[name.encode()] for name in names}


@pytest.mark.long
def test_tls_and_a_password_protect_both_ports_and_a_rejoin(fleet):
    folder = fleet.directory / "tls"
    members = [f"--member={n}={fleet.peers[n]},{fleet.admins[n]}" for n in (1, 2, 3)]
    made = quorate("cert", "cluster", "--cluster=machine", "--tls-dir", folder, *members)
    assert made.returncode == 0
    secure = {"tls": TlsSettings(directory=str(folder)), "admin_password": "secret"}
    fleet.start_three(**secure)
    fleet.wipe(3)
    assert fleet.start(3, **secure).call(Shelf.count) == 1
    assert b"TLS" in fleet.ask("status").stderr
    assert b"password" in fleet.ask("status", "--tls-dir", folder).stderr
    assert "require" in fleet.run("status", "--tls-dir", folder, env={"QUORATE_PASSWORD": "secret"})


@pytest.mark.long
async def test_a_node_listens_on_other_addresses_than_it_announces(fleet):
    node = fleet.start(1, size=1, listen_peer=fleet.peers[2], listen_admin=fleet.admins[2])
    node.call(Shelf.put, "a")
    assert await ask(fleet.admins[2], b"QUORATE.LEADER", timeout_s=60) == fleet.admins[1].encode()
    _, writer = await asyncio.open_connection(*fleet.peers[2].split(":"))
    writer.close()
