import asyncio

import pytest
from tests.support.cluster import PATIENT_FOLLOWERS

from quorate.tools.local_cluster.cluster import LocalCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three nodes that serve; the tests of a file share them."""
    directory = tmp_path_factory.mktemp("cluster")
    with LocalCluster.create(directory, serve_options=PATIENT_FOLLOWERS) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        yield cluster


@pytest.fixture
def servers(cluster):
    """The `--servers` option for this cluster."""
    return f"--servers={','.join(cluster.servers)}"
