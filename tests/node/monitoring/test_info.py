"""`INFO` has Redis's sections and fields, and each number is what has happened at the node."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.node.memory_cluster import SECOND, START_MS, Cluster, encode

from quorate.node.calls.error_counts import MAX_CODES
from quorate.node.monitoring.histogram import LONGEST_US, Histogram
from quorate.node.monitoring.info import human_size
from quorate.wire.announcement import Levels

DEFAULT = (
    "Server Clients Memory Persistence Stats Replication CPU Modules Errorstats Cluster Keyspace"
)
ALL = DEFAULT.replace("Errorstats", "Commandstats Errorstats Latencystats")


@pytest.fixture
def single():
    cluster = Cluster(1)
    cluster.run_until_led()
    cluster.run(SECOND)
    return cluster


def send(cluster, *lines, server=None):
    """Sends commands as one pipeline of a new client, and returns the replies."""
    client = (server or cluster.leader).connect()
    client.send_raw(b"".join(encode(*line.split()) for line in lines))
    cluster.settle()
    replies = client.take_replies()
    client.close()
    return replies


def info(cluster, words="all", server=None):
    """Returns the fields of each section."""
    [text] = send(cluster, f"INFO {words}", server=server)
    sections = {}
    for section in text.decode().split("# ")[1:]:
        title, *lines = section.split()
        sections[title] = dict(line.split(":", 1) for line in lines)
    return sections


def numbers(section, names):
    return [float(section[name]) for name in names.split()]


def test_fields_of_earlier_releases_keep_their_sections_and_values(cluster):
    send(cluster, "MSET a 1 b 2")
    cluster.run(SECOND)
    server = cluster.followers[0]
    applied = str(server.node.raft.commit_index)
    released = {
        "Server": {
            "redis_version": "7.4.0",
            "redis_mode": "standalone",
            "quorate_version": "1.2.3",
            "process_id": str(4000 + server.id),
            "run_id": server.node.status().data_id,
            "uptime_in_seconds": "1",
            "uptime_in_days": "0",
            "client_address": f"client:{server.id}",
        },
        "Clients": {"connected_clients": "1", "blocked_clients": "0"},
        "Memory": {
            "used_memory": "0",
            "used_memory_human": "0.00M",
            "used_memory_rss": "0",
            "used_memory_dataset": "244",
            "total_system_memory": "0",
            "maxmemory": "0",
            "maxmemory_policy": "noeviction",
        },
        "Stats": {
            "total_connections_received": "1",
            "total_commands_processed": "1",
            "disconnects_during_write": "0",
            "resent_writes": "may-execute-twice-without-session",
            **{f"acl_access_denied_{reason}": "0" for reason in ("auth", "cmd", "key")},
        },
        "Persistence": {
            "loading": "0",
            "rdb_bgsave_in_progress": "0",
            "rdb_last_bgsave_status": "ok",
            "snapshot_index": "0",
            "snapshot_bytes": "0",
            "snapshot_age_ms": "",
            "snapshot_is_lost": "0",
            "snapshot_taking": "",
            "snapshot_receiving": "",
            "snapshot_restoring": "",
        },
        "Replication": {
            "role": "master",
            "connected_slaves": "0",
            "raft_role": "follower",
            "raft_term": "1",
            "raft_leader": str(cluster.leader.id),
            "raft_commit_index": applied,
            "raft_last_applied": applied,
            "raft_state_bytes": str(server.store.raft_state_bytes),
        },
        "Keyspace": {"db0": "keys=2,expires=0,avg_ttl=0,subexpiry=0"},
    }
    shown = info(cluster, "", server)
    for title, fields in released.items():
        assert {name: shown[title][name] for name in fields} == fields


def test_client_of_a_follower_sees_its_own_write(cluster):
    """The leader's reply may reach a follower before the entry does."""
    for database, follower in enumerate(cluster.followers, 1):
        client = follower.connect()
        for words in (("SELECT", database), ("SET", "k", "v"), ("INFO", "keyspace")):
            client.send(*words)
            cluster.settle()
        assert b"db%d:keys=1," % database in client.take_replies()[-1]


def test_keys_include_the_writes_of_a_pipeline_and_of_a_pool(cluster):
    for server in cluster.up:
        replies = send(cluster, "SET a 1", "INFO", "SET b 1", "INFO", "INFO", server=server)
        assert [replies[n].partition(b"db0:keys=")[2][:1] for n in (1, 3, 4)] == [b"1", b"2", b"2"]
        send(cluster, "DEL a b", server=server)
        assert info(cluster, server=server)["Keyspace"] == {}


