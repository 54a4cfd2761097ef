"""`quorate up` after members have joined, left, moved to another terminal or lost their data."""

import json
import re
import shlex
import shutil
import subprocess

import pytest
from tests.support.in_process import quorate
from tests.support.running import HANG_S, QUORATE, error_of, free_base_port, up

from quorate.client.clerk.blocking import Clerk
from quorate.runtime.net.local_ports import free_ports

pytestmark = pytest.mark.processes


@pytest.fixture
def serve(tmp_path):
    """Starts `quorate serve ARGUMENTS...` in the background, as in another terminal."""
    running = []

    def start(*arguments):
        with (tmp_path / "serve.log").open("ab") as log:
            running.append(
                subprocess.Popen([*QUORATE, "serve", *map(str, arguments)], stdout=log, stderr=log)
            )
        return running[-1]

    yield start
    for process in running:
        process.kill()
        process.wait()


def free_addresses():
    return [f"127.0.0.1:{port}" for port in free_ports(2)]


@pytest.mark.long
@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.soak)])
def test_joined_and_removed_members(tmp_path, serve, nodes):
    directory, new = tmp_path / "cluster", nodes + 1
    client, peer = free_addresses()
    command = ("--dir", directory, "--base-port", free_base_port(), "--nodes", nodes)

    def run(*arguments):
        done = quorate(*arguments, f"--servers={first}")
        assert done.returncode == 0, done.stderr
        return done.stdout.decode()

    with up(*command) as running:
        first, _, *others = running.wait_until_ready().split(",")
        run("put", "k", "v")
        own = ("--id", new, "--data-dir", directory / str(new), "--client", client, "--peer", peer)
        joined = serve(*own, "--join", first)
        assert run("member", "add", client) == f"node {new} is a voter\n"
        line = running.output.wait_for(f"node {new}")
        assert line == f"node {new}: joined the cluster, clients {client}"
        run("member", "transfer", new)
        assert f"new leader: node {new} leads term" in running.output.wait_for("new leader")
        run("member", "remove", 2)
        line = running.output.wait_for("node 2: ")
        assert line == "node 2: removed from the cluster, stopping it"
        assert running.output.wait_for("node 2: ") == "node 2: stopped"
        running.stop()
    joined.terminate()
    joined.wait()

    with up(*command) as running:  # the command that created the cluster
        assert running.wait_until_ready() == ",".join([first, *others, client])
        cluster_id = json.loads((directory / "cluster.json").read_bytes())["cluster_id"]
        lines = running.output.seen
        assert lines[0].endswith(f"cluster {cluster_id} of {nodes} nodes in {directory}")
        assert "node 2: not started, it was removed from the cluster" in lines
        assert any(line.startswith(f"node {new}: started, pid") for line in lines)
        assert run("get", "k") == "v"
        running.stop()


@pytest.mark.long
def test_a_member_in_another_terminal(tmp_path, serve):
    client, peer = free_addresses()
    with up("--dir", tmp_path, "--base-port", free_base_port(), "--nodes", 1) as running:
        servers = running.wait_until_ready()
        own = ("--id", 4, "--data-dir", tmp_path / "4", "--client", client, "--peer", peer)
        serve(*own, "--join", servers)
        assert quorate("member", "add", client, f"--servers={servers}").returncode == 0
        running.stop()
    with up("--dir", tmp_path) as running:
        assert running.wait_until_ready() == f"{servers},{client}"
        line = f"node 4: already running, clients {client}, peers {peer}"
        assert line in running.output.seen
        running.stop()


@pytest.mark.long
def test_the_advice_after_data_loss_works(tmp_path, serve):
    directory = tmp_path / "my cluster"
    with up("--dir", directory, "--base-port", free_base_port()) as running:
        running.wait_until_ready()
        running.stop()
    assert json.loads((directory / "cluster.json").read_bytes())["initialized"] is True
    shutil.rmtree(directory / "node-2" / "data")
    with up("--dir", directory) as running:
        line = running.output.wait_for("node 2: ")
        assert line.startswith(f"node 2: not started, its data is not in {directory}. If the data")
        running.wait_until_ready()
        assert not (directory / "node-2" / "data").exists()
        start, rejoin = re.findall(r"`(quorate [^`]*)`", line)[-2:]
        serve(*shlex.split(start)[2:])
        done = quorate(*shlex.split(rejoin)[1:])
        assert (done.returncode, done.stdout) == (0, b"node 2 is a voter again\n"), done.stderr
        running.stop()


@pytest.mark.long
def test_all_data_is_lost(tmp_path):
    with up("--dir", tmp_path, "--base-port", free_base_port(), "--nodes", 1) as running:
        running.wait_until_ready()
        running.stop()
    for data in tmp_path.glob("node-*/data"):
        shutil.rmtree(data)
    ended = quorate("up", "--dir", tmp_path)
    assert ended.returncode == 1
    assert f"{tmp_path} has a cluster.json but no node's data: put the data" in error_of(ended)


@pytest.mark.long
def test_a_second_up_is_refused(tmp_path):
    with up("--dir", tmp_path, "--base-port", free_base_port(), "--nodes", 1) as running:
        servers = running.wait_until_ready()
        ended = quorate("up", "--dir", tmp_path)
        assert ended.returncode == 1
        assert f"the cluster in {tmp_path} " in error_of(ended)
        assert "under `quorate up` in another terminal" in error_of(ended)
        with Clerk(servers) as clerk:
            clerk.put("k", "v", timeout=HANG_S)
        running.stop()


@pytest.mark.long
def test_healed_node_keeps_running(tmp_path):
    """Healing removes a member for a moment, and `up` stopped that node for good."""
    with up("--dir", tmp_path / "cluster", "--base-port", free_base_port()) as running:
        servers = f"--servers={running.wait_until_ready()}"
        healed = quorate("member", "heal", 2, "--force", servers)
        assert healed.returncode == 0, healed.stderr
        assert running.output.wait_for("node 2: ").startswith("node 2: joined the cluster")
        # Node 3 is removed later, so node 2 would have been stopped before it.
        assert quorate("member", "remove", 3, servers).returncode == 0
        assert running.output.wait_for("stopping it").startswith("node 3: removed")
        running.stop()
