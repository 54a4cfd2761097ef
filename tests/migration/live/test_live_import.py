"""`quorate import` from a running server, into a real node."""

import re
import signal
import subprocess
import threading

import pytest
from tests.migration.sources import (
    PROGRAMS,
    Client,
    Import,
    before_each,
    running_source,
    shifted_clock,
)
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually
from tests.support.running import QUORATE
from tests.support.steady import steady
from tests.transfer.sample_data import add_streams

from quorate.runtime.net.local_ports import free_ports
from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.transfer.translation import NO_STREAMS

pytestmark = [pytest.mark.processes, pytest.mark.long]

SERVE_OPTIONS = ("--max-key-bytes", "1000")
AT_LEVEL_6 = """
from quorate.wire import announcement
announcement.LEVELS = announcement.Levels(1, 6)
from quorate.cli.main import main
main()
"""
AT_ONCE = ("--switch", "--pause-source", 600)


def library(name, result):
    return f"#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"


def test_keys_and_fields_that_are_extended_survive_a_lag(source, target):
    with Import(source.url, target.servers) as running:
        running.await_caught_up()
        source.must("MULTI")  # the clock of Redis stands still within it
        for words in (
            "SET lock mine PX 1",
            "HSET session a 1 b 2",
            "HPEXPIRE session 1 FIELDS 1 a",
            "PEXPIRE session 1",
            "RENAME session renamed",
            "APPEND lock !",
            "PEXPIRE lock 100000",
            "COPY lock copy",
            "HPEXPIRE renamed 100000 FIELDS 1 a",
            "PERSIST renamed",
            "SET brief 1 PX 1",
        ):
            source.must(*words.split())
        with running.suspended():
            source.must("EXEC")
            begun_ms = source.time_ms()
            eventually(lambda: target.time_ms() > begun_ms + 50, "the first deadlines pass")
        running.press_enter()
        running.succeeds()
    assert target.must("GET", "lock") == b"mine!"
    assert target.must("HLEN", "renamed") == 2
    assert target.contents() == source.contents()
    assert "cmdstat_dump" not in source.must("INFO", "commandstats").decode()


def test_commands_of_redis_8_12_warn_or_fetch_their_key(target):
    """The tests cannot install that release, so an older one passes its commands on."""
    unsent = "redis.set_repl(redis.REPL_NONE) redis.call('MSET', 'combined', 1, 'converted', 2)"
    with (
        running_source("--enable-debug-command", "yes") as source,
        Import(source.url, target.servers) as running,
    ):
        running.await_caught_up()
        source.must("SET", "k", "v")
        source.must("EVAL", unsent, 0)
        for command in ("BLESS SET k NO-EVICT", "BITROAROP OR combined k", "BITCONVERT converted"):
            source.must("DEBUG", "REPLICATE", *command.split())
        running.lines.wait_for("BLESS")
        eventually(lambda: target.contents() == source.contents(), "the keys are fetched")


def test_valkey_is_told_that_the_import_reads_its_newest_types(source, target):
    """Valkey 9.2 sends no snapshot with a path hash to a replica that announces 9.0."""
    announced = threading.Event()
    with (
        before_each(b"version\r\n$5\r\n9.2.0", source.port, announced.set) as port,
        Import(f"redis://127.0.0.1:{port}", target.servers) as running,
    ):
        running.await_caught_up()
    assert announced.is_set()


def test_wait_counts_only_what_the_cluster_has(source, target):
    with Import(source.url, target.servers) as running:
        running.await_caught_up()
        assert ",port=0," in source.info("slave0")  # where Sentinel finds nothing to promote
        source.must("PFADD", "fetched", "a")
        source.must("SET", "repeated", 1)
        assert source.must("WAIT", 1, 0) == 1
        assert target.contents() == source.contents()


