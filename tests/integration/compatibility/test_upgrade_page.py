"""A cluster of the previous release is upgraded by the steps of the manual, while clients write."""

import re
import subprocess
from functools import partial

import pytest
from tests.integration.compatibility.page_operator import Operator, install_old_release
from tests.integration.compatibility.released import NEXT_RELEASE, PREVIOUS_LEVEL
from tests.integration.compatibility.rolling import (
    SHORT_LOG,
    ReleasedClerk,
    RollingChange,
    waiting_clients,
)
from tests.support.eventually import eventually
from tests.support.machines import Machines

from quorate import Clerk
from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.soak]


def test_the_steps_and_both_ways_back(tmp_path, machines, previous, previous_python):
    members = machines.found(
        3, options=[SHORT_LOG], prepare=lambda machine: install_old_release(machine, previous)
    )
    operator = Operator(members)
    with (
        RollingChange(machines, "up") as load,
        ReleasedClerk(previous_python, machines.servers, load) as old_clerk,
    ):
        let_all_write = partial(wait_for_appends, load, old_clerk)
        eventually(
            lambda: all(status.snapshot_index > 0 for status in machines.statuses(members)),
            "each node has a snapshot",
        )
        let_all_write()
        clients = waiting_clients(members)
        operator.install()
        upgrade(machines, operator, members, let_all_write)

        # The level is held back under a leader of the new release, so a node can still go back.
        returner = machines.leader(members)
        operator.go_back(returner, SHORT_LOG)
        assert machines.wait_until_following(returner).latest_level == PREVIOUS_LEVEL
        let_all_write()
        operator.link_new_release(returner)
        upgrade(machines, operator, [returner], let_all_write)

        before_backup = load.ledger.acknowledged
        backup = operator.back_up()
        assert [status.level for status in machines.statuses(members)] == [PREVIOUS_LEVEL] * 3
        with clients:
            assert "Nothing is left to do" in operator.raise_level()
        let_all_write()
    assert [machines.wait_until_following(each).level for each in members] == [LEVELS.highest] * 3
    succeeds("compare", f"--servers={members[0].client}")
    load.check(members)

    # After the raise, the way back is to start the previous release on the backup.
    with (
        Machines(tmp_path / "back", previous) as back,
        Clerk(restore(back, backup).client) as clerk,
    ):
        values = b"".join(clerk.get(key) for key in load.keys)
    assert before_backup <= set(re.findall(rb"[^;]+;", values))


def wait_for_appends(load, old_clerk):
    load.wait_for_appends(50)
    old_clerk.wait_for_appends(5)


def upgrade(machines, operator, old_nodes, let_all_write):
    if LEVELS.highest > PREVIOUS_LEVEL:
        assert set(restart_named_nodes(operator, let_all_write)) == set(old_nodes)
        return
    for machine in old_nodes:
        operator.check_node(machine)
        operator.restart(machine, SHORT_LOG)
        machines.wait_until_following(machine)
        let_all_write()


def restart_named_nodes(operator, let_all_write):
    """Repeats steps 2 and 3 until the level is next; returns the machines that were named."""
    order = []
    while True:
        output, machine = operator.ask()
        if machine is None:
            assert "`quorate member raise-level`" in output
            assert "no way back" in output
            return order
        assert machine not in order, output
        is_last = output.count(" earlier ") == 1
        assert is_last or f"Node {machine.node} leads" not in output, output
        order.append(machine)
        operator.restart(machine, SHORT_LOG)
        let_all_write()


def succeeds(*arguments):
    ended = subprocess.run([*NEXT_RELEASE, *map(str, arguments)], capture_output=True, check=False)
    assert ended.returncode == 0, ended


def restore(machines, backup):
    """Restores a backup, and starts the only node of the new cluster; returns its machine."""
    first = machines.new(1)
    addresses = (f"--client={first.client}", f"--peer={first.peer}")
    succeeds("restore", backup, f"--data-dir={first.data_dir}", "--cluster-id=restored", *addresses)
    first.start()
    machines.wait_until_serving([first])
    return first
