"""A node that cannot serve says so in Redis's terms, and closes its clients' connections.

Sentinel clients stayed with a cut-off node for as long as the partition lasted, beside two nodes
that served.
"""

from collections import deque

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode
from tests.node.upkeep.test_quarantine import ask, codes, quarantine

from quorate.node.limits import NodeLimits
from quorate.raft.messages import InstallSnapshot, ReadIndex
from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings
from quorate.wire.announcement import Levels


def is_master(cluster, server):
    """Asks in every way, and checks that the answers agree."""
    hello = ask(cluster, server, "HELLO", 2)
    named = ask(cluster, server, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    listed = ask(cluster, server, "SENTINEL", "MASTERS")
    own = b"%d" % server.id
    (answer,) = {
        ask(cluster, server, "ROLE")[0] == b"master",
        b"role:master" in ask(cluster, server, "INFO", "replication"),
        hello[hello.index(b"role") + 1] == b"master",
    }
    ports = [master[master.index(b"port") + 1] for master in listed]
    assert ports == (named[1:] if named else [])
    assert ports if answer else own not in ports
    return answer


def used_connection(cluster, server, *words):
    client = server.connect()
    client.send(*(words or ("SET", "k", "v")))
    cluster.run(SECOND // 10)
    assert client.take()
    return client


def pick(cluster, role):
    return cluster.leader if role == "leader" else cluster.followers[0]


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_cut_off_node_sheds_and_comes_back(cluster, role):
    server = pick(cluster, role)
    idle = used_connection(cluster, server)
    watcher = used_connection(cluster, server, "QUORATE.STATUS")
    cluster.isolate(server.id)
    cluster.run(29 * SECOND // 10)
    assert is_master(cluster, server)
    assert not idle.is_closed
    cluster.run(12 * SECOND // 10)
    assert idle.is_closed
    assert not is_master(cluster, server)
    assert ask(cluster, server, "SENTINEL", "MASTERS") == []
    assert all(is_master(cluster, other) for other in cluster.up if other is not server)

    late = used_connection(cluster, server, "PING")
    for words in (("GET", "k"), ("SET", "k", "w"), ("PING",)):
        late.send(*words)
        cluster.run(4 * SECOND)
    assert codes(late) == ["UNAVAILABLE", "NOTEXECUTED", "b'PONG'"]
    assert not late.is_closed
    assert not watcher.is_closed

    cluster.heal()
    cluster.run(2 * SECOND)
    assert is_master(cluster, server)
    assert not late.is_closed


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("lost", ["both", "outgoing", "incoming"])
@pytest.mark.parametrize("pause_ms", [0, 300, 900, 2500])
def test_a_busy_client_gets_each_reply_and_then_the_end(cluster, role, lost, pause_ms):
    server = pick(cluster, role)
    client = used_connection(cluster, server)
    cluster.isolate(server.id)
    if lost != "both":
        cluster.cut = {pair for pair in cluster.cut if pair[lost == "incoming"] == server.id}
    began, unanswered = cluster.now, 0
    cluster.run(pause_ms * 1000)
    while not client.is_closed:
        assert cluster.now - began < 5.7 * SECOND
        if not unanswered:
            client.send("INCR", "n")
            unanswered = 1
        cluster.run(SECOND // 100)
        for code in codes(client):
            assert code in {"UNKNOWN", "NOTEXECUTED"}
            unanswered -= 1
    assert not unanswered
    assert not is_master(cluster, server)


def test_a_connection_stays_while_a_request_is_arriving(cluster):
    server = cluster.followers[0]
    client = server.connect()
    request = encode("SET", "k", "value")
    client.send_raw(request[:-4])
    cluster.isolate(server.id)
    cluster.run(5 * SECOND)
    client.send_raw(request[-4:])
    cluster.run(4 * SECOND)
    assert codes(client) == ["NOTEXECUTED"]
    assert client.is_closed


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("election_timeout_us", [SECOND // 2, 3 * SECOND])
def test_an_election_sheds_no_client(seed, election_timeout_us):
    cluster = Cluster(seed=seed, settings=Settings(election_timeout_us=election_timeout_us))
    leader = cluster.run_until_led()
    clients = [used_connection(cluster, server) for server in cluster.followers]
    cluster.isolate(leader.id)
    for _ in range(15):
        clients[0].send("INCR", "n")
        cluster.run(SECOND)
    assert not any(client.is_closed for client in clients)


def test_a_pause_of_all_processes_sheds_no_client(cluster):
    client = used_connection(cluster, cluster.followers[0])
    client.send("GET", "k")
    cluster.step()
    cluster.step(60 * SECOND)
    cluster.run(5 * SECOND)
    assert not client.is_closed


@pytest.mark.long
def test_a_node_that_waits_for_a_snapshot_names_the_leader():
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=4096))
    leader = cluster.run_until_led()
    server = cluster.followers[0]
    cluster.crash(server)
    for _ in range(20):
        ask(cluster, leader, "APPEND", "k", "x" * 1000)
        cluster.run(SECOND // 10)
    cluster.loses = lambda packet: isinstance(packet.message, InstallSnapshot)
    cluster.restart(server)
    ask(cluster, server, "GET", "k", within_s=4)
    assert not is_master(cluster, server)
    assert ask(cluster, server, "ROLE") == [b"slave", b"client", leader.id, b"connect", -1]
    cluster.heal()
    cluster.run(5 * SECOND)
    assert is_master(cluster, server)


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_quarantined_node_sheds_at_once_and_names_the_leader(cluster, role):
    server = pick(cluster, role)
    idle = used_connection(cluster, server)
    quarantine(server)
    cluster.settle()
    assert idle.is_closed
    assert not is_master(cluster, server)
    named = ask(cluster, server, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    assert named == [b"client", b"%d" % cluster.leader.id]


def test_a_removed_node_sheds_at_once(cluster):
    server = cluster.followers[0]
    idle = used_connection(cluster, server)
    server.node.removed()
    server.has_input = True
    cluster.settle()
    assert idle.is_closed
    assert not is_master(cluster, server)


@pytest.mark.parametrize("is_removed", [True, False], ids=["removed", "cut off"])
def test_a_node_that_cannot_serve_does_not_deny_commands_of_later_levels(is_removed):
    """It may have missed the raise. "Unknown command" would keep a client from moving on."""
    cluster = Cluster(levels=Levels(1, 6))
    cluster.run_until_led()
    server = cluster.followers[0]
    assert str(ask(cluster, server, "QUORATE.TOKEN")).startswith("ERR unknown")
    cluster.isolate(server.id)
    if is_removed:
        server.node.removed()
    else:
        cluster.run(5 * SECOND)
    assert str(ask(cluster, server, "QUORATE.TOKEN")).startswith("NOTLEADER")
    assert str(ask(cluster, server, "NOSUCHCOMMAND")).startswith("ERR unknown")


@pytest.fixture
def loading():
    """A cluster with the option, and one of its nodes that cannot serve."""
    cluster = Cluster(limits=NodeLimits(sheds_with_loading=True))
    server = cluster.run_until_led()
    assert ask(cluster, server, "SET", "k", "v") == b"OK"
    cluster.isolate(server.id)
    cluster.run(5 * SECOND)
    return cluster, server


@pytest.mark.long
@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (["PING", "GET k", "PING"], ["b'PONG'", "LOADING"]),
        (["SET k w", "SET k x"], ["LOADING"]),
        (["MULTI", "SET k w", "EXEC"], ["b'OK'", "b'QUEUED'", "LOADING"]),
    ],
)
def test_with_the_option_a_new_connection_ends_with_loading(loading, commands, expected):
    cluster, server = loading
    client = server.connect()
    client.send_raw(b"".join(encode(*command.split()) for command in commands))
    cluster.settle()
    assert codes(client) == expected
    assert client.is_closed
    cluster.heal()
    cluster.run(2 * SECOND)
    assert ask(cluster, server, "GET", "k") == b"v"


@pytest.mark.parametrize("greeting", ["QUORATE.LEADER", "QUORATE.CLUSTER"])
@pytest.mark.long
def test_quorates_own_clients_get_no_loading(loading, greeting):
    cluster, server = loading
    client = used_connection(cluster, server, greeting)
    client.send("GET", "k")
    cluster.run(4 * SECOND)
    assert codes(client) == ["UNAVAILABLE"]


@pytest.mark.parametrize("obstacle", ["quarantined", "removed", "unconfirmed"])
@pytest.mark.long
def test_a_client_that_comes_late_is_shed_too(cluster, obstacle):
    """A balancer notices later than the client reconnects, and sends it to the same node."""
    server = cluster.followers[0]
    if obstacle == "quarantined":
        quarantine(server)
    elif obstacle == "removed":
        server.node.removed()
    else:
        cluster.isolate(server.id)
    cluster.run_until_shed(server)
    client, checker, began = server.connect(), server.connect(), cluster.now
    while not client.is_closed:
        assert cluster.now - began < (20 if obstacle == "unconfirmed" else 2) * SECOND
        checker.send("PING")
        client.send("INCR", "n")
        while not (replies := codes(client)):
            cluster.run(SECOND // 10)
        assert replies in (["NOTLEADER"], ["NOTEXECUTED"])
    assert not checker.is_closed


def test_a_client_that_always_has_commands_waiting_is_shed(cluster):
    server = cluster.followers[0]
    client = used_connection(cluster, server)
    request = encode("INCR", "n")
    cluster.isolate(server.id)
    client.send_raw(request[:4])
    for _ in range(45):
        client.send_raw(request[4:] + request[:4])
        cluster.run(SECOND // 10)
    late = server.connect()
    late.send("GET", "k")
    client.send_raw(request[4:])
    cluster.settle()
    assert client.is_closed
    assert len(codes(client)) == 46
    assert not late.take()  # early errors would make all clients repeat their commands faster


@pytest.mark.long
@pytest.mark.parametrize("lost", ["both", "outgoing", "incoming"])
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_an_early_notexecuted_is_true(cluster, role, lost):
    server = pick(cluster, role)
    clients = {f"early{number}": used_connection(cluster, server) for number in range(40)}
    cluster.isolate(server.id)
    if lost != "both":
        cluster.cut = {pair for pair in cluster.cut if pair[lost == "incoming"] == server.id}
    for key, client in list(clients.items()):
        client.send("INCR", key)
        clients[f"{key}+"] = server.connect()
        clients[f"{key}+"].send("INCR", f"{key}+")
        cluster.run(SECOND // 10)
    cluster.heal()
    cluster.run(5 * SECOND)
    replies = {key: codes(client) for key, client in clients.items()}
    assert ["UNKNOWN"] in replies.values()
    for key, reply in replies.items():
        if reply != ["UNKNOWN"]:
            assert ask(cluster, server, "GET", key) == (b"1" if reply == ["1"] else None)


def test_a_node_whose_commands_succeed_slowly_sheds_no_client():
    cluster = Cluster(settings=Settings(append_timeout_us=2 * SECOND))
    cluster.run_until_led()
    server = cluster.followers[0]
    idle = used_connection(cluster, server)
    cluster.holds = lambda packet: isinstance(packet.message, ReadIndex)
    clients, delayed = [], deque([[]] * 10)
    for _ in range(80):
        clients.append(server.connect())
        clients[-1].send("GET", "k")
        cluster.run(SECOND // 10)
        delayed.append(cluster.take_held())
        for packet in delayed.popleft():
            cluster.hand_over(packet)
    assert not idle.is_closed
    assert [client.take_replies() for client in clients[:50]] == [[b"v"]] * 50


@pytest.mark.long
def test_two_of_five_shed_together_and_name_no_master():
    cluster = Cluster(5)
    minority = (cluster.run_until_led(), cluster.followers[0])
    clients = {server: used_connection(cluster, server) for server in cluster.up}
    cluster.isolate(*(server.id for server in minority))
    cluster.run(5 * SECOND)
    for server, client in clients.items():
        assert client.is_closed == (server in minority) != is_master(cluster, server)
    assert [ask(cluster, server, "SENTINEL", "MASTERS") for server in minority] == [[], []]
