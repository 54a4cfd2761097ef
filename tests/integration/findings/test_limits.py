"""Findings about memory and the other limits, each from its beginning to its end."""

from contextlib import ExitStack

import pytest
from tests.integration.findings.observer import Observer
from tests.kv.limits.test_ceiling import ENDLESS, SCRIPT
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually
from tests.support.steady import steady

from quorate.protocol.replies import ErrorReply

pytestmark = pytest.mark.processes

IN_MADE_UP_CGROUP = """
import pathlib, sys
from quorate.cli.main import main
from quorate.runtime.process import cgroup_limit
from quorate.server.config import ServerEnvironment

root = pathlib.Path(sys.argv.pop(1))
main(ServerEnvironment(read_cgroup_limit=lambda: cgroup_limit(root)))
"""


@pytest.mark.long
def test_memory_unprotected(tmp_path):
    with ProcessCluster(tmp_path, nodes=1) as cluster:
        cluster.start()
        observer = Observer.of(cluster, 1)
        with cluster.redis(1) as client:
            client.set("key", "value")
            client.config_set("maxmemory", 0)
            assert "run `CONFIG SET maxmemory " in observer.sees("memory-unprotected")
            client.config_set("maxmemory", "20mb")
            assert "nothing is wrong" in observer.sees_end("memory-unprotected")


@pytest.mark.long
def test_limit_of_a_cgroup_above_changes_while_the_node_runs(tmp_path):
    for folder in ("proc/self", "groups/pod/node"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "proc/self/cgroup").write_text("0::/pod/node\n")
    (tmp_path / "proc/self/mountinfo").write_text("30 25 0:26 / /groups rw - cgroup2 cgroup2 rw\n")
    program = steady("-c", IN_MADE_UP_CGROUP, str(tmp_path))
    with ProcessCluster(
        tmp_path, nodes=1, serve_options=["--memory=1GiB"], program=program
    ) as cluster:
        cluster.start()
        observer = Observer.of(cluster, 1)
        with cluster.redis(1) as client:
            client.set("key", "value")
            (tmp_path / "groups/pod/memory.max").write_text(f"{256 << 20}\n")
            assert "now allows 256 MiB" in observer.sees("memory-lowered")
            observer.sees("memory-unprotected")
            assert client.info()["total_system_memory"] == 256 << 20
            (tmp_path / "groups/pod/memory.max").write_text("max\n")
            assert "nothing is wrong" in observer.sees_end("memory-lowered")
            assert client.info()["total_system_memory"] == 1 << 30


@pytest.mark.long
@pytest.mark.fresh_processes
def test_limits_that_are_near_or_reached(tmp_path):
    options = ("--memory=96MiB", "--max-connections=20")
    with ProcessCluster(tmp_path, nodes=1, serve_options=options) as cluster, ExitStack() as crowd:
        cluster.start()
        observer = Observer.of(cluster, 1)
        with cluster.connect(1) as client:
            client.call("SET", "key", bytes(1_000_000))
            client.call("CONFIG", "SET", "maxmemory", 1_050_000)
            observer.sees("near-maxmemory")
            client.call("SET", "other", bytes(1_000_000))
            client.call("SET", "third", bytes(1_000_000))
            client.call("EVAL", "return string.rep(('x'):rep(256), 2^30)", 0)
            with crowd:
                for _ in range(20):
                    crowd.enter_context(cluster.connect(1)).call("PING")
            assert "at the limit `maxmemory`, last " in observer.sees("limit-reached")
            observer.sees("connections-refused")
            client.call("CONFIG", "RESETSTAT")
            client.call("CONFIG", "SET", "maxmemory", 0)
            observer.sees_end("near-maxmemory")
            observer.sees_end("limit-reached")
            observer.sees_end("connections-refused")

        # A node that is short of memory holds writes during a snapshot. On a slow machine they time
        # out, and the node closes their connection.
        def write(*command):
            with cluster.connect(1) as client:
                reply = client.call(*command)
            return None if isinstance(reply, ErrorReply) else reply

        eventually(
            lambda: (write("RPUSH", "list", bytes(1_000_000)) or 0) >= 70, "70 MB are stored"
        )
        observer.sees("memory-filling")
        eventually(lambda: write("FLUSHALL"), "the data is deleted")
        observer.sees_end("memory-filling")


@pytest.mark.long
def test_script_overrun(tmp_path):
    with ProcessCluster(tmp_path, nodes=1) as cluster:
        cluster.start()
        observer = Observer.of(cluster, 1)
        with cluster.connect(1) as client:
            client.call("CONFIG", "SET", "max-work-ms", 3_000)
            client.call("EVAL", SCRIPT, 1, "queue", ENDLESS)
            assert "with the key 'queue' was rolled back" in observer.sees("script-overrun")
            client.call("CONFIG", "SET", "max-work-ms", 3_000)
            observer.sees_end("script-overrun")
