"""The login that can only call the class.

A `ClassClient` used to need `admin_password`, so any web worker could remove members or download a
backup.
"""

import contextlib
from functools import partial

import pytest
from tests.embedded.shelf import Shelf

from quorate import AuthenticationError, ClassClient
from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError, ask
from quorate.node.parts import OPERATOR_TABLE
from quorate.protocol.replies import ErrorReply

pytestmark = pytest.mark.long

SERVED = {"serves_calls": True, "admin_password": "secret"}
OPERATOR = {"QUORATE_PASSWORD": "secret"}

ALLOWED = {"PING", "QUIT", "AUTH", "HELLO"} | {
    f"QUORATE.{name}" for name in ("BUSY", "CLUSTER", "DIRECT", "IDENTITY", "LEADER", "SERVERS")
}
DENIED = [
    "QUORATE.ACKNOWLEDGE replicas-differ",
    "QUORATE.ASK 1 QUORATE.STATUS",
    "QUORATE.ASK 1 QUORATE.MEMBER REMOVE 2",
    "QUORATE.BACKUP BEGIN",
    "QUORATE.BACKUP PROGRESS",
    "QUORATE.COMPARE",
    "QUORATE.DATE ADVANCE 1000",
    "QUORATE.LEVEL RAISE",
    "QUORATE.MEMBER REMOVE 2 FORCE",
    "QUORATE.MEMBER HEAL data",
    "QUORATE.METRICS",
    "QUORATE.SNAPSHOT",
    "QUORATE.STATUS",
]


def client_of(fleet, password, *nodes):
    return ClassClient(Shelf, [fleet.admins[node] for node in nodes], password=password)


async def test_no_operator_command_is_allowed(fleet):
    listed = ALLOWED | {line.split()[0] for line in DENIED}
    assert listed == {name.decode() for name in OPERATOR_TABLE.commands}
    fleet.start(1, size=1, call_password="web", **SERVED).wait_for_leader()
    send = partial(ask, fleet.admins[1], timeout_s=60, access=Access(password="web"))
    for line in DENIED:
        with pytest.raises(AccessRefusedError, match="NOPERM"):
            await send(*line.encode().split())
    for name in ALLOWED - {"AUTH"}:
        assert not isinstance(await send(name.encode()), ErrorReply)


def test_operator_tools_say_which_password_they_need(fleet, tmp_path):
    fleet.start_three(call_password="web", **SERVED)
    worker, backup = {"QUORATE_PASSWORD": "web"}, tmp_path / "shelf.tar"
    for arguments in (["status"], ["member", "remove", "3"]):
        assert b"give the nodes' admin_password" in fleet.ask(*arguments, env=worker).stderr
    assert b"give the nodes' admin_password" in fleet.ask("backup", backup, env=worker).stderr
    assert not backup.exists()
    fleet.run("backup", backup, env=OPERATOR)


def test_a_client_finds_the_other_nodes_and_survives_the_leader(fleet):
    fleet.start_three(call_password="web", **SERVED)
    leader = fleet.nodes[1].wait_for_leader()
    with client_of(fleet, "web", leader) as shelf:
        assert shelf.call(Shelf.put, "a") == 2
        fleet.stop(leader)
        assert shelf.call(Shelf.put, "b") == shelf.call(Shelf.count) == 3
        with pytest.raises(IndexError) as raised:
            [shelf.call(Shelf.take) for _ in range(4)]
        assert "self.items.pop()" in raised.value.__notes__[0]


def test_a_client_uses_the_nodes_that_know_its_password(fleet):
    fleet.start(1, size=2, **SERVED)
    fleet.start(2, size=2, call_password="web", **SERVED).call(Shelf.count)
    fleet.wait_for_voters(1, 2)
    fleet.run("member", "transfer", "1", env=OPERATOR)
    with client_of(fleet, "web", 1, 2) as shelf:
        assert shelf.call(Shelf.put, "a") == shelf.call(Shelf.count) == 1


def test_the_password_changes_without_a_failed_call(fleet):
    """The first step is also how a cluster without any password gets one."""
    fleet.start_three(serves_calls=True)
    with contextlib.ExitStack() as stack:
        old, new, operator = (
            stack.enter_context(client_of(fleet, password, 1, 2, 3))
            for password in ("old", "new", "secret")
        )
        count = 1
        for passwords, client in (("old", old), (["old", "new"], old), ("new", new)):
            for node in (1, 2, 3):
                fleet.stop(node)
                fleet.start(node, call_password=passwords, **SERVED)
                count += 1
                assert client.call(Shelf.put, "a") == count
        with pytest.raises(AuthenticationError, match="WRONGPASS"):
            old.call(Shelf.put, "a")
        assert operator.call(Shelf.count) == count
