"""Forked nodes behave like children of the test, and do not share a hash seed."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from tests.support import forking
from tests.support.running import QUORATE

pytestmark = [pytest.mark.processes, pytest.mark.long]

WRONG_USE = (*QUORATE, "serve", "--id=1")


def start_of_stack(pid):
    """Returns an address that is random for each fresh process, and is inherited by a fork."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[25]


def test_running_nodes_and_a_restarted_one_have_different_parents(start_cluster):
    cluster = start_cluster()
    assert all(map(cluster.local.is_forked, cluster.nodes))
    stacks = {start_of_stack(cluster.local.pid(node)) for node in cluster.nodes}
    cluster.kill(1)
    cluster.restart(1)
    assert len({*stacks, start_of_stack(cluster.local.pid(1))}) == 4


def test_forked_and_fresh_process_end_alike():
    def run():
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        environment = os.environ | {"QUORATE_HEARTBEAT_MS": "often"}
        with forking.Popen(WRONG_USE, env=environment, **pipes) as process:
            return process.is_forked, process.communicate(), process.returncode

    is_forked, *forked = run()
    with forking.allowed(is_allowed=False):
        assert run() == (False, *forked)
    assert is_forked
    assert "QUORATE_HEARTBEAT_MS" in forked[0][1]


def test_forked_process_is_a_child_in_the_wanted_group(tmp_path):
    command = (*QUORATE, "proxy", f"--unix-socket={tmp_path}/socket", "--servers=127.0.0.1:1")
    with forking.Popen(command, process_group=0) as process:
        assert process.is_forked
        os.killpg(process.pid, signal.SIGKILL)
    assert process.returncode == -signal.SIGKILL


@pytest.mark.parametrize(
    "options", [{"env": os.environ | {"PYTHONHASHSEED": "5"}}, {"start_new_session": True}]
)
def test_unusual_process_is_fresh(options):
    with forking.Popen(WRONG_USE, stderr=subprocess.DEVNULL, **options) as process:
        assert not process.is_forked


@pytest.mark.machines
def test_forked_node_runs_in_the_namespaces_of_its_host(new_network):
    network = new_network(1)
    (node,) = network.found()
    assert node.is_forked
    kinds = ("user", "net", "mnt", "uts")
    of_host = network.hosts[0].run("readlink", *(f"/proc/self/ns/{kind}" for kind in kinds))
    assert [str(Path(f"/proc/{node.pid}/ns/{kind}").readlink()) for kind in kinds] == (
        of_host.stdout.split()
    )
