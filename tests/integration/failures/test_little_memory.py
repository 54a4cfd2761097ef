"""Nodes with default settings, in processes that may use little memory."""

import itertools
import json
import shutil
import subprocess

import pytest
from tests.fuzz.small_nodes import live
from tests.support.cluster import Connection, ProcessCluster
from tests.support.eventually import eventually
from tests.support.steady import STEADY_QUORATE

from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.fresh_processes]
needs_prlimit = pytest.mark.skipif(not shutil.which("prlimit"), reason="needs prlimit")


@needs_prlimit
def test_large_calls_end_no_node_and_it_restarts_in_the_same_memory(tmp_path):
    live(5, tmp_path, steps=30)


def test_a_full_node_serves_reads_and_deletions_after_a_restart(tmp_path):
    with ProcessCluster(tmp_path, nodes=1, serve_options=("--memory=160MiB",)) as cluster:
        cluster.start()
        with Connection(cluster.address(1)) as client:
            replies = [client.call("SET", key, bytes(10**6)) for key in range(30)]
        assert replies[19] == b"OK"
        assert replies[-1].code == "OOM"
        cluster.kill(1)
        cluster.restart(1)
        with Connection(cluster.address(1)) as client:
            assert client.call("GET", 19) == bytes(10**6)
            assert client.call("DEL", *range(10)) == 10
            assert client.call("SET", "k", "v") == b"OK"
            assert client.call("CONFIG", "SET", "maxmemory", 0) == b"OK"
        assert "this node may use 160 MiB of memory (--memory)" in cluster.log(1)
        eventually(lambda: "CONFIG SET maxmemory 22mb" in cluster.log(1), "the node warns")


def status_field(client, name):
    return json.loads(client.call("QUORATE.STATUS"))[name]


def take_new_snapshot(client):
    """Makes a node take a snapshot that covers a new write."""
    assert client.call("DEL", "missing") == 0
    assert client.call("GET", "missing") is None  # the node has applied the write
    index = status_field(client, "last_applied")
    client.call("QUORATE.SNAPSHOT")
    eventually(lambda: status_field(client, "snapshot_index") >= index, "the node drops its log")


@needs_prlimit
@pytest.mark.soak
def test_a_full_cluster_that_uses_its_reserve_survives_a_snapshot_install(tmp_path):
    """The follower once kept its old data during the install. Two copies do not fit here."""
    memory, value = 384 * 2**20, b"v" * 900_000
    limit = memory * 43 // 100  # the share of a large node
    program = ("prlimit", f"--data={memory}", *STEADY_QUORATE)
    options = (f"--maxmemory={limit}", "--command-timeout-s=600")
    script = "#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])"
    with ProcessCluster(tmp_path, serve_options=options, program=program) as cluster:
        cluster.start()
        keys = itertools.count()

        def ask_leader(*command):
            """A leader that is short of memory hands over, and may then shed its clients."""
            with cluster.connect(cluster.leader()) as client:
                return client.call(*command)

        while ask_leader("SET", next(keys), value) == b"OK":
            pass
        for prefix in "abcd":  # each gets half of the remaining reserve
            while ask_leader("EVAL", script, 1, f"{prefix}:{next(keys)}", value) == b"OK":
                pass
        cluster.wait_until_caught_up()
        follower = cluster.followers()[0]
        others = [node for node in cluster.nodes if node != follower]
        assert cluster.status(follower).data_bytes > 1.2 * limit
        with cluster.paused(follower):
            with cluster.connect(others[0]) as client:
                for _ in range(50):
                    assert client.call("EVAL", script, 1, 0, value) == b"OK"
                assert client.call("DEL", 1) == 1
                assert client.call("EXISTS", 1) == 0  # this node has applied the deletion
                last = status_field(client, "last_applied")
            # Either node may lead by now. A leader may go on sending its previous snapshot.
            for node in others * 2:
                with cluster.connect(node) as client:
                    take_new_snapshot(client)
        cluster.wait_until_caught_up()
        assert cluster.status(follower).snapshot_index >= last
        with cluster.connect(follower) as client:
            assert client.call("MGET", 0, 1) == [value, None]


def test_a_restored_cluster_gets_a_limit_for_its_own_node(tmp_path):
    with ProcessCluster(tmp_path / "old", nodes=1, serve_options=("--memory=8GiB",)) as old:
        old.start()
        with Connection(old.address(1)) as client:
            assert client.call("SET", "k", "v") == b"OK"
    port, peer = free_ports(2)
    node = ["--id=1", f"--data-dir={tmp_path / 'new'}"]
    node += [f"--client=127.0.0.1:{port}", f"--peer=127.0.0.1:{peer}"]
    restore = [*STEADY_QUORATE, "restore", old.local.data_dir(1), "--cluster-id=new", *node]
    subprocess.run(restore, check=True, capture_output=True)
    serve = [*STEADY_QUORATE, "serve", "--memory=160MiB", "--stop-with-stdin", *node]
    with subprocess.Popen(serve, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        assert any(b"became leader" in line for line in process.stderr)
        with Connection(("127.0.0.1", port)) as client:
            assert client.call("SETRANGE", "k", 50_000_000, "x").code == "OOM"
        process.communicate()