def test_transaction_stays_one_step(source, target):
    with Import(source.url, target.servers) as running:
        running.await_caught_up()
        before = int(target.info("raft_commit_index"))
        source.must("EVAL", "for n = 1, 3000 do redis.call('incr', 'n') end", 0)
        assert eventually(lambda: target.must("GET", "n"), "the transaction arrives") == b"3000"
        assert int(target.info("raft_commit_index")) < before + 5
        source.must("EVAL", "for n = 1, 12000 do redis.call('incr', 'n') end", 0)
        running.switch()
    assert target.must("GET", "n") == b"15000"


@pytest.mark.soak
def test_huge_commands_arrive(source, target):
    with Import(source.url, target.servers) as running:
        running.await_caught_up()
        source.must("SADD", "one", *range(120_000))
        source.must("SUNIONSTORE", "other", "one")
        source.must("WAIT", 1, 0)
        with running.suspended():  # the second is sent before the first is refused
            source.must("SUNIONSTORE", "too much work", *["one"] * 30)
            source.must("SMOVE", "too much work", "small", 5)
        running.switch()
    sizes = [target.must("SCARD", key) for key in ("one", "other", "too much work", "small")]
    assert sizes == [120_000, 120_000, 119_999, 1]


def test_switch_is_refused_while_writes_arrive(source, target):
    is_writing = threading.Event()
    is_writing.set()

    def write():
        if is_writing.is_set():
            source.must("INCR", "n")

    with (
        before_each(b"INFO", source.port, write) as port,
        Import(f"127.0.0.1:{port}", target.servers) as running,
    ):
        running.await_caught_up()
        running.press_enter()
        running.lines.wait_for("writes still arrive")
        is_writing.clear()
        running.switch()
    assert target.contents() == source.contents()


def test_write_during_the_comparison_takes_the_switch_back(source, target):
    source.must("SET", "soon", 1, "PX", 110_000)
    writes = [("INCR", "soon")]

    def write():
        while writes:
            source.must(*writes.pop())

    with (
        before_each(b"SCAN", source.port, write) as port,
        Import(f"127.0.0.1:{port}", target.servers, "--compare") as running,
    ):
        running.await_caught_up()
        running.press_enter()
        running.lines.wait_for("writes still arrive")
        assert target.must("TTL", "soon") > 110
        running.switch()
    assert target.contents() == source.contents()


@pytest.mark.parametrize("reading", [b"STREAM", b"XPENDING"])
def test_stream_may_disappear_while_it_is_compared(source, target, reading):
    """Unlike the commands on other types, these fail for a key that has just expired."""
    for line in ("XADD s * a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"):
        source.must(*line.split())
    with (
        before_each(reading, source.port, lambda: source.must("DEL", "s")) as port,
        Import(f"127.0.0.1:{port}", target.servers, "--compare") as running,
    ):
        running.await_caught_up()
        running.press_enter()
        running.lines.wait_for("writes still arrive")
        running.switch()
    assert target.contents() == {}


def test_the_last_line_counts_the_comparison_and_agrees_with_the_guide(source, target):
    source.must("MSET", *range(6000))
    with Import(source.url, target.servers, *AT_ONCE, "--compare") as running:
        running.succeeds()
    output = "\n".join(running.lines.seen)
    compared_s, switch_s = re.findall(r"(?:compared .* in|the switch took) (\S+) s", output)
    assert float(switch_s) >= float(compared_s) - 0.06  # both are rounded
    assert re.search("Stop the source.*Then start your applications.*proxy", output)


def test_pause_holds_writers_back(source, target):
    source.must("SET", "k", 1)
    with Import(source.url, target.servers, *AT_ONCE, "--compare") as running:
        running.succeeds()
    assert any("compared 1 key" in line for line in running.lines.seen)
    with Client(("127.0.0.1", source.port)) as writer:
        writer.send(b"SET k 2\r\n")
        eventually(lambda: source.info("blocked_clients") == "1", "the writer waits")
    assert target.must("GET", "k") == source.must("GET", "k") == b"1"


