"""A client that is closed ends its sessions.

10,000 short-lived Clerks took all sessions of a cluster, and its workers stood for a minute.
"""

import asyncio
import re
import subprocess
import sys

import pytest
import uvloop
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually

import quorate.asyncio
from quorate import AsyncClerk, Clerk

pytestmark = [pytest.mark.processes, pytest.mark.long]


def sessions(cluster):
    with cluster.connect(1) as connection:
        return int(
            re.search(rb"\nquorate_sessions\S* (\d+)", connection.call("QUORATE.METRICS"))[1]
        )


@pytest.fixture
def cluster(tmp_path):
    with ProcessCluster(tmp_path / "cluster", nodes=1) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def servers(cluster):
    """The address of a cluster in which the test has to leave no session."""
    with cluster.connect(1) as connection:
        connection.call("RPUSH", "jobs", "a")
    before = sessions(cluster)
    yield cluster.servers
    eventually(lambda: sessions(cluster) <= before, "the sessions have ended")


def test_clerk_ends_the_sessions_of_writes_waits_and_locks(servers):
    with Clerk(servers) as clerk, clerk.lock("lock"):
        clerk.put("k", "v")
        assert clerk.list("jobs").pop_front(wait=1) == b"a"
    clerk.close()


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
def test_asyncio_clients_end_their_sessions(servers, new_loop):
    async def work():
        async with AsyncClerk(servers) as clerk, clerk.lock("lock"):
            await clerk.put("k", "v")
            assert await clerk.list("jobs").pop_front(wait=1) == b"a"
        await clerk.close()
        async with quorate.asyncio.Redis(host=servers) as client:
            await client.set("k", "v")

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(work())


FORKING = """
import os, sys, quorate
with quorate.Clerk(sys.argv[1]) as clerk, quorate.Redis(host=sys.argv[1]) as client:
    assert (clerk.append("k", "a"), client.append("k", "b")) == (1, 2)
    if not os.fork():
        clerk.close()
        client.close()
        os._exit(0)
    assert os.wait()[1] == 0
    assert (clerk.append("k", "c"), client.append("k", "d")) == (3, 4)
    assert "close" not in str(client.info("commandstats"))
"""


@pytest.mark.usefixtures("servers")
def test_only_the_parent_of_a_fork_ends_the_sessions(cluster):
    subprocess.run([sys.executable, "-c", FORKING, f"127.0.0.1:{cluster.port(1)}"], check=True)


def test_closing_does_not_wait_for_a_frozen_node(cluster, servers):
    clerk, client = Clerk(servers), quorate.Redis(host=servers, retry_timeout=None)
    clerk.put("k", "v")
    client.set("k", "v")
    with cluster.paused(1):
        clerk.close()
        client.close()
