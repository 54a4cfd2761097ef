"""The finding that an upgrade has not been completed."""

import pytest
from tests.integration.faulty_machines import connect, observe
from tests.integration.findings.impatient import impatient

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