def test_comparison_names_differences(source, target):
    for words in ("MSET a 1 b 2 c 3 d 4", "HSET e f 1", "ZADD z 1 m"):
        source.must(*words.split())
    source.must("RPUSH", "long", *range(3000))
    with Import(source.url, target.servers, "--compare", "--pause-source", 600) as running:
        running.await_caught_up()
        for words in (
            "SET a 0",
            "DEL b",
            "EXPIRE c 5000",
            "SET quorate:feed:x 1",  # no feed, despite its name
            "HEXPIRE e 5000 FIELDS 1 f",
            "ZADD z 2 m",
            "LSET long 2999 0",
        ):
            target.must(*words.split())
        running.press_enter()
        assert "differs from the source in 7 keys" in running.error()
    assert "quorate: warning: the key 'c' differs: the deadlines differ" in running.lines.seen
    source.must("SET", "the pause has ended", 1)


def test_streams_follow_without_being_fetched(source, target):
    with Import(source.url, target.servers, "--compare") as running:
        running.await_caught_up()
        add_streams(source.must)
        source.must("XADD", "stream many", "MAXLEN", "~", 700, "LIMIT", 300, "*", "a", "b")
        source.must("XAUTOCLAIM", "stream many", "workers", "eve", 0, 0, "COUNT", 50)
        running.switch()
    assert target.contents() == source.contents()
    assert "cmdstat_dump" not in source.must("INFO", "commandstats").decode()


def test_stream_ends_the_import_or_is_skipped_before_level_7(source, tmp_path):
    program = steady("-c", AT_LEVEL_6)
    with ProcessCluster(tmp_path, nodes=1, serve_options=SERVE_OPTIONS, program=program) as cluster:
        cluster.start()
        with Import(source.url, cluster.servers) as running:
            running.await_caught_up()
            source.must("XADD", "events", "*", "a", 1)
            assert f"'events' cannot be imported: {NO_STREAMS}" in running.error()
        with Import(source.url, cluster.servers) as running:
            assert running.error().endswith("Nothing was written")
        with Import(source.url, cluster.servers, "--skip-unsupported") as running:
            running.await_caught_up()
            for words in ("XADD events * a 2", "SET was 1", "COPY events was REPLACE", "SET k 1"):
                source.must(*words.split())
            source.must("SET", "k" * 1001, 1)
            source.must("WAIT", 1, 0)
            source.must("RENAME", "k" * 1001, "short")
            running.switch()
            assert "skipped: 3" in running.lines.wait_for("skipped: ")
        with Client(cluster.address(1)) as target:
            assert sorted(target.must("KEYS", "*")) == [b"k", b"short"]


def test_libraries_follow_and_high_databases_are_named(target):
    with running_source("--databases", 20) as source:
        source.must("FUNCTION", "LOAD", library("old", 1))
        with Import(source.url, target.servers, "--skip-unsupported") as running:
            running.await_caught_up()
            source.must("FUNCTION", "DELETE", "old")
            source.must("FUNCTION", "LOAD", library("new", 2))
            for words in (
                "SET gone 1",
                "FLUSHALL",
                "SELECT 17",
                "MSET far 1 back 2",
                "MOVE back 0",
            ):
                source.must(*words.split())
            running.switch()
    assert any("'far' of database 17" in line for line in running.lines.seen)
    assert target.must("KEYS", "*") == [b"back"]
    assert target.must("FCALL", "new", 0) == 2
    assert "not found" in str(target.call("FCALL", "old", 0))


def test_replace_keeps_other_keys_apart_from_the_changes(source, target):
    target.must("MSET", "kept", 1, "counter", 100, "list", 1)
    source.must("RPUSH", "list", "a")
    with Import(source.url, target.servers, "--replace", "--compare") as running:
        running.await_caught_up()
        source.must("INCR", "counter")
        source.must("DEL", "kept", "list")
        running.switch()
    assert target.must("MGET", "kept", "counter") == [b"1", b"1"]
    with Import(source.url, target.servers, "--replace") as running:
        running.await_caught_up()
        source.must("FLUSHALL")
        assert "keys that the cluster had before" in running.error()
    assert target.must("GET", "kept") == b"1"


