"""A Clerk leaves a frozen leader, however often it calls.

The bug: the kernel of a frozen node acknowledges each further request. The simulated socket counted
that as progress, so a Clerk with a steady stream of timed calls stayed there for seconds.
"""

from random import Random

import pytest
from tests.simulated_clusters.cluster import SECOND

from quorate.client.core.clerk import operations
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.errors import ClerkError
from quorate.simulator.client_drivers import SimulatedDriver
from quorate.simulator.cluster import SimulatedCluster

pytestmark = pytest.mark.long


@pytest.mark.parametrize("timeout_us", [30_000, 3 * SECOND])
@pytest.mark.parametrize("operation", [operations.get("k"), operations.put("k", "v")])
def test_stream_of_timed_calls_is_served_again_within_a_second(operation, timeout_us):
    cluster = SimulatedCluster()
    cluster.start()
    route = Route(KnownCluster(tuple(cluster.addresses)), ClusterPin(), follows_leader=True)
    clerk = SimulatedDriver(
        ClerkCore(route, Random(1)), dial=cluster.dial, timers=cluster.scheduler
    )

    def count_successes(duration_us):
        results = []
        for _ in range(duration_us // 50_000):
            clerk.call(operation, cluster.now + timeout_us, results.append)
            cluster.run(50_000)
        return sum(not isinstance(result, ClerkError) for result in results)

    assert count_successes(SECOND // 2)
    cluster.leader.pause(60 * SECOND)
    assert count_successes(SECOND)
