"""A client in a follower's zone needs one round trip between zones."""

from functools import partial

import pytest

from quorate.simulator.cluster import ManualClient, SimulatedCluster, address_of

pytestmark = pytest.mark.long

DISTANCE_US = 10_000


@pytest.mark.parametrize("command", ["GET k", "SET k v", "PUBLISH channel message"])
def test_follower_answers_after_one_round_trip(command):
    cluster = SimulatedCluster()
    cluster.network.distance_us = DISTANCE_US
    cluster.start()
    follower = cluster.followers[0]
    dial = cluster.dial_from(follower.id)
    client = ManualClient(cluster.scheduler, partial(dial, address_of(follower.id)))
    round_trips = []
    for _ in range(10):
        sent = client.send(*command.split())
        cluster.wait_for_replies([sent])
        round_trips.append((sent.ended - sent.begun) // (2 * DISTANCE_US))
    assert min(round_trips) == 1  # unlike TCP, this network may deliver `ForwardPlaced` late
    assert follower.node.replica.saves_round_trip(follower.clock.now)
    assert not cluster.leader.node.replica.saves_round_trip(cluster.leader.clock.now)
