"""Forked nodes behave like children of the test, and do not share a hash seed."""

import os
import signal
import subprocess
import sys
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
        with subprocess.Popen(WRONG_USE, env=environment, **pipes) as process:
            return forking.is_forked(process), process.communicate(), process.returncode

    is_forked, *forked = run()
    with forking.allowed(is_allowed=False):
        assert run() == (False, *forked)
    assert is_forked
    assert "QUORATE_HEARTBEAT_MS" in forked[0][1]


@pytest.mark.parametrize("group", [{"process_group": 0}, {"start_new_session": True}])
def test_forked_process_is_a_child_in_the_wanted_group(tmp_path, group):
    command = (*QUORATE, "proxy", f"--unix-socket={tmp_path}/socket", "--servers=127.0.0.1:1")
    with subprocess.Popen(command, **group) as process:
        assert forking.is_forked(process)
        os.killpg(process.pid, signal.SIGKILL)
    assert process.returncode == -signal.SIGKILL


@pytest.mark.parametrize(
    "options", [{"env": os.environ | {"PYTHONHASHSEED": "5"}}, {"umask": 0o77}]
)
def test_unusual_process_is_fresh(options):
    with subprocess.Popen(WRONG_USE, stderr=subprocess.DEVNULL, **options) as process:
        assert not forking.is_forked(process)


def test_forked_worker_has_the_directory_environment_and_umask_of_a_fresh_one(tmp_path):
    (tmp_path / "tasks.py").write_text(
        "import os\nprint(os.getcwd(), os.umask(0), os.getenv('A'), os.getenv('HOME'), flush=True)"
        "\nos._exit(3)"
    )
    command = ["env", "A=b", sys.executable, "-m", "celery", "--app=tasks", "worker"]
    environment = {name: value for name, value in os.environ.items() if name != "HOME"}
    before = os.umask(0o27)
    try:
        worker = subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE)
    finally:
        os.umask(before)
    assert worker.communicate()[0].decode() == f"{tmp_path} {0o27} b None\n"
    assert (forking.is_forked(worker), worker.returncode) == (True, 3)


@pytest.mark.machines
def test_forked_node_runs_in_the_namespaces_of_its_host(new_network):
    network = new_network(1)
    (node,) = network.found()
    assert forking.is_forked(node)
    kinds = ("user", "net", "mnt", "uts")
    of_host = network.hosts[0].run("readlink", *(f"/proc/self/ns/{kind}" for kind in kinds))
    assert [str(Path(f"/proc/{node.pid}/ns/{kind}").readlink()) for kind in kinds] == (
        of_host.stdout.split()
    )
