import asyncio

import pytest
import redis
from tests.cli import in_process
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.eventually import HANG_S, eventually

from quorate.cli.up.cluster import LocalCluster


@pytest.fixture(scope="session")
def three_nodes(tmp_path_factory):
    """One cluster for all files, because the first election of patient followers takes seconds."""
    directory = tmp_path_factory.mktemp("cluster")
    options = (*PATIENT_FOLLOWERS, "--command-timeout-s", "60")
    with LocalCluster.create(directory, serve_options=options) as cluster:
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
