import pytest
from tests.support import in_process
from tests.support.cluster import ProcessCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three nodes that serve, for the tests of a file."""
    directory = tmp_path_factory.mktemp("cluster")
    with ProcessCluster(directory, serve_options=("--command-timeout-s", "60")) as cluster:
        cluster.start()
        cluster.wait_until_caught_up()
        yield cluster.local


@pytest.fixture
def servers(cluster):
    """The `--servers` option for this cluster."""
    return f"--servers={','.join(cluster.servers)}"


@pytest.fixture(scope="session")
def quorate():
    """Runs `quorate ARGUMENTS...` to its end, inside this process."""
    return in_process.quorate
