"""The advice to operators of a cluster that began with the first release."""

import pytest
from tests.integration.compatibility.record_cluster import sample_path, three_machines
from tests.integration.compatibility.sample_nodes import unpack
from tests.integration.faulty_machines import observe
from tests.integration.findings.observer import impatient

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_level_not_raised(tmp_path):
    unpack(sample_path("0.1.0"), tmp_path)
    with three_machines(tmp_path, "0.1.0", impatient()) as cluster:
        for node in cluster.all:
            node.start()
        cluster.wait_until_serving(cluster.all)
        leader = cluster.leader(cluster.all)
        assert "be raised automatically on 2" in observe(leader).sees("level-not-raised")
        cluster.member("raise-level")
        observe(leader).sees_end("level-not-raised")


def test_an_empty_directory_is_not_advised_for_the_only_copy(machines):
    """The advice came before the check that the other nodes have the data."""
    machines.found(1)
    error = machines.member_fails("heal", 1, "--force", "--timeout=2")
    assert "is the only voter" in error
