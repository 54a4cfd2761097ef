import pytest
from tests.support.cluster import ProcessCluster


@pytest.fixture(scope="module")
def one_node(tmp_path_factory):
    """A cluster for the tests of a file that need no failure of a node."""
    directory = tmp_path_factory.mktemp("clients") / "cluster"
    with ProcessCluster(directory, nodes=1) as cluster:
        cluster.start()
        yield cluster
