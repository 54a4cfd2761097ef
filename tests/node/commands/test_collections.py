"""How a node limits the memory of collections and of their replies."""

import pytest
from tests.node.features.logins.test_users import Talk, hold_back, restart
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.node.limits import NodeLimits


def test_maxmemory_refuses_writes_that_add_data(cluster):
    talk = Talk(cluster, cluster.followers[0])
    assert talk("CONFIG SET maxmemory 10KB", "CONFIG GET maxmemory") == [
        b"OK",
        [b"maxmemory", b"10240"],
    ]
    assert talk(*[f"RPUSH list {'x' * 4000}"] * 4) == [1, 2, 3, "OOM"]
    refused = [
        "SET k v",
        "APPEND k v",
        "MSET k v",
        "INCR k",
        "HSET k f v",
        "ZADD k 1 m",
    ]
    assert talk(*refused) == ["OOM"] * len(refused)
    assert talk("MULTI", "DEL none", "SET k v", "EXEC", "LLEN list")[-2:] == ["OOM", 3]
    (used,) = talk("MEMORY USAGE list")
    lines = talk("INFO memory")[0].splitlines()
    assert {b"used_memory_dataset:%d" % used, b"maxmemory:10240"} <= set(lines)
    assert talk("LTRIM list 0 0", "SET k v", "DEL k list") == [b"OK", b"OK", 2]
    assert b"used_memory_dataset:0\r" in talk("INFO memory")[0]


def test_ceiling_on_work_is_set_for_the_cluster_and_can_be_raised_again(cluster):
    talk, other = (Talk(cluster, follower) for follower in cluster.followers)
    assert talk("CONFIG GET max-work-ms") == [[b"max-work-ms", b"120000"]]
    wrong = [f"CONFIG SET max-work-ms {value}" for value in ("0", "600001", "1s", "10 timeout 1")]
    assert talk(*wrong, "CONFIG SET max-work-ms 10") == [*["ERR"] * len(wrong), b"OK"]
    assert other("CONFIG GET max-work-ms") == [[b"max-work-ms", b"10"]]
    long = ("MULTI", "INCR n", "SETBIT bits 200000000 1", "EXEC")
    assert other(*long)[-1] == "EXECABORT"
    assert other("CONFIG SET max-work-ms 100", *long)[-1] == [1, 0]


def test_one_call_changes_settings_of_the_cluster_and_of_the_node_or_none(cluster):
    talk, names = Talk(cluster, cluster.followers[0]), "max-work-ms maxmemory slowlog-max-len"
    change = "CONFIG SET maxmemory 1k slowlog-max-len 7 max-work-ms"
    before = talk(f"CONFIG GET {names}")
    assert talk(f"{change} 0", f"{change} 10 MAXMEMORY 2k") == ["ERR", "ERR"]
    assert talk(f"CONFIG GET {names}") == before
    assert talk(f"{change} 10", f"CONFIG GET {names}")[1][1::2] == [b"10", b"1000", b"7"]


@pytest.mark.long
def test_all_nodes_refuse_the_same_writes_also_after_a_snapshot(cluster):
    talk, restored = Talk(cluster, cluster.leader), cluster.followers[0]
    talk("CONFIG SET maxmemory-policy noeviction maxmemory 30k", "SETBIT bits 999 1", "APPEND a b")
    talk(*[f"ZADD z{n % 3} {n} {n}" for n in range(100)])
    Talk(cluster, restored)("BGSAVE", wait=SECOND)
    restart(cluster, restored)
    assert set(talk(*[f"SADD s {n:0200}" for n in range(500)], wait=SECOND)) == {1, "OOM"}
    assert len({server.node.state.digest() for server in cluster.up}) == 1


def test_a_node_that_is_behind_shows_the_present_limit(cluster):
    behind = Talk(cluster, hold_back(cluster))
    assert Talk(cluster, cluster.leader)("CONFIG SET maxmemory 1g") == [b"OK"]
    assert cluster.leader.audit[-1].endswith("CONFIG SET maxmemory 1g")
    assert behind("CONFIG GET maxmemory") == []
    cluster.release()
    assert behind.replies() == [[b"maxmemory", b"1000000000"]]


@pytest.mark.long
@pytest.mark.parametrize("value", ["-1", "1.5", "lots", "", "9" * 19, "1mb maxmemory-policy lru"])
def test_wrong_limits_change_nothing(cluster, value):
    talk = Talk(cluster, cluster.leader)
    assert talk(f"CONFIG SET maxmemory {value}", "CONFIG GET maxmemory") == [
        "ERR",
        [b"maxmemory", b"0"],
    ]


def test_settings_accept_the_sizes_that_options_accept(cluster):
    talk = Talk(cluster, cluster.leader)
    sizes = {"1GiB": 2**30, "1.5gb": 3 * 2**29, "4Gi": 2**32, "1t": 10**12, 10**18: 10**18}
    for text, size in sizes.items():
        replies = talk(f"CONFIG SET maxmemory {text}", "CONFIG GET maxmemory")
        assert replies == [b"OK", [b"maxmemory", b"%d" % size]]
    assert talk("CONFIG SET maxmemory 9999999TiB") == ["ERR"]
    fixed = "CONFIG SET proto-max-bulk-len"
    assert talk(f"{fixed} 16MiB", f"{fixed} 15MiB") == [b"OK", "ERR"]


@pytest.mark.long
def test_keys_without_a_fixed_position_have_the_limit_of_keys(cluster):
    talk, long = Talk(cluster, cluster.leader), "k" * 70_000
    assert talk(f"RPUSH list {long}", f"SORT list ALPHA STORE {long}") == [1, "ERR"]


def test_sets_beside_local_commands_in_a_transaction(cluster):
    talk = Talk(cluster, cluster.leader)
    talk("HELLO 3", "MULTI", "SADD s a b", "SMEMBERS s", "CLIENT GETNAME", "ZINCRBY z 1.5 m")
    talk.send("EXEC")
    cluster.settle()
    assert talk.client.take() == b"*4\r\n:2\r\n~2\r\n$1\r\na\r\n$1\r\nb\r\n_\r\n,1.5\r\n"


@pytest.mark.long
@pytest.mark.parametrize(
    "lines",
    [
        ["RPOPLPUSH list list"],
        ["LMOVE list list LEFT LEFT"],
        ["SORT list ALPHA"],
        ["GEORADIUS places 0 0 1 km"],
        ["MULTI", "RPOPLPUSH list list", "EXEC"],
    ],
    ids=" ".join,
)
def test_writes_that_repeat_a_long_member_wait_for_their_first_replies(lines):
    """A node executed the whole pipeline of a client that did not read, and kept all replies."""
    limits = NodeLimits(connection_pending_bytes=200_000, connection_output_bytes=50_000)
    cluster = Cluster(1, limits=limits)
    server, long = cluster.run_until_led(), "x" * 50_000
    client = server.connect()
    assert Talk(cluster, server)(f"RPUSH list {long}", f"GEOADD places 0 0 {long}") == [1, 1]
    pipeline = b"".join(encode(*line.split()) for line in lines)
    client.let_replies_pile_up()
    client.send_raw(pipeline * 100)
    cluster.run(SECOND)
    assert client.unsent < 8 * len(long)
    client.go_on_reading()
    cluster.run(SECOND)
    assert client.take().count(long.encode()) == 100