def test_feed_of_the_cluster_is_no_key_to_compare_and_gets_the_changes(source, target):
    target.must("QUORATE.FEED", "ADD", "quorate:feed:c", "c:", 10)
    target.must("HSET", "quorate:lock:a:holders", "limit", 1)  # nor is a lock
    source.must("SET", "c:a", 1)
    try:
        with Import(source.url, target.servers, "--compare") as running:
            running.await_caught_up()
            running.switch()
        assert target.must("XLEN", "quorate:feed:c") == 1
    finally:
        target.must("QUORATE.FEED", "DEL", "quorate:feed:c")
        target.must("DEL", "quorate:lock:a:holders")


def test_replica_is_a_source(source, target):
    source.must("CONFIG", "SET", "repl-ping-replica-period", 1)
    source.must("SELECT", 3)
    with running_source("--replicaof", "127.0.0.1", source.port) as replica:
        eventually(lambda: replica.info("master_link_status") == "up", "the replica follows")
        source.must("SET", "before", 1)
        source.must("WAIT", 1, 0)
        with Import(replica.url, target.servers, *AT_ONCE) as running:
            assert "import from the master" in running.error()
        with Import(replica.url, target.servers) as running:
            running.await_caught_up()
            source.must("SET", "without a SELECT", 1)
            source.must("PFADD", "fetched", 1)
            source.must("WAIT", 1, 0)
            running.switch()
    assert target.contents() == source.contents()


def test_refused_resynchronisation_ends_with_true_deadlines(source, target):
    source.must("SET", "soon", 1, "PX", 110_000)
    with Import(source.url, target.servers) as running:
        running.await_caught_up()
        with running.suspended():
            source.must("CLIENT", "KILL", "TYPE", "replica")
            source.must("CONFIG", "SET", "repl-backlog-size", 16384)
            for _ in range(50):
                source.must("SET", "large", bytes(100_000))
        error = running.error()
    assert "repl-backlog-size" in error
    assert "FLUSHALL" in error
    assert target.must("PEXPIRETIME", "soon") == source.must("PEXPIRETIME", "soon")


def test_flushall_is_advised_only_after_the_snapshot_is_checked(source, target):
    target.must("SET", "kept", 1)
    with Import(source.url, target.servers, "--spool-limit", 10) as running:
        assert "FLUSHALL" not in running.error()
    with Import(source.url, target.servers) as running:
        assert "has 1 key: empty it with FLUSHALL" in running.error()


def test_interruption_and_full_spool_say_what_is_left(source, target):
    with Import(source.url, target.servers, "--spool-limit", 10) as running:
        assert "--spool-limit" in running.error()
    source.must("SET", "k", 1)
    with Import(source.url, target.servers) as running:
        running.await_caught_up()
        running.process.send_signal(signal.SIGINT)
        assert "Go on using the source" in running.error(130)


def test_source_with_tls_and_a_user_with_the_documented_rights(target, tmp_path):
    authority = CertificateAuthority.create(tmp_path / "tls")
    server, client = authority.issue_node("c", 1, ["127.0.0.1"]), authority.issue("client")
    (port,) = free_ports(1)
    tls = ("--tls-port", port, "--tls-ca-cert-file", authority.ca)
    tls += ("--tls-cert-file", server.cert, "--tls-key-file", server.key)
    files = ("--source-ca", authority.ca, "--source-cert", client.cert, "--source-key", client.key)
    url, env = f"rediss://mover@127.0.0.1:{port}", {"QUORATE_SOURCE_PASSWORD": "secret"}
    rights = (
        "~* +@read +@transaction +select +info +time +replconf +command|getkeys +function|list "
        "+cluster|info +client|pause +client|unpause +pubsub|numsub"
    )
    with running_source(*tls) as source:
        source.must("ACL", "SETUSER", "mover", "on", ">secret", *rights.split())
        source.must("SET", "large", bytes(range(256)) * 4000)
        for options, variables, text in (
            ((), env, "give --source-ca"),
            (files, {}, "QUORATE_SOURCE_PASSWORD"),
            (files, env, "refuses PSYNC"),
        ):
            with Import(url, target.servers, *options, env=variables) as running:
                assert text in running.error()
        source.must("ACL", "SETUSER", "mover", "+psync")
        with Import(
            url, target.servers, *files, "--compare", "--pause-source", 600, env=env
        ) as running:
            running.await_caught_up()
            source.must("PFADD", "fetched", 1)
            running.switch()
        assert target.contents() == source.contents()


