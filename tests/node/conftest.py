import pytest
from tests.node.memory_cluster import Cluster

from quorate.wire.announcement import LEVELS


@pytest.fixture
def levels():
    """The levels that the nodes of `cluster` know; a module may choose others."""
    return LEVELS


@pytest.fixture
def cluster(levels):
    """Three nodes that have a leader and their own sessions."""
    cluster = Cluster(levels=levels)
    cluster.run_until_led()
    cluster.settle()
    return cluster
