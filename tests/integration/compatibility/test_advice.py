"""The advice to operators of a cluster that began with the first release."""

import pytest
from tests.integration.faulty_machines import connect, observe
from tests.integration.findings.observer import impatient

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_level_not_raised(cluster):
    (node,) = cluster.found(1)
    with connect(node) as client:
        client.call("SET", "k", "v")
    assert "nothing is wrong" in observe(node).run("explain").stdout
    node.stop()
    node.program = impatient()
    node.start()
    cluster.wait_until_serving([node])
    observe(node).sees("level-not-raised")
    cluster.member("raise-level")
    observe(node).sees_end("level-not-raised")


def test_an_empty_directory_is_not_advised_for_the_only_copy(cluster):
    """The advice came before the check that the other nodes have the data."""
    cluster.found(1)
    error = cluster.member_fails("heal", 1, "--force", "--timeout=2")
    assert "is the only voter" in error
