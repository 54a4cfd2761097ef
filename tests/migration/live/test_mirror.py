"""The cluster ends with the source's values, whatever the source executes during an import.

That covers all write commands while the leader dies and connections break, and keys and fields that
a source hides as expired but has not deleted yet.
"""

import pytest
from tests.migration.random_writes import RandomWrites
from tests.migration.sources import Client, Import, running_source, shifted_clock
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("mix") / "cluster") as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("kind", "is_diskless", "seed"),
    [
        pytest.param("debian", "no", 1, marks=pytest.mark.soak),
        ("redis", "yes", 2),
        pytest.param("valkey", "yes", 3, marks=pytest.mark.soak),
    ],
)
def test_both_sides_are_equal_at_the_switch(cluster, kind, is_diskless, seed):
    options = ("--repl-diskless-sync", is_diskless, "--repl-backlog-size", "16mb")
    with running_source(*options, kind=kind) as source:
        cluster.start()
        with Client(cluster.address(cluster.leader())) as node:
            eventually(lambda: node.call("FLUSHALL") == b"OK", "the cluster is empty")
        writes = RandomWrites(source, seed)
        writes.send(1500)
        with Import(source.url, cluster.servers, "--compare") as running:
            running.lines.wait_for("received a snapshot")
            writes.send(1500)
            running.await_caught_up()
            with running.suspended():
                writes.send(1500)
            writes.send(200)
            cluster.kill(cluster.leader())
            writes.send(1500)
            source.must("CLIENT", "KILL", "TYPE", "replica")
            source.must("CLIENT", "KILL", "TYPE", "normal")
            writes.send(1000)
            source.must("WAIT", 1, 0)  # no key is stale, so the last commands are repeated
            writes.send(300)
            running.switch()
        assert source.info("sync_full") == "1"
        with Client(cluster.address(cluster.leader())) as node:
            expected = source.contents()
            assert len(expected) > 30
            assert node.contents() == expected


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_command_on_several_fields_revives_no_expired_one(target, kind):
    """The source sent all named fields, and the cluster still held the one that had expired."""
    with running_source("--enable-debug-command", "yes", kind=kind) as source:
        source.must("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        with Import(source.url, target.servers, "--pause-source", 600) as running:
            running.await_caught_up()
            for key in ("persisted", "extended", "copied"):
                source.must("HSET", key, "brief", "x", "long", "x")
                source.must("HEXPIRE", key, 5000, "FIELDS", 1, "long")
                source.must("HPEXPIRE", key, 20, "FIELDS", 1, "brief")
            begun_ms = source.time_ms()
            eventually(lambda: source.time_ms() > begun_ms + 30, "the fields expire")
            source.must("HPERSIST", "persisted", "FIELDS", 2, "brief", "long")
            source.must("HEXPIRE", "extended", 9000, "FIELDS", 2, "brief", "long")
            source.must("EXPIRE", "copied", 5000)
            source.must("COPY", "copied", "copy")  # Valkey leaves the expired field out
            source.must("HDEL", "copy", "long")
            source.must("HSET", "copy", "anew", "x")
            running.switch()
        assert target.must("HKEYS", "persisted") == [b"long"]
        assert target.contents() == source.contents()


def test_key_that_a_replica_hides_arrives_when_it_is_extended(source, target):
    """The key was fetched as missing, and the `PERSIST` that was on its way then found nothing."""
    source.must("CONFIG", "SET", "repl-ping-replica-period", 1)  # the switch waits for a ping
    # A replica that lags sees keys as one with a clock that is ahead.
    with running_source("--replicaof", "127.0.0.1", source.port, env=shifted_clock("+1h")) as ahead:
        eventually(lambda: ahead.info("master_link_status") == "up", "the replica follows")
        with Import(ahead.url, target.servers) as running:
            running.await_caught_up()
            source.must("MULTI")
            for key in ("extended", "deleted"):
                source.must("PFADD", key, 1)
                source.must("EXPIRE", key, 1800)
            source.must("PFADD", "last", 1)
            source.must("EXEC")
            eventually(lambda: target.must("EXISTS", "last"), "the keys are fetched")
            source.must("PERSIST", "extended")
            source.must("DEL", "deleted")
            source.must("WAIT", 1, 0)
            running.switch()
        assert ahead.must("EXISTS", "extended")
        assert target.contents() == ahead.contents()