def test_no_majority_is_needed(cluster):
    clients = [server.connect() for server in cluster.followers]
    cluster.loses = lambda _: True
    for client in clients:
        client.send_raw(encode("INFO", "replication") + encode("INFO") * 3)
    cluster.settle()
    assert all(b"role:" in client.take() for client in clients)
    cluster.run(SECOND // 3)
    assert [client.take().count(b"# Keyspace") for client in clients] == [3, 3]


@pytest.mark.long
def test_sections_are_chosen_as_in_redis(single):
    for words, titles in {
        "": DEFAULT,
        "DEFAULT": DEFAULT,
        "all": ALL,
        "everything": ALL,
        "default commandstats latencystats": ALL,
        "KEYSPACE clients none clients": "Clients Keyspace",
        "none": "",
    }.items():
        assert [*info(single, words)] == titles.split()


def test_memory_that_maxmemory_does_not_limit_is_all_but_the_data(single):
    """Dashboards subtract it from `used_memory`, and compare the rest with `maxmemory`."""
    fields = info(single, "memory")["Memory"]
    assert fields["mem_not_counted_for_evict"] == fields["used_memory_overhead"]


def test_keys_of_each_database(single):
    send(single, "SELECT 1", "SET k v", "SELECT 3", "MSET a 1 b 2", "SET c 3 PX 5000")
    assert info(single)["Keyspace"] == {
        "db1": "keys=1,expires=0,avg_ttl=0,subexpiry=0",
        "db3": "keys=3,expires=1,avg_ttl=5000,subexpiry=0",
    }


def test_fields_that_expire(single):
    send(single, "HSET all a 1 b 2", "HSET some a 1 b 2 c 3")
    send(single, "HPEXPIRE all 5 FIELDS 2 a b", "HPEXPIRE some 5 FIELDS 2 a b")
    assert info(single)["Keyspace"] == {"db0": "keys=2,expires=0,avg_ttl=0,subexpiry=2"}
    single.run(SECOND)
    assert info(single)["Keyspace"] == {"db0": "keys=1,expires=0,avg_ttl=0,subexpiry=0"}
    assert numbers(info(single)["Stats"], "expired_subkeys expired_keys") == [4, 0]
    send(single, "CONFIG RESETSTAT")
    assert info(single)["Stats"]["expired_subkeys"] == "0"


def test_watched_keys(single):
    single.leader.connect().send("WATCH", "a", "b")
    single.leader.connect().send("WATCH", "b", "c")
    single.settle()
    assert numbers(info(single)["Clients"], "watching_clients total_watched_keys") == [2, 3]


def test_cluster_of_level_7_stays_redis_7_2():
    cluster = Cluster(1, levels=Levels(1, 7))
    cluster.run_until_led()
    _, hello, refusal = send(cluster, "SET k v", "HELLO", "XREAD BLOCK 0 STREAMS s +")
    assert hello[2:4] == [b"version", b"1.2.3"]
    assert "Invalid stream ID" in str(refusal)
    assert info(cluster)["Server"]["redis_version"] == "7.2.0"
    assert info(cluster)["Keyspace"] == {"db0": "keys=1,expires=0,avg_ttl=0"}


def test_each_call_counts_for_its_command_or_subcommand(single):
    joined = ["SET s x", "INCR s", "SET s y", "INCR n", "INCR n"]
    refused = ["INCR", "SET k v NONSENSE", "CLIENT SETNAME", "NOSUCH"]
    send(single, *joined, *refused, "LLEN s", "CLIENT ID", "CLIENT GETNAME", "MULTI", "X", "EXEC")
    sections = info(single)
    counts = {
        name.removeprefix("cmdstat_"): [int(fields[n].partition("=")[2]) for n in (0, 3, 4)]
        for name, text in sections["Commandstats"].items()
        for fields in [text.split(",")]
    }
    assert counts == {  # calls, rejected, failed
        "client|getname": [1, 0, 0],
        "client|id": [1, 0, 0],
        "client|setname": [0, 1, 0],
        "exec": [1, 0, 1],
        "incr": [3, 1, 1],
        "llen": [1, 0, 1],
        "multi": [1, 0, 0],
        "set": [3, 0, 1],
    }
    assert sections["Errorstats"] == {
        "errorstat_ERR": "count=6",
        "errorstat_EXECABORT": "count=1",
        "errorstat_WRONGTYPE": "count=1",
    }
    assert sections["Stats"]["total_error_replies"] == "8"


def test_durations_run_from_arrival_to_reply(single):
    client = single.leader.connect()
    single.leader.writes_are_stalled = True
    client.send("SET", "k", "v")
    single.run(4096)
    single.heal()
    sections = info(single)
    assert ",usec=4096,usec_per_call=4096.00," in sections["Commandstats"]["cmdstat_set"]
    assert sections["Latencystats"] == {
        "latency_percentiles_usec_set": "p50=4096.000,p99=4096.000,p99.9=4096.000"
    }


@pytest.mark.long
@given(st.lists(st.integers(1, LONGEST_US), min_size=1), st.integers(1, 1000))
def test_quantile_is_close_to_that_of_the_sorted_durations(durations, per_thousand):
    histogram = Histogram()
    for duration in durations:
        histogram.add(duration)
    exact = sorted(durations)[-(-len(durations) * per_thousand // 1000) - 1]
    assert exact <= histogram.quantile_us(per_thousand) <= exact * 17 / 16


def test_scripts_can_neither_flood_nor_break_the_list_of_errors(single):
    script = "return{err=ARGV[1]}"
    codes = ["A:#é", *(f"E{number}" for number in range(MAX_CODES + 1))]
    send(single, *(f"EVAL {script} 0 {code}" for code in codes), "SET s x", "LLEN s")
    errors = info(single)["Errorstats"]
    assert len(errors) == MAX_CODES + 2
    assert [errors[f"errorstat_{code}"] for code in ("A____", "other", "WRONGTYPE")] == [
        "count=1",
        "count=2",
        "count=1",
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "hits", "misses"),
    [
        ("GET s", 1, 0),
        ("GET no", 0, 1),
        ("MGET no", 0, 1),
        ("MGET s no s", 2, 1),
        ("HGET h nofield", 1, 0),
        ("TTL no", 0, 1),
        ("ZUNION 2 no other", 0, 2),
        ("WATCH s", 0, 0),
        ("DBSIZE", 0, 0),
        ("GETSET s y", 0, 0),
    ],
)
def test_hits_and_misses(single, line, hits, misses):
    send(single, "SET s x", "HSET h f v", line)
    assert numbers(info(single)["Stats"], "keyspace_hits keyspace_misses") == [hits, misses]


def test_bytes_and_rates(single):
    for _ in range(20):
        send(single, *["PING"] * 10)
        single.run(SECOND // 10)
    stats = info(single)["Stats"]
    received, sent = 200 * len(encode("PING")) + len(encode("INFO", "all")), 200 * len("+PONG\r\n")
    assert numbers(stats, "total_net_input_bytes total_net_output_bytes") == [received, sent]
    assert numbers(stats, "total_reads_processed total_writes_processed") == [21, 20]
    assert numbers(stats, "instantaneous_ops_per_sec instantaneous_output_kbps") == [101, 0.68]
    single.run(2 * SECOND)
    assert info(single)["Stats"]["instantaneous_ops_per_sec"] == "1"  # this command


def test_scripts_and_snapshots(single):
    client = single.leader.connect()
    client.send("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)")
    send(single, "SCRIPT LOAD return(7)", "SET k v")
    before = info(single)
    names = "number_of_cached_scripts used_memory_scripts_eval number_of_functions"
    assert numbers(before["Memory"], names) == [1, len("return(7)"), 1]
    names = "rdb_changes_since_last_save rdb_saves rdb_last_bgsave_time_sec rdb_last_save_time"
    applied = single.leader.node.raft.commit_index
    assert numbers(before["Persistence"], names) == [applied, 0, -1, START_MS // 1000]
    single.leader.snapshots_are_stalled = True
    send(single, "BGSAVE")
    single.run(3 * SECOND)
    assert info(single)["Persistence"]["rdb_current_bgsave_time_sec"] == "3"
    single.heal()
    [saved_s] = send(single, "LASTSAVE")
    assert numbers(info(single)["Persistence"], names) == [0, 1, 3, saved_s]


def test_resetstat(single):
    send(single, "SET k v PX 1", "GET k", "GET no", "LLEN k")
    single.run(SECOND)
    names = "keyspace_hits keyspace_misses expired_keys total_error_replies"
    assert numbers(info(single)["Stats"], names) == [1, 1, 1, 1]
    send(single, "CONFIG RESETSTAT")
    sections = info(single)
    assert numbers(sections["Stats"], names) == [0, 0, 0, 0]
    assert [*sections["Commandstats"]] == ["cmdstat_config|resetstat"]


def test_sizes_for_people():
    sizes = [0, 1023, 1536, 20 << 20, 3 << 30]
    assert [*map(human_size, sizes)] == ["0B", "1023B", "1.50K", "20.00M", "3.00G"]
