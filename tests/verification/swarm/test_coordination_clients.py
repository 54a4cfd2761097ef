"""The simulated clients of locks and feeds finish their work once the faults have ended."""

import random

import pytest
from tests.simulated_clusters.cluster import MS, SECOND, settings, started

from quorate.raft.settings import Settings
from quorate.simulator.settings import RunOptions
from quorate.verification.swarm.workloads.coordination.base import CoordinationRun, SimulatedClerk
from quorate.verification.swarm.workloads.coordination.feeds import ChangeReader, Feeds
from quorate.verification.swarm.workloads.coordination.locks import ContendingClient, Locks
from quorate.verification.swarm.workloads.expiry import UnixTimeCheck


class FixedDraws(random.Random):
    """Always draws the choice at `index`, the middle of a range, and no unlikely event."""

    def __init__(self, index):
        super().__init__(0)
        self.index = index

    def choice(self, choices):
        return choices[self.index]

    def randrange(self, *bounds):
        values = range(*bounds)
        return (values.start + values.stop) // 2

    def random(self):
        return 0.99


class ScriptedRun(CoordinationRun):
    """A workload to which a test adds one client."""

    def __init__(self, cluster):
        super().__init__(cluster, cluster.dial, RunOptions(seed=0))

    def check(self, _node):
        """Leaves the checks to the test."""


def test_feed_reader_makes_no_long_pauses_after_the_faults():
    """A reader fetched one change at a time, kept pausing, and was reported as stuck."""
    cluster = started(1)
    run = ScriptedRun(cluster)
    run.rng = FixedDraws(-1)  # a long feed
    feeds = Feeds(run, UnixTimeCheck(cluster))
    SimulatedClerk(run).run(feeds.create())
    run.rng = FixedDraws(0)  # one change at a time
    reader = ChangeReader("reader", run, feeds)
    run.rng = FixedDraws(-1)  # long pauses
    reader.start()
    cluster.run_until(lambda: run.counts["readers resumed"], "the reader follows the feed")
    for number in range(20):
        cluster.call(cluster.leader, "SET", "watched:a1", number)
    cluster.run(SECOND)
    assert 0 < reader.progress < 10
    reader.stop()
    cluster.run_until(lambda: reader.progress == 20, "the reader catches up", within_us=SECOND)


@pytest.mark.long
def test_waiter_takes_a_longer_lease_if_the_leader_stays_too_slow():
    """A slow leader could not renew leases of 0.3 s in time, so waiters never got the lock.

    The run reported them as stuck, although applications cannot choose such a short lease.
    """
    cluster = started(settings=settings(raft=Settings(election_timeout_us=SECOND)))
    # A round trip of 200 ms is too slow for a lease of 0.3 s, but not for a lease of 1 s.
    cluster.network.slow_down(cluster.links_of(cluster.leader), 100 * MS)
    run = ScriptedRun(cluster)
    run.rng = FixedDraws(1)  # a semaphore, the short lease, and no timeout
    client = ContendingClient("contender", run, Locks(run))
    client.start()
    client.stop()
    cluster.run_until(lambda: client.is_idle, "both waiters finish", within_us=30 * SECOND)
    assert run.counts["waits cancelled"] == run.counts["grants"] == 2
