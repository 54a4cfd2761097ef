"""A cluster of the previous release is upgraded node by node under load, and downgraded again."""

import subprocess

import pytest
from tests.integration.compatibility.released import NEXT_RELEASE, PREVIOUS_LEVEL
from tests.integration.compatibility.rolling import SHORT_LOG, RollingChange
from tests.support.eventually import eventually
from tests.support.machines import Machines

from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def cluster(tmp_path, previous):
    """Machines whose nodes run the previous release until they are upgraded."""
    with Machines(tmp_path / "machines", previous) as machines:
        yield machines


def test_rolling_upgrade_and_downgrade(cluster, previous):
    one, two, three = cluster.found(3, options=[SHORT_LOG])
    four, five = cluster.new(4), cluster.new(5)
    with RollingChange(cluster, "up") as upgrade:
        eventually(
            lambda: all(status.snapshot_index > 0 for status in cluster.statuses(cluster.running)),
            "each node has a snapshot",
        )
        upgrade.run(one, NEXT_RELEASE)
        upgrade.lead(one)  # a new node leads old nodes, and sends its snapshot to one of them
        upgrade.join(four, previous)
        upgrade.lead(two)  # and the other way round
        upgrade.join(five, NEXT_RELEASE)
        cluster.remove(four)
        upgrade.run(two, NEXT_RELEASE)
        if LEVELS.highest > PREVIOUS_LEVEL:
            upgrade.lead(two)
            assert "member 3 does not know level" in cluster.member_fails("raise-level")
        upgrade.run(three, NEXT_RELEASE)
    members = [one, two, three, five]
    upgrade.check(members)
    with RollingChange(cluster, "down") as downgrade:
        downgrade.run(three, previous)
        downgrade.lead(three)
        for machine in (one, two, five):
            downgrade.run(machine, previous)
    upgrade.check(members)
    downgrade.check(members)


def test_old_commands_with_new_nodes(machines, previous):
    members = machines.found(3)
    servers = f"--servers={','.join(machine.client for machine in members)}"

    def old(*arguments):
        return subprocess.check_output([*previous, *arguments, servers], text=True)

    assert old("append", "k", "ab") == "2\n"
    assert old("get", "k") == "ab"
    assert old("member", "transfer", "2").startswith("node 2 leads term ")
    for machine in members:
        assert machine.client in old("status")
        assert machine.client in old("member", "list")
    assert old("explain").startswith("node 2 leads term ")
