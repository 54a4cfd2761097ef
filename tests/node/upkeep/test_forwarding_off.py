"""Without forwarding, a node that does not lead refuses commands at once."""

import pytest
from tests.node.memory_cluster import Cluster
from tests.node.promises import Sent, check_promises

from quorate.node.limits import NodeLimits
from quorate.raft.settings import Settings

SECOND = 1_000_000
OFF = Settings(forwarding=False)
UNKNOWN = b"-UNKNOWN the outcome is unknown: it may have been executed, once\r\n"
NO_LEADER = b"-NOTLEADER no leader is known\r\n"
COMMANDS = [
    ("GET", "k"),
    ("SET", "k", "v"),
    ("ONCE", 4, 1, 0, "SET", "k", "v"),
    ("QUORATE.SESSION",),
]


@pytest.fixture
def refusing():
    """Three nodes without forwarding; one leads, and has its own session."""
    cluster = Cluster(settings=OFF)
    cluster.run_until_led()
    cluster.settle()
    return cluster


def a_leader_cut_off(cluster):
    """A leader that was replaced and has not noticed yet."""
    leader = cluster.leader
    cluster.isolate(leader.id)
    return leader


def all_sent(server):
    clients = [server.connect() for _ in COMMANDS]
    for client, command in zip(clients, COMMANDS, strict=True):
        client.send(*command)
    return clients


def test_follower_names_the_leader(refusing):
    clients = all_sent(refusing.followers[0])
    refusing.settle()
    refusal = b"-NOTLEADER client:%d\r\n" % refusing.leader.id
    assert [client.take() for client in clients] == [refusal] * len(COMMANDS)


def test_without_leader_says_so():
    cluster = Cluster(settings=OFF)
    clients = all_sent(cluster[1])
    cluster.settle()
    assert [client.take() for client in clients] == [NO_LEADER] * len(COMMANDS)


def test_the_leader_serves(refusing):
    client = refusing.leader.connect()
    for command in (("SET", "k", "v"), ("GET", "k"), ("QUORATE.SESSION",)):
        client.send(*command)
    refusing.settle()
    assert client.take_replies() == [b"OK", b"v", refusing.leader.node.raft.last_index]


def test_leader_gets_no_requests(refusing):
    asked = [server for server in refusing.followers for _ in all_sent(server)]
    refusing.collect()
    assert asked
    assert not refusing.network.packets


@pytest.mark.long
def test_whole_pipeline_is_refused(refusing):
    client = refusing.followers[0].connect()
    client.send_raw(b"GET k\r\nSET k v\r\n" * NodeLimits().connection_pending)
    refusing.settle()
    assert client.take().count(b"-NOTLEADER") == 2 * NodeLimits().connection_pending


def test_local_commands_still_work(refusing):
    client = refusing.followers[0].connect()
    for command in (("GET", "k"), ("PING",), ("QUORATE.LEADER",)):
        client.send(*command)
    refusing.settle()
    refusal = b"-NOTLEADER client:%d\r\n" % refusing.leader.id
    address = b"$8\r\nclient:%d\r\n" % refusing.leader.id
    assert client.take() == refusal + b"+PONG\r\n" + address


def test_deposed_leader_reports_unknown(refusing):
    leader = a_leader_cut_off(refusing)
    clients = all_sent(leader)
    refusing.run(OFF.election_timeout_us + OFF.heartbeat_interval_us)
    assert not leader.node.raft.is_leader
    assert [client.take() for client in clients] == [NO_LEADER, UNKNOWN, UNKNOWN, UNKNOWN]


def test_deposed_leader_refuses_new_requests(refusing):
    leader = a_leader_cut_off(refusing)
    client = leader.connect()
    for command in (("SET", "k", "v"), ("GET", "k"), ("ONCE", 4, 1, 0, "SET", "k", "v")):
        client.send(*command)
    refusing.run(OFF.election_timeout_us + OFF.heartbeat_interval_us)
    assert client.take() == UNKNOWN + NO_LEADER * 2


def test_refused_read_stays_refused(
    refusing,
):
    leader = a_leader_cut_off(refusing)
    client = leader.connect()
    client.send("GET", "k")
    refusing.run(OFF.election_timeout_us + OFF.heartbeat_interval_us)
    assert client.take() == NO_LEADER
    refusing.heal()
    while (other := refusing.run_until_led()) is not leader:
        refusing.crash(other)
        refusing.run(2 * SECOND)
        refusing.restart(other)
    client.send("GET", "k")
    refusing.settle()
    assert client.take() == b"$-1\r\n"


@pytest.mark.long
def test_plain_writes_survive_leader_changes(
    refusing,
):
    connections = []
    tokens = iter(range(1_000))
    for _ in range(6):
        leader = refusing.leader
        clients = [server.connect() for server in refusing.up]
        for round_ in range(3):
            if round_ == 1:
                refusing.isolate(leader.id)
            sent_by = [[Sent(b"<%d>" % next(tokens), refusing.now)] for _ in clients]
            for client, (sent,) in zip(clients, sent_by, strict=True):
                client.send("APPEND", "k", sent.token)
            refusing.run(2 * SECOND)
            for client, (sent,) in zip(clients, sent_by, strict=True):
                (reply,) = client.take_replies()
                if not is_refused(reply):
                    sent.answer(reply)
                    connections.append([sent])
        refusing.heal()
        refusing.run(2 * SECOND)
    client = refusing.leader.connect()
    client.send("GET", "k")
    refusing.settle()
    (value,) = client.take_replies()
    refused = set(range(next(tokens))) - {int(sent.token[1:-1]) for (sent,) in connections}
    assert refused, "or there is nothing to see here"
    assert not any(b"<%d>" % token in value for token in refused)
    check_promises(value, connections)


def is_refused(reply):
    return str(reply).startswith("NOTLEADER")
