import pytest
from tests.node.features.blocking.queue_cluster import QueueCluster


@pytest.fixture
def cluster():
    return QueueCluster()
