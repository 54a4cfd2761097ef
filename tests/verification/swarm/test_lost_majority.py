"""Few writes end in doubt when a majority is lost, and the simulator notices if more do."""

import pytest
from tests.support.soak import new_seeds

from quorate.raft.leader.leader import Leader
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.lost_majority import Loss, LostMajority
from quorate.verification.swarm.workloads.direct_clients import Outcome

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", [1, *new_seeds(20)])
@pytest.mark.parametrize("loss", Loss)
def test_few_writes_end_in_doubt(loss, seed):
    run = LostMajority(seed, loss)
    run.run()
    assert run.counts["link", Outcome.UNKNOWN] < run.counts["link", Outcome.ACKNOWLEDGED] / 4


@pytest.mark.interpreted
def test_leader_that_appends_without_its_links_is_noticed(monkeypatch):
    monkeypatch.setattr(Leader, "is_cut_off", False)
    with pytest.raises(HistoryError, match="have ended in doubt"):
        LostMajority(1, Loss.FOLLOWERS_KILLED).run()
