"""Faults that cannot be repaired end in time for the cluster to heal."""

import pytest
from tests.simulated_clusters.cluster import SECOND, started

from quorate.simulator.faults.kinds import FaultKinds, ignore


@pytest.mark.parametrize(
    "kind", [FaultKinds.freeze_leader, FaultKinds.pause, FaultKinds.suspend, FaultKinds.stall_disk]
)
def test_fault_ends_15_seconds_after_the_fault_phase(kind):
    """A freeze lasted for all 30 s of healing, and the node was blamed for not answering."""
    cluster = started(1)
    kinds = FaultKinds(
        cluster,
        [],
        can_spare=lambda _server: False,
        longest_outage_us=1_000_000 * SECOND,
        outage_us=0,
        seed=0,
        notify=ignore,
    )
    kinds.phase_ends_at = cluster.now + SECOND
    assert kinds.inject(kind)
    cluster.run(15 * SECOND)
    write = cluster.client(cluster[1]).send("SET", "k", "v")
    cluster.run(SECOND // 2)
    assert write.reply != b"OK"
    cluster.run(SECOND // 2)
    assert cluster.call(cluster[1], "SET", "k", "v", within_us=SECOND) == b"OK"
