import pytest
from tests.migration.sources import Client, running_source
from tests.support.cluster import ProcessCluster


@pytest.fixture(scope="module")
def one_node(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("shared") / "cluster"
    options = getattr(request.module, "SERVE_OPTIONS", ())
    with ProcessCluster(directory, nodes=1, serve_options=options) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def target(one_node):
    """A connection to an empty cluster, with its addresses in `servers`."""
    with Client(one_node.address(1)) as client:
        client.servers = one_node.servers
        for command in ("CONFIG SET maxmemory 0", "FLUSHALL", "FUNCTION FLUSH"):
            client.must(*command.split())
        yield client


@pytest.fixture
def source():
    with running_source() as server:
        yield server
