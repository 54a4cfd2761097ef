"""The checks of key expiry and Unix time raise no alarm for errors that the manual allows."""

import random

import pytest
from tests.simulated_clusters.cluster import MS, SECOND, settings, term_of, value_at

from quorate.raft.settings import Settings
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.server import Hardware
from quorate.verification.swarm.workloads.expiry import UnixTimeCheck

PATIENT = Settings(
    election_timeout_us=2 * SECOND, heartbeat_interval_us=500 * MS, append_timeout_us=SECOND
)
"""With these timeouts, no delay in these tests causes an election."""


class CheckedCluster(SimulatedCluster):
    """A running cluster whose Unix time is checked after each event."""

    def __init__(self, size=3, **options):
        super().__init__(size, settings=settings(raft=PATIENT), **options)
        self.check = UnixTimeCheck(self)
        self.start()
        self.call(self.leader, "SET", "k", "v")
        self.wait_for_agreement()

    def run(self, duration_us):
        self.scheduler.run_until(self.now + duration_us, self.check.after_event)

    def time_error_ms(self):
        """Returns how far the leader's Unix time is ahead of the true time."""
        assert self.call(self.leader, "SET", "k", "v") == b"OK"
        return self.check.now.applied_ms - self.leader.clock.unix_ms


def stall_first_expiry(cluster):
    """Sets keys for 100 and 300 ms, and stalls all disks. Returns the second SET's times."""
    cluster.call(cluster.leader, "SET", "first", "v", "PX", 100)
    before = cluster.check.now
    cluster.call(cluster.leader, "SET", "second", "v", "PX", 300)
    written = before, cluster.check.now
    for server in cluster.up:
        server.disk.stall(SECOND)
    raft = cluster.leader.raft
    cluster.run_until(lambda: raft.last_index > raft.commit_index, "the first key is due")
    return written


@pytest.mark.parametrize("has_later_write", [False, True])
def test_key_may_outlive_its_deadline_while_an_earlier_expiry_stalls(has_later_write):
    """The check expected an entry for a deadline that the leader could not know yet.

    A leader learns a deadline when it applies the entry for the previous deadline. The first fix
    recognized this stalled entry only at the end of the log.
    """
    cluster = CheckedCluster()
    written = stall_first_expiry(cluster)
    if has_later_write:
        cluster.client(cluster.leader).send("SET", "later", "v")
    cluster.run(600 * MS)
    assert value_at(cluster.leader, b"second") == b"v"
    cluster.check.check_key(b"second", 300, written=written, is_there=True, begun=cluster.check.now)


def test_run_may_end_just_after_a_stalled_expiry():
    """A sample has no present time then, and the final check took that 0 for the Unix time."""
    cluster = CheckedCluster()
    stall_first_expiry(cluster)
    cluster.run_until(lambda: cluster.leader.has_applied_all, "the stall ends")
    assert cluster.check.now.present_ms == 0
    cluster.check.check_end()


@pytest.mark.parametrize("rate_permille", [999, 1001])
def test_time_may_drift_with_the_monotonic_clocks(rate_permille):
    """The check allowed 100 ms in a run of any length, but the clocks drift by 1 ms a second."""
    hardware = Hardware(
        clock_start_us=SECOND, clock_rate_permille=rate_permille, rng=random.Random(0)
    )
    cluster = CheckedCluster(1, draw_hardware=lambda _node: hardware)
    cluster.run(120 * SECOND)
    assert abs(cluster.time_error_ms()) > 110
    cluster.check.check_end()


def test_election_may_lose_the_time_that_messages_spent_on_a_slow_link():
    """The voters knew the time only from delayed messages, and the check blamed the new leader."""
    cluster = CheckedCluster()
    links = [(cluster.leader.id, follower.id) for follower in cluster.followers]
    cluster.network.limit_speed(links, bytes_per_s=150)
    cluster.run(5 * SECOND)
    cluster.leader.kill(power=False)
    cluster.wait_for_leader()
    assert cluster.time_error_ms() < -150
    cluster.check.check_end()


def test_election_may_lose_the_time_that_a_vote_waited_for_its_fsync():
    """A restarted candidate had the time from a late vote. The check allowed only slow links."""
    cluster = CheckedCluster()
    leader, (candidate, voter) = cluster.leader, cluster.followers
    cluster.network.cut([(leader.id, voter.id)])
    cluster.call(leader, "SET", "k", "the voter lacks this entry, so it cannot win")
    leader.kill(power=False)
    candidate.kill(power=False)
    cluster.run(10 * MS)  # the leader's last messages are lost
    candidate.start()
    cluster.network.slow_down([(candidate.id, voter.id)], 5 * MS)
    cluster.run_until(lambda: term_of(candidate) > term_of(voter), "the vote is requested")
    voter.disk.stall(300 * MS)
    cluster.wait_for_leader(candidate)
    assert cluster.time_error_ms() < -250
    cluster.check.check_end()
