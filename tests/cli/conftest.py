import asyncio

import pytest
import redis
from tests.support import in_process
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S, eventually


@pytest.fixture(scope="session")
def three_nodes(tmp_path_factory):
    """One cluster for all files."""
    directory = tmp_path_factory.mktemp("cluster")
    options = ("--command-timeout-s", "60")
    with SteadyCluster.create(directory, serve_options=options) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def cluster(three_nodes):
    """Three nodes that serve, and are empty when the tests of a file begin."""
    three_nodes.start()
    leader = asyncio.run(three_nodes.wait_until_serving())
    with redis.from_url(f"redis://{leader.client_address}", socket_timeout=HANG_S) as client:
        client.flushall()
        client.script_flush()
        client.function_flush()

    def all_follow():
        statuses = asyncio.run(three_nodes.statuses())
        return all(
            each is not None and each.last_applied >= leader.commit_index for each in statuses
        )

    eventually(all_follow, "all nodes follow the leader")
    return three_nodes


@pytest.fixture
def servers(cluster):
    """The `--servers` option for this cluster."""
    return f"--servers={','.join(cluster.servers)}"


@pytest.fixture(scope="session")
def quorate():
    """Runs `quorate ARGUMENTS...` to its end, inside this process."""
    return in_process.quorate
