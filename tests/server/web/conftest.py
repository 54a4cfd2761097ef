import pytest
from tests.server.web.site import port_of, running_cluster


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    """A cluster of one node without a password, for all tests of a file."""
    with running_cluster(tmp_path_factory.mktemp("single"), nodes=1) as cluster:
        yield cluster


@pytest.fixture
def port(single):
    return port_of(single)
