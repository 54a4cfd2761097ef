"""11. hashicorp/raft#661: only one half of a vote is on the disk.

Term and vote were two records. A server that died between the two started again with the new term
and the vote of an older one, for another candidate. So it could vote twice in a term, and two
leaders of one term write two histories.

Here term and vote are one record with one checksum, and messages that depend on it are sent when it
is synced. The test cuts the power while such records are written, at all offsets in a sector and
across its end, so that they are lost, torn or kept. Then the server has the old pair, or the new
one.
"""

import random

import pytest
from tests.simulated_clusters.cluster import MS, settings

from quorate.raft.configuration import NodeId
from quorate.raft.messages import RequestVote
from quorate.simulator.cluster import SimulatedCluster

pytestmark = pytest.mark.long

VOTER = NodeId(3)
TERMS = 45
"""The records of as many terms fill several sectors."""


class Voter:
    """One server of three, which is asked for votes by two candidates that do not run.

    The simulator itself fails if a server votes twice in a term, or sends a vote that is not on its
    disk, or if a restart finds a pair of term and vote that was never written.
    """

    def __init__(self, seed):
        self.cluster = SimulatedCluster(
            settings=settings(segment_size=4_096), rng=random.Random(seed)
        )
        self.server = self.cluster.servers[VOTER]
        self.server.start()

    def ask(self, candidate, term):
        request = RequestVote(term, term, last_log_index=0, last_log_term=0)
        self.server.received(candidate, request)
        self.cluster.run(2 * MS)

    def restart(self):
        """Cuts the power and starts the server again; returns the term and vote on its disk."""
        self.server.kill(power=True)
        state = self.server.disk.open_store().take_durable_state()
        self.server.start()
        return state.term, state.voted_for


@pytest.mark.parametrize("seed", range(2))
def test_torn_vote_is_no_vote(seed):
    voter = Voter(seed)
    before = (0, None)
    kept = 0
    for term in range(1, TERMS + 1):
        one, other = NodeId(1 + term % 2), NodeId(2 - term % 2)
        voter.server.disk.files.stop_at_sync()
        voter.ask(one, term)
        assert not voter.server.is_up, "it loses power when it has written its vote"
        found = voter.restart()
        assert found in (before, (term, one)), "a torn vote"
        voter.ask(other, term)
        before = voter.restart()
        assert before == (found if found[0] == term else (term, other)), "a second vote"
        kept += found[0] == term
    assert 0 < kept < TERMS