def test_quorate_is_no_source(target):
    with Import(target.servers[0], target.servers) as running:
        assert "is a node of Quorate" in running.error()


def test_failover_ends_the_import(source, target):
    """The import paused the former master and reported equality, while the new one took writes."""
    with running_source("--replicaof", "127.0.0.1", source.port) as heir:
        source.must("SET", "k", 1)
        source.must("WAIT", 1, 0)
        with Import(source.url, target.servers, "--pause-source", 600) as running:
            running.await_caught_up()
            with running.suspended():
                source.must("FAILOVER", "TO", "127.0.0.1", heir.port)
                eventually(lambda: source.info("master_link_status") == "up", "the roles change")
            assert "has become a replica" in running.error()


def test_keys_that_the_clock_of_the_cluster_removes_are_differences(target):
    """The comparison left out what had expired by either clock, and found all keys equal."""
    with running_source(env=shifted_clock("-1h")) as source:
        source.must("SET", "session", 1, "EX", 1800)
        with Import(source.url, target.servers, *AT_ONCE, "--compare") as running:
            assert "differs from the source in 1 key" in running.error()
    assert "keys expire that much earlier" in running.lines.seen[-3]


def test_closed_output_is_not_blamed_on_the_spool(source, target):
    command = [*QUORATE, "import", source.url, "--servers", target.servers[0], "--switch"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.stdout.close()
        assert b"cannot write the output: Broken pipe" in process.stderr.read()
    assert process.returncode == 1


@pytest.mark.parametrize("kind", ["debian", "redis", "valkey"])
def test_source_at_its_maxmemory_is_imported(target, kind):
    with running_source(kind=kind) as source:
        source.must("SET", "k", 1)
        source.must("CONFIG", "SET", "maxmemory", 1)
        with Import(source.url, target.servers, *AT_ONCE, "--compare") as running:
            running.succeeds()
    assert target.must("GET", "k") == b"1"


def test_master_under_sentinel_is_not_paused(source, target, tmp_path):
    """Sentinel took the paused master for dead, and the writers went on with its replica."""
    (port,) = free_ports(1)
    settings = tmp_path / "sentinel.conf"
    settings.write_text(
        f"bind 127.0.0.1\nport {port}\nsentinel monitor cache 127.0.0.1 {source.port} 1\n"
    )
    command = [PROGRAMS["redis"], settings, "--sentinel"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as sentinel:
        try:
            eventually(lambda: source.must("PUBSUB", "CHANNELS"), "Sentinel watches")
            with Import(source.url, target.servers, *AT_ONCE) as running:
                assert "stop the Sentinels" in running.error()
            with Import(source.url, target.servers, "--switch") as running:
                running.succeeds()
        finally:
            sentinel.kill()


def test_user_of_the_cluster_with_the_documented_rights(source, target):
    rights = "~* +@read +@write +@scripting +ping +select +time"
    target.must("ACL", "SETUSER", "mover", "on", ">secret", *rights.split())
    source.must("FUNCTION", "LOAD", library("mine", 1))
    options, env = ("--user", "mover", "--compare"), {"QUORATE_PASSWORD": "secret"}
    with Import(source.url, target.servers, *options, env=env) as running:
        running.await_caught_up()
        for words in ("FLUSHALL", "MULTI", "SET a 1 EX 100", "SET b 2", "EXEC", "SWAPDB 0 1"):
            source.must(*words.split())
        running.switch()
    assert target.contents() == source.contents()
