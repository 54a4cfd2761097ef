"""A cluster of the first release is upgraded node by node under load, and downgraded again."""

import subprocess

import pytest
import redis
from tests.integration.cluster import PATIENT_FOLLOWERS
from tests.integration.compatibility.released import LEVEL_2, NoHistoryError, released_program
from tests.integration.compatibility.rolling import SHORT_LOG, RollingChange
from tests.integration.eventually import eventually
from tests.integration.machines import QUORATE, Machines

from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.processes


@pytest.mark.long
def test_rolling_upgrade_and_downgrade(cluster, released):
    one, two, three = cluster.found(3, options=[SHORT_LOG])
    four, five = cluster.new(4), cluster.new(5)
    with RollingChange(cluster, "up") as upgrade:
        eventually(
            lambda: all(status.snapshot_index > 0 for status in cluster.statuses(cluster.running)),
            "each node has a snapshot",
        )
        upgrade.run(one, QUORATE)
        upgrade.lead(one)  # a new node leads old nodes, and sends its snapshot to one of them
        upgrade.join(four, released)
        upgrade.lead(two)  # and the other way round
        upgrade.join(five, QUORATE)
        cluster.remove(four)
        upgrade.run(two, QUORATE)
        upgrade.run(three, QUORATE)
    members = [one, two, three, five]
    upgrade.check(members)
    with RollingChange(cluster, "down") as downgrade:
        downgrade.run(three, released)
        downgrade.lead(three)
        for machine in (one, two, five):
            downgrade.run(machine, released)
    upgrade.check(members)
    downgrade.check(members)


@pytest.mark.long
def test_cluster_of_level_2_gets_a_later_level(tmp_path):
    try:
        program = released_program(tmp_path / "released", LEVEL_2)
    except NoHistoryError as error:
        pytest.skip(str(error))
    with Machines(tmp_path / "machines", program, PATIENT_FOLLOWERS) as cluster:
        _upgrade(cluster, level=2)


def _upgrade(cluster, level):
    members = cluster.found(3, options=[SHORT_LOG])
    servers = [machine.client for machine in members]
    with RollingChange(cluster, "up") as upgrade:
        for machine in members:
            upgrade.run(machine, QUORATE)
        assert cluster.leader(members).status().level == level
        latest = LEVELS.highest
        assert f"the cluster has level {latest}" in cluster.member("raise-level")
        upgrade.wait_for_appends(300)
        eventually(
            lambda: [status.level for status in cluster.statuses(members)] == [latest] * 3,
            "all nodes know the level",
        )
        for machine in members:
            upgrade.run(machine, QUORATE)
    upgrade.check(members)
    for server in servers:
        client = redis.Redis.from_url(f"redis://{server}", protocol=3)
        assert client.set("expires", "soon", px=300)
        assert client.incrby("count", 1) == servers.index(server) + 1
        assert client.copy("count", f"count {server}")
    eventually(lambda: not client.exists("expires"), "the key has expired")


@pytest.mark.long
def test_old_commands_with_new_nodes(machines, released):
    members = machines.found(3)
    servers = f"--servers={','.join(machine.client for machine in members)}"

    def old(*arguments):
        return subprocess.check_output([*released, *arguments, servers], text=True)

    assert old("append", "k", "ab") == "2\n"
    assert old("get", "k") == "ab"
    assert old("member", "transfer", "2").startswith("node 2 leads term ")
    for machine in members:
        assert machine.client in old("status")
        assert machine.client in old("member", "list")
    assert old("explain").startswith("node 2 leads term ")
