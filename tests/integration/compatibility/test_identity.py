"""Data from before level 7 has no cluster identity."""

import pytest
from tests.integration.compatibility.record_cluster import sample_path, three_machines
from tests.integration.compatibility.sample_nodes import unpack
from tests.integration.test_start_command import founding_options
from tests.support.eventually import eventually
from tests.support.steady import STEADY_QUORATE

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_data_without_an_identity_stays_out_of_a_new_cluster(tmp_path):
    with three_machines(tmp_path, "0.2.0", STEADY_QUORATE) as machines:
        survivor, *_ = nodes = machines.all
        for node in nodes:
            node.start(*founding_options(nodes, "recorded"))
        machines.wait_until_serving(nodes)
        survivor.kill()
        survivor.lose_data()
        unpack(sample_path("0.2.0"), tmp_path / "unmounted")
        (tmp_path / "unmounted" / survivor.data_dir.relative_to(tmp_path)).rename(survivor.data_dir)
        survivor.start()
        eventually(lambda: "founded twice" in survivor.log, "it is rejected")
        assert (survivor.status().leader, survivor.status().cluster_identity) == (None, "")
