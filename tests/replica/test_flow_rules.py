"""Flow control on one leader, whose followers the test plays. `test_flow.py` runs clusters."""

import msgspec
from tests.raft.cluster import Server
from tests.raft.test_snapshots import matched

from quorate.raft.messages import AppendEntries
from quorate.replica.flow import MAX_PAUSE_US, TARGET_LAG_US, FlowControl
from quorate.replica.history import ApplyHistory

TICK_US = 50_000
STEPS = 10_000
"""The work of a usual write."""


class Leader:
    """A leader whose followers store each entry at once, and apply it when the test says so."""

    def __init__(self):
        self.server = Server()
        self.server.win_election()
        self.history = ApplyHistory()
        self.flow = FlowControl(self.server.raft, self.history)
        self.majority_applied = self.server.raft.last_index
        self.tick()

    def tick(self, *, writes=0, steps=STEPS, applies=0):
        """Lets time pass, in which the leader executes `writes` and the followers `applies`."""
        server = self.server
        for _ in range(writes):
            server.propose()
            self.history.count(steps=steps, size=0)
        self.majority_applied = min(server.raft.last_index, self.majority_applied + applies)
        server.elapse(TICK_US)
        for peer in (2, 3):
            while requests := server.take(AppendEntries, to=peer):
                for answer in map(matched, requests):
                    applied = self.majority_applied
                    server.receive(peer, msgspec.structs.replace(answer, applied_index=applied))
        self.history.mark(server.raft.commit_index, server.now)
        self.flow.update(server.now, last_applied=server.raft.commit_index)

    def time_until(self, condition, **each_tick):
        started_at = self.server.now
        while not condition():
            assert self.server.now - started_at < 100 * TICK_US
            self.tick(**each_tick)
        return self.server.now - started_at


def leader_in_debt():
    """Returns a leader that has written twice as fast as its followers apply."""
    leader = Leader()
    assert leader.time_until(lambda: leader.flow.is_in_debt, writes=2, applies=1) > TARGET_LAG_US
    for _ in range(4):  # the leader measures the followers' speed
        leader.tick(applies=1)
    return leader


def test_limit_lasts_until_the_majority_has_caught_up():
    leader = leader_in_debt()
    assert leader.flow.is_limiting
    leader.time_until(lambda: not leader.flow.is_limiting, applies=1)
    assert leader.flow.is_majority_current
    assert not leader.flow.is_in_debt


def test_each_pause_is_limited_and_follows_a_write():
    """Otherwise one write that was wrongly expected to be quick would make all others time out."""
    leader = leader_in_debt()
    flow = leader.flow
    leader.tick(writes=20)
    for _ in range(2):
        leader.time_until(lambda: not flow.is_paused)
        for _ in range(5):
            leader.tick()
            assert (flow.is_in_debt, flow.is_paused) == (True, False)
        leader.tick(writes=1, steps=1_000 * STEPS)
        assert leader.time_until(lambda: not flow.is_paused) == MAX_PAUSE_US
