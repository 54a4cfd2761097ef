"""Commands about a node and its clients: `CLIENT`, `CONFIG`, `SENTINEL` and others."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.replica.settings import SnapshotSettings


@pytest.fixture
def cluster():
    cluster = Cluster(3, snapshots=SnapshotSettings(max_raft_state=10**6))
    cluster.run_until_led()
    cluster.settle()
    return cluster


@pytest.fixture
def client(cluster):
    return cluster.followers[0].connect()


def ask(cluster, client, line):
    client.send(*line.split())
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def fields(line):
    return dict(field.split("=", 1) for field in line.decode().split())


def test_client_describes_itself(cluster, client):
    ask(cluster, client, "CLIENT SETNAME me")
    ask(cluster, client, "CLIENT SETINFO LIB-NAME lib")
    ask(cluster, client, "SELECT 3")
    cluster.run(3 * SECOND)
    described = fields(ask(cluster, client, "CLIENT INFO"))
    number = str(ask(cluster, client, "CLIENT ID"))
    expected = {"id": number, "name": "me", "lib-name": "lib", "db": "3", "cmd": "client|info"}
    assert described.items() >= expected.items()
    assert (described["idle"], described["resp"], described["multi"]) == ("0", "2", "-1")
    assert int(described["age"]) >= 3


def test_reset_keeps_the_library(cluster, client):
    line = ask(cluster, cluster.followers[0].connect(), f"CLIENT LIST ID {client.id}")
    assert fields(line)["cmd"] == "NULL"
    for line in ("CLIENT SETINFO LIB-NAME lib", "CLIENT SETNAME me", "RESET"):
        ask(cluster, client, line)
    described = fields(ask(cluster, client, "CLIENT INFO"))
    assert (described["lib-name"], described["name"]) == ("lib", "")


def test_list_shows_what_a_client_holds_up(cluster, client):
    other = cluster.followers[0].connect()
    ask(cluster, other, "MULTI")
    other.let_replies_pile_up()
    ask(cluster, other, "ECHO " + "x" * 1000)
    described = fields(ask(cluster, client, f"CLIENT LIST ID {other.id}"))
    assert [described[name] for name in ("cmd", "flags", "events")] == ["echo", "x", "rw"]
    assert int(described["omem"]) == len("+QUEUED\r\n")
    assert 1000 < int(described["multi-mem"]) < int(described["tot-mem"])


def test_list_of_clients(cluster, client):
    other = cluster.followers[0].connect()
    ask(cluster, other, "MULTI")
    ask(cluster, other, "PING")
    numbers = [ask(cluster, client, "CLIENT ID"), other.id]
    lines = ask(cluster, client, "CLIENT LIST").splitlines()
    assert [int(fields(line)["id"]) for line in lines] == numbers
    assert [fields(line)["multi"] for line in lines] == ["-1", "1"]
    assert ask(cluster, client, f"CLIENT LIST ID {other.id} 99") == lines[1] + b"\n"
    assert ask(cluster, client, "CLIENT LIST TYPE pubsub") == b""
    assert "Unknown client type" in str(ask(cluster, client, "CLIENT LIST TYPE x"))
    assert "syntax error" in str(ask(cluster, client, "CLIENT LIST ID"))


def test_kill_clients(cluster, client):
    server = cluster.followers[0]
    others = [server.connect() for _ in range(3)]
    assert ask(cluster, client, f"CLIENT KILL ID {others[0].id}") == 1
    assert ask(cluster, client, f"CLIENT KILL ID {others[0].id}") == 0
    assert "No such client" in str(ask(cluster, client, "CLIENT KILL 1.2.3.4:5"))
    assert ask(cluster, client, "CLIENT KILL TYPE normal") == 2
    assert server.node.gateway.connections == 1
    assert ask(cluster, client, "CLIENT KILL TYPE normal SKIPME no") == 1
    assert server.node.gateway.connections == 0


def test_client_that_is_killed_for_its_age_is_gone_at_once(cluster, client):
    old = cluster.followers[0].connect()
    cluster.run(SECOND)
    young = cluster.followers[0].connect()
    kill = encode("CLIENT", "KILL", "MAXAGE", 1)
    client.send_raw(kill + kill + encode("CLIENT", "LIST"))
    cluster.settle()
    *killed, listed = client.take_replies()
    assert killed == [1, 0]
    assert [b"id=%d " % each.id in listed for each in (old, young)] == [False, True]


@pytest.mark.parametrize(
    ("call", "reply"),
    [
        ("CLIENT NO-EVICT on", b"OK"),
        ("CLIENT NO-TOUCH off", b"OK"),
        ("CLIENT NO-TOUCH x", "syntax error"),
        ("CLIENT NO-TOUCH", "wrong number of arguments for 'client|no-touch'"),
        ("CLIENT UNPAUSE", b"OK"),
        ("CLIENT KILL", "wrong number of arguments for 'client|kill'"),
        ("CLIENT KILL ID 0", "client-id should be greater than 0"),
        ("CLIENT KILL MAXAGE 0", "maxage should be greater than 0"),
        ("CLIENT KILL MAXAGE x", "maxage is not an integer or out of range"),
        ("CLIENT KILL USER x", "No such user"),
        ("CLIENT KILL NONE x", "syntax error"),
        ("CLIENT SETINFO lib-name caf\u00e9", "cannot contain"),
        (
            "CONFIG GET databases maxmemory-p*",
            [b"databases", b"16", b"maxmemory-policy", b"noeviction"],
        ),
        ("CONFIG SET maxmemory 0 appendonly YES", b"OK"),
        ("CONFIG SET maxclients 5", "--max-connections, an option of `quorate serve`"),
        ("CONFIG SET timeout 300", "it is '0'; it cannot be changed"),
        ("CONFIG SET none 1", "Unknown option"),
        ("CONFIG SET save", "wrong number of arguments for 'config|set'"),
        ("CONFIG REWRITE", "without a config file"),
        ("CLIENT HELP", "CLIENT <subcommand>"),
        ("COMMAND HELP", "COMMAND <subcommand>"),
        ("CONFIG HELP", "CONFIG <subcommand>"),
        ("SENTINEL HELP", "SENTINEL <subcommand>"),
        ("WAIT 2 100", 1),
        ("WAIT 1 -1", "timeout is negative"),
        ("WAITAOF 1 2 100", [1, 1]),
        ("WAIT x 1", "not an integer"),
        ("BGSAVE now", "syntax error"),
        ("SENTINEL GET-MASTER-ADDR-BY-NAME other", None),
        ("SENTINEL MASTER other", "No such master with that name"),
        ("SENTINEL REPLICAS mymaster", []),
        ("SENTINEL MASTER", "wrong number of arguments for 'sentinel|master'"),
        ("SENTINEL FAILOVER mymaster", "unknown subcommand"),
    ],
)
@pytest.mark.long
def test_replies(cluster, client, call, reply):
    answer = ask(cluster, client, call)
    assert reply in str(answer) if isinstance(reply, str) else answer == reply


@pytest.mark.parametrize("is_leader", [True, False])
def test_waitaof_counts_this_node_only_when_it_has_synced_the_write(cluster, is_leader):
    """The other two nodes are a majority, and their reply may arrive before the entry."""
    server = cluster.leader if is_leader else cluster.followers[0]
    client = server.connect()
    assert ask(cluster, client, "SET k 1") == b"OK"
    server.writes_are_stalled = True
    client.send("SET", "k", 2)
    for timeout_ms in (20, 0):
        client.send("WAITAOF", 1, 0, timeout_ms)
    cluster.run(SECOND // 10)
    assert client.take_replies() == [b"OK", [0, 1]]
    server.writes_are_stalled = False
    cluster.run(SECOND // 100)
    assert client.take_replies() == [[1, 1]]


@pytest.mark.long
def test_waitaof_waits_only_for_a_limited_time_and_not_in_a_transaction(cluster, client):
    assert ask(cluster, client, "SET k 1") == b"OK"
    cluster.followers[0].writes_are_stalled = True
    for line in ("MULTI", "SET k 2", "WAITAOF 1 0 0"):
        ask(cluster, client, line)
    assert ask(cluster, client, "EXEC") == [b"OK", [0, 1]]
    assert ask(cluster, client, "WAITAOF 0 1 0") == [0, 1]
    client.send("WAITAOF", 1, 0, 0)
    cluster.run(4 * SECOND)
    assert client.take_replies() == [[0, 1]]


def test_each_node_is_a_master_and_names_the_leader(cluster):
    for server in cluster.up:
        client = server.connect()
        role, index, replicas = ask(cluster, client, "ROLE")
        assert (role, replicas) == (b"master", [])
        assert index == server.node.raft.commit_index
        host, port = b"client", b"%d" % cluster.leader.id
        address = ask(cluster, client, "SENTINEL get-master-addr-by-name mymaster")
        assert address == [host, port]
        (master,) = ask(cluster, client, "SENTINEL MASTERS")
        found = dict(zip(master[::2], master[1::2], strict=True))
        assert (found[b"name"], found[b"ip"], found[b"port"]) == (b"mymaster", host, port)
        assert (found[b"flags"], found[b"num-other-sentinels"]) == (b"master", b"2")
        assert len(ask(cluster, client, "SENTINEL SENTINELS mymaster")) == 2


def test_snapshots_in_the_words_of_redis(cluster, client):
    before = ask(cluster, client, "LASTSAVE")
    cluster.run(3 * SECOND)
    ask(cluster, client, "SET k v")
    assert ask(cluster, client, "BGSAVE") == b"Background saving started"
    cluster.run(2 * SECOND)
    assert ask(cluster, client, "LASTSAVE") >= before + 2


def test_date(cluster, client):
    seconds, microseconds = map(int, ask(cluster, client, "TIME"))
    cluster.run(5 * SECOND)
    later, _ = map(int, ask(cluster, client, "TIME"))
    assert 5 <= later - seconds <= 6
    assert 0 <= microseconds < 1_000_000


def test_statistics(cluster, client):
    def statistics():
        lines = ask(cluster, client, "INFO").decode().splitlines()
        found = dict(line.split(":", 1) for line in lines if ":" in line)
        return int(found["total_connections_received"]), int(found["total_commands_processed"])

    assert statistics() == (1, 1)
    cluster.followers[0].connect()
    ask(cluster, client, "PING")
    assert statistics() == (2, 3)
    assert ask(cluster, client, "CONFIG RESETSTAT") == b"OK"
    assert statistics() == (0, 1)
