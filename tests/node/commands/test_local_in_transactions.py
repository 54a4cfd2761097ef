"""`SELECT`, and commands about the connection or the node, between `MULTI` and `EXEC`."""

import pytest
from tests.node.commands.test_transactions import ask
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.node.limits import NodeLimits
from quorate.wire.announcement import LEVELS


@pytest.fixture
def levels():
    return LEVELS


def send_together(client, *lines):
    client.send_raw(b"".join(encode(*line.split()) for line in lines))


def client_with(limits):
    cluster = Cluster(1, limits=limits)
    client = cluster.run_until_led().connect()
    cluster.settle()
    return cluster, client


@pytest.mark.parametrize("place", ["leader", "follower"])
def test_pipeline_goes_on_in_selected_database(cluster, place):
    client = (cluster.leader if place == "leader" else cluster.followers[0]).connect()
    transaction = ["MULTI", "INCR k", "SELECT 1", "INCR k", "EXEC"]
    send_together(client, "SET k 10", *transaction, "INCR k", "SELECT 0", "GET k")
    cluster.run(SECOND)
    assert client.take_replies()[-4:] == [[11, b"OK", 1], 2, b"OK", b"11"]


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_keep_their_places(cluster, protocol):
    client = cluster.followers[0].connect()
    client.send("SET", "k", value := b"\r\n+PONG\r\n*2\r\n")
    lines = ["MGET k no", "TIME", "INCR k", "INFO", "SCAN 0", "CONFIG GET databases", "GET no"]
    replies = ask(cluster, client, f"HELLO {protocol}", "MULTI", *lines, "EXEC")[-1]
    values, time, error, info, scanned, config, missing = replies
    assert (values, scanned, missing) == ([value, None], [b"0", [b"k"]], None)
    assert [time, config] == ask(cluster, client, "TIME", "CONFIG GET databases")
    assert "not an integer" in str(error)
    assert b"redis_version" in info


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("end", [["EXEC"], ["DISCARD"], ["NOSUCH", "EXEC"]])
@pytest.mark.long
def test_no_effect_without_execution(cluster, end, protocol):
    lines = [f"HELLO {protocol}", "WATCH k", "SET k v", "MULTI", "SELECT 1", "CLIENT SETNAME n"]
    replies = ask(cluster, cluster.leader.connect(), *lines, *end, "GET k", "CLIENT GETNAME")
    assert replies[4:6] == [b"QUEUED", b"QUEUED"]
    assert replies[-2:] == [b"v", None]


@pytest.mark.parametrize("before", ["PING", "GET k"])
@pytest.mark.long
def test_no_database_after_timeout(cluster, before):
    server = cluster.followers[0]
    cluster.cut.add((server.id, cluster.leader.id))
    cluster.run_until_shed(server)
    client = server.connect()
    send_together(client, before, "MULTI", "SELECT 1", "CLIENT SETNAME n", "EXEC", "SET k v")
    cluster.run(NodeLimits().command_timeout_us)
    cluster.heal()
    cluster.run(SECOND)
    *_, outcome, refusal = map(str, client.take_replies())
    assert outcome.startswith("UNKNOWN" if before == "PING" else "NOTEXECUTED")
    assert "no database is selected" in refusal
    replies = ask(cluster, client, "MULTI", "CLIENT GETNAME", "SELECT 1", "EXEC", "GET k")
    assert replies[-2:] == [[None, b"OK"], None]


def test_effects_without_replies(cluster):
    client = cluster.leader.connect()
    lines = ["SET k v", "MULTI", "SELECT 2", "CLIENT SETNAME n", "EXEC"]
    send_together(client, "CLIENT REPLY OFF", *lines, "CLIENT REPLY ON")
    assert b" name=n " in (info := ask(cluster, client, "CLIENT INFO")[-1])
    assert b" db=2 " in info


def test_client_ends_its_own_connection(cluster):
    client = cluster.leader.connect()
    send_together(client, "MULTI", f"CLIENT KILL ID {client.id} SKIPME no", "EXEC", "SET k v")
    assert ask(cluster, client)[-1] == [1]
    assert client.is_closed
    assert ask(cluster, cluster.leader.connect(), "GET k") == [None]


def test_number_of_local_commands_is_limited():
    cluster, client = client_with(NodeLimits(transaction_local_commands=2))
    *_, refused, aborted = map(str, ask(cluster, client, "MULTI", *["TIME"] * 3, "EXEC"))
    assert "more than 2 commands" in refused
    assert aborted.startswith("EXECABORT")


def test_replies_of_local_commands_are_limited():
    cluster, client = client_with(NodeLimits(connection_output_bytes=100))
    info, refused, number = ask(cluster, client, "MULTI", "INFO", "INFO", "INCR k", "EXEC")[-1]
    assert b"redis_version" in info
    assert "reply exceeds maximum allowed size" in str(refused)
    assert number == 1
