import pytest
from tests.node.blocking.queue_cluster import QueueCluster


@pytest.fixture
def cluster():
    return QueueCluster()
