"""All write commands during an import, while the leader dies and the source's connections break."""

import pytest
from tests.support.cluster import Cluster
from tests.support.eventually import eventually
from tests.tools.importing.random_writes import RandomWrites
from tests.tools.importing.sources import Client, Import, running_source

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("mix") / "cluster") as cluster:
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
