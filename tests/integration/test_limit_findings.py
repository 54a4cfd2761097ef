"""Findings about memory and the other limits, each from its beginning to its end."""

import pytest
from tests.integration.cluster import Cluster
from tests.integration.findings import Observer

pytestmark = pytest.mark.processes


def test_memory_unprotected(tmp_path):
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.start()
        observer = Observer.of(cluster, 1)
        with cluster.redis(1) as client:
            client.set("key", "value")
            client.config_set("maxmemory", 0)
            assert "run `CONFIG SET maxmemory " in observer.sees("memory-unprotected")
            client.config_set("maxmemory", "20mb")
            assert "nothing is wrong" in observer.sees_end("memory-unprotected")
