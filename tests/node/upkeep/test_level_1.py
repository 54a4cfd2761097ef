"""A cluster that was upgraded and still has level 1 answers as the first release does."""

import pytest
from tests.node.memory_cluster import LEVEL_1, SECOND, Cluster
from tests.node.upkeep.test_levels import ask, restart, use_levels

from quorate.node.parts import COMMAND_TABLE
from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.long

MEBIBYTE = 1024 * 1024
NO_DATABASE = (
    "ERR no database is selected: there is only database 0, and another one was asked for. Go on "
    "with SELECT 0 or RESET"
)


@pytest.fixture
def cluster():
    """Three nodes that know later levels, on the data of a cluster of level 1."""
    cluster = Cluster(levels=LEVEL_1)
    client = cluster.run_until_led().connect()
    assert ask(cluster, client, "SET", "k", "v") == b"OK"
    use_levels(cluster, LEVELS)
    for server in list(cluster.up):
        restart(cluster, server)
    cluster.run(SECOND)
    assert {server.node.state.level for server in cluster.up} == {1}
    return cluster


@pytest.fixture(params=["leader", "follower"])
def client(request, cluster):
    node = cluster.leader if request.param == "leader" else cluster.followers[0]
    return node.connect()


def test_later_commands_are_unknown(cluster, client):
    known = [name.lower() for name in COMMAND_TABLE.at(1)]
    assert [name for name, *_ in ask(cluster, client, "COMMAND")] == known
    assert ask(cluster, client, "COMMAND", "COUNT") == len(known)
    assert ask(cluster, client, "COMMAND", "INFO", "ttl") == [None]
    unknown = "ERR unknown command 'ttl', with args beginning with: 'k' "
    assert str(ask(cluster, client, "ttl", "k")) == unknown


@pytest.mark.parametrize("options", [("EX", "10"), ("NX",), ("EX", "soon"), ("nonsense",)])
def test_set_has_no_options(cluster, client, options):
    session = ask(cluster, client, "QUORATE.SESSION")
    for prefix in [(), ("ONCE", session, 1, 0)]:
        assert str(ask(cluster, client, *prefix, "SET", "k", "w", *options)) == "ERR syntax error"
    assert ask(cluster, client, "GET", "k") == b"v"


@pytest.mark.parametrize("command", ["SELECT 1", "SELECT 15", "SWAPDB 0 1", "SWAPDB 3 0"])
def test_there_is_one_database(cluster, client, command):
    client.send_raw(f"{command}\r\nSET k w\r\nGET k\r\nPING\r\nSELECT 0\r\nGET k\r\n".encode())
    cluster.settle()
    refused, *without_database, pong, chosen, value = client.take_replies()
    assert str(refused) == "ERR DB index is out of range"
    assert list(map(str, without_database)) == [NO_DATABASE] * 2
    assert (pong, chosen, value) == (b"PONG", b"OK", b"v")


def test_values_have_at_most_one_mebibyte(cluster, client):
    assert ask(cluster, client, "SET", "k", bytes(MEBIBYTE)) == b"OK"
    refusal = "ERR string exceeds maximum allowed size (1048576 bytes)"
    assert str(ask(cluster, client, "APPEND", "k", "x")) == refusal
    assert str(ask(cluster, client, "SET", "k", bytes(MEBIBYTE + 1))) == refusal
    assert ask(cluster, client, "STRLEN", "k") == MEBIBYTE
    refusal = "ERR Protocol error: invalid bulk length"
    assert str(ask(cluster, client, "SET", "k", bytes(2 * MEBIBYTE + 1))) == refusal
    assert client.is_closed


def ask_together(cluster, client, *lines):
    """Returns the replies to lines that are sent at once, as text."""
    client.send_raw("".join(f"{line}\r\n" for line in lines).encode())
    cluster.settle()
    return [str(reply) for reply in client.take_replies()]


@pytest.mark.parametrize("command", ["GET k", "NOSUCH x", "SELECT 1", "CLIENT REPLY OFF", "INFO"])
def test_transaction_executes_nothing(cluster, client, command):
    """Programs that do not expect a refusal must not execute the commands one by one."""
    replies = ask_together(cluster, client, "MULTI", "SET k w", command, "EXEC", "GET k")
    refusal = "ERR transactions are not supported: nothing between MULTI and EXEC is executed"
    aborted = (
        "EXECABORT Transaction discarded because of previous errors: transactions are not "
        "supported, and nothing of it was executed"
    )
    assert replies == ["b'OK'", refusal, refusal, aborted, "b'v'"]


def test_what_concerns_no_transaction(cluster, client):
    lines = ("WATCH k", "UNWATCH", "MULTI", "WATCH k", "DISCARD", "MULTI", "EXEC", "GET k")
    assert ask_together(cluster, client, *lines) == [
        "ERR transactions are not supported, nor is WATCH",
        *("b'OK'", "b'OK'", "ERR WATCH inside MULTI is not allowed", "b'OK'", "b'OK'", "[]"),
        "b'v'",
    ]
