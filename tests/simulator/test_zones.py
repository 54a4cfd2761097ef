"""Data between the simulator's zones takes longer."""

from functools import partial

import pytest

from quorate.simulator.cluster import ManualClient, SimulatedCluster, address_of

pytestmark = pytest.mark.long

DISTANCE_US = 10_000


@pytest.mark.parametrize(
    ("command", "zone_offset", "round_trips"),
    [("PING", 0, 0), ("PING", 1, 1), ("SET k v", 0, 1), ("SET k v", 2, 2)],
)
def test_round_trips_to_the_leader(command, zone_offset, round_trips):
    cluster = SimulatedCluster()
    cluster.network.distance_us = DISTANCE_US
    cluster.start()
    dial = cluster.dial_from(cluster.leader.id + zone_offset)
    client = ManualClient(cluster.scheduler, partial(dial, address_of(cluster.leader.id)))
    for _ in range(2):  # the first write also opens the node's session
        sent = client.send(*command.split())
        cluster.wait_for_replies([sent])
    assert (sent.ended - sent.begun) // (2 * DISTANCE_US) == round_trips
