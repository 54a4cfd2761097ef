"""A cluster of the previous release is upgraded node by node under load, and downgraded again."""

import subprocess
from contextlib import closing
from importlib.metadata import version

import pytest
from msgspec.structs import replace
from tests.integration.compatibility.released import NEXT_RELEASE, PREVIOUS_LEVEL
from tests.integration.compatibility.rolling import SHORT_LOG, RollingChange
from tests.support.eventually import eventually
from tests.support.machines import Machines
from tests.support.steady import STEADY_QUORATE

from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.identity import Uptime, load_identity, save_identity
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


def test_a_downgrade_and_a_restore_restart_the_grace_period(machines, previous, tmp_path):
    """The previous release does not know the count, and drops it from the identity."""

    def has_uptime(directory):
        return b'"uptime"' in (directory / "identity.json").read_bytes()

    def run_once(program):
        machine.program = program
        machine.start()
        machines.wait_until_serving([machine])

    machines.program = previous
    (machine,) = machines.found(1)
    machine.stop()
    with closing(DirectoryDisk(machine.data_dir)) as disk:
        uptime = Uptime(version("quorate"), 6 * 86_400_000)
        save_identity(disk, replace(load_identity(disk), uptime=uptime))
    run_once(STEADY_QUORATE)
    backup, restored = tmp_path / "backup.tar", tmp_path / "restored"
    assert machines.quorate("backup", str(backup), f"--servers={machine.client}").returncode == 0
    new = ("--cluster-id=new", "--id=1", f"--client={machine.client}", f"--peer={machine.peer}")
    assert machines.quorate("restore", str(backup), f"--data-dir={restored}", *new).returncode == 0
    assert not has_uptime(restored)
    machine.stop()
    assert has_uptime(machine.data_dir)
    run_once(previous)
    assert not has_uptime(machine.data_dir)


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
