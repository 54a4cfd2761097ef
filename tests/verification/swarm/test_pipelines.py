"""A pipeline's executed commands must form a prefix."""

import pytest
from tests.simulated_clusters.cluster import started

from quorate.simulator.checks.history import History, Writer
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.pipelines import PipelinedCall, PipelineWorkload


def test_append_that_got_oom_is_no_gap_in_a_pipeline_whose_replies_were_lost():
    """Memory was freed between two appends, and the check took the first for a skipped command."""
    cluster, history = started(1), History()
    leader = cluster.leader
    workload = PipelineWorkload(cluster, cluster.dial, RunOptions(seed=0), history)
    skipped, rejected, executed = appends = [
        history.begin_append(Writer(b"client"), b"k", cluster.now) for _ in range(3)
    ]
    cluster.call(leader, "SET", "filler", "v")
    cluster.call(leader, "CONFIG", "SET", "maxmemory", 1)
    assert cluster.call(leader, "APPEND", "k", rejected.element).code == "OOM"
    cluster.call(leader, "CONFIG", "SET", "maxmemory", 0)
    cluster.call(leader, "APPEND", "k", executed.element)
    for append in appends:
        history.unknown(append, cluster.now)

    workload.calls = [PipelinedCall([rejected, executed])]
    workload.check(leader.node)
    workload.calls = [PipelinedCall([skipped, executed])]
    with pytest.raises(HistoryError, match="only one of"):
        workload.check(leader.node)
