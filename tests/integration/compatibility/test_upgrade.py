"""A cluster of an earlier release is upgraded node by node under load, and downgraded again."""

import json
import subprocess

import pytest
import redis
from tests.integration.compatibility.released import (
    LEVEL_2,
    NEXT_RELEASE,
    RELEASES,
)
from tests.integration.compatibility.rolling import (
    SHORT_LOG,
    ReleasedClerk,
    RollingChange,
    waiting_clients,
)
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.steady import STEADY_QUORATE, steady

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
        upgrade.run(one, STEADY_QUORATE)
        upgrade.lead(one)  # a new node leads old nodes, and sends its snapshot to one of them
        upgrade.join(four, released)
        upgrade.lead(two)  # and the other way round
        upgrade.join(five, STEADY_QUORATE)
        cluster.remove(four)
        upgrade.run(two, STEADY_QUORATE)
        upgrade.run(three, STEADY_QUORATE)
    members = [one, two, three, five]
    upgrade.check(members)
    with RollingChange(cluster, "down") as downgrade:
        downgrade.run(three, released)
        downgrade.lead(three)
        for machine in (one, two, five):
            downgrade.run(machine, released)
    upgrade.check(members)
    downgrade.check(members)


@pytest.mark.soak
def test_cluster_of_level_2_gets_a_later_level(tmp_path, python_of):
    program = steady(python=python_of(LEVEL_2))
    with Machines(tmp_path / "machines", program) as cluster:
        _upgrade(cluster, level=2)


def _upgrade(cluster, level):
    members = cluster.found(3, options=[SHORT_LOG])
    servers = [machine.client for machine in members]
    with RollingChange(cluster, "up") as upgrade:
        for machine in members:
            upgrade.run(machine, STEADY_QUORATE)
        assert cluster.leader(members).status().level == level
        latest = LEVELS.offered
        assert f"the cluster has level {latest}" in cluster.member("raise-level")
        upgrade.wait_for_appends(300)
        eventually(
            lambda: [status.level for status in cluster.statuses(members)] == [latest] * 3,
            "all nodes know the level",
        )
        for machine in members:
            upgrade.run(machine, STEADY_QUORATE)
    upgrade.check(members)
    for server in servers:
        client = redis.Redis.from_url(f"redis://{server}", protocol=3)
        assert client.set("expires", "soon", px=300)
        assert client.incrby("count", 1) == servers.index(server) + 1
        assert client.copy("count", f"count {server}")
    eventually(lambda: not client.exists("expires"), "the key has expired")


@pytest.mark.long
@pytest.mark.parametrize(("commit", "level"), [*RELEASES.items()][1:])
def test_cluster_of_a_release_gets_the_latest_level(tmp_path, python_of, commit, level):
    earlier, is_behind = steady(python=python_of(commit)), level < LEVELS.highest
    with Machines(tmp_path / "machines", earlier) as cluster:
        one, two, three = members = cluster.found(3, options=[SHORT_LOG])
        with RollingChange(cluster, "up") as upgrade:
            assert _next_step(cluster, NEXT_RELEASE) == ("restart" if is_behind else "done")
            waiting = waiting_clients(members, level)
            upgrade.run(one, NEXT_RELEASE)
            upgrade.lead(one)  # a new node leads old nodes
            upgrade.run(two, NEXT_RELEASE)
            upgrade.run(one, earlier)  # and goes back
            upgrade.run(three, NEXT_RELEASE)
            if is_behind:
                assert "member 1 does not know level" in cluster.member_fails("raise-level")
            upgrade.run(one, NEXT_RELEASE)
            assert _next_step(cluster, NEXT_RELEASE) == ("raise-level" if is_behind else "done")
            result = "has level" if is_behind else "already has the latest level,"
            with ReleasedClerk(python_of(commit), cluster.servers, upgrade) as old_clerk:
                old_clerk.wait_for_appends(5)
                with waiting:
                    assert cluster.member("raise-level") == f"the cluster {result} {LEVELS.highest}"
                upgrade.wait_for_appends(300)
                upgrade.run(one, NEXT_RELEASE)
                upgrade.lead(one)
                old_clerk.wait_for_appends(5)
            upgrade.join(four := cluster.new(4), NEXT_RELEASE)
            assert _next_step(cluster, NEXT_RELEASE) == "done"
        upgrade.check([*members, four])
        assert {status.level for status in cluster.statuses(cluster.running)} == {LEVELS.highest}
        compared = cluster.quorate("compare", f"--servers={one.client}")
        assert compared.returncode == 0, compared


@pytest.mark.long
def test_new_cluster_with_a_node_of_level_6_keeps_that_level(tmp_path, release_of_level_6):
    def install(machine):
        machine.program = release_of_level_6 if machine.node == 3 else STEADY_QUORATE

    with Machines(tmp_path / "machines", STEADY_QUORATE) as cluster:
        *_, three = members = cluster.found(3, prepare=install)
        with redis.Redis(port=three.port) as client:
            client.set("k", "v")
        three.stop()
        three.program = STEADY_QUORATE
        three.start()
        cluster.wait_until_serving(members)
        assert _next_step(cluster) == "raise-level"
        assert {status.level for status in cluster.statuses(members)} == {6}


def _next_step(cluster, program=STEADY_QUORATE):
    options = ("--check", "--json", f"--wait={HANG_S / 2}", f"--servers={cluster.servers[0]}")
    if program == STEADY_QUORATE:
        ended = cluster.quorate("upgrade", *options)
    else:
        ended = subprocess.run([*program, "upgrade", *options], capture_output=True, check=False)
    assert ended.returncode == 0, ended
    return json.loads(ended.stdout)["step"]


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
