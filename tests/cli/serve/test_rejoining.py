"""`quorate serve --rejoin`: the same command brings a node back after it has lost its data."""

import asyncio
import shutil
import socket
import subprocess

import pytest
from tests.support.cluster import has_caught_up
from tests.support.eventually import HANG_S, eventually
from tests.support.in_process import quorate
from tests.support.running import error_of
from tests.support.steady import STEADY_QUORATE

from quorate.client.connection.ask import ask_status, ask_statuses, leader_among
from quorate.raft.configuration import NodeId
from quorate.raft.ready import LogWrite
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.net.local_ports import free_ports
from quorate.storage.store import Store

pytestmark = [pytest.mark.processes, pytest.mark.long]


class Node:
    """A node that is always started by the same command."""

    def __init__(self, number, directory):
        self.number = number
        self.data_dir = directory / "data"
        self.client, self.peer = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.member = f"--member={number}={self.peer},{self.client}"
        self.members = []
        self.process = None
        self._log = directory / "log"
        directory.mkdir()

    def start(self):
        own = [f"--id={self.number}", f"--data-dir={self.data_dir}"]
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [*STEADY_QUORATE, "serve", "--initialize=c", "--rejoin", *own, *self.members],
                stderr=log,
            )

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def wipe(self):
        self.kill()
        shutil.rmtree(self.data_dir)

    @property
    def log(self):
        return self._log.read_text() if self._log.exists() else ""

    def wait_for(self, text):
        eventually(lambda: text in self.log, f"node {self.number} logs {text!r}")

    def status(self):
        return eventually(
            lambda: asyncio.run(ask_status(self.client, timeout_s=HANG_S)), "a status"
        )


@pytest.fixture
def nodes(tmp_path):
    """Nodes 1 to 3, and a second node 3 at other addresses. None runs yet."""
    made = [Node(number, tmp_path / str(place)) for place, number in enumerate((1, 2, 3, 3))]
    for node in made:
        node.members = [made[0].member, made[1].member, made[2].member]
    made[3].members[2] = made[3].member
    yield made
    for node in made:
        node.kill()
        print(f"--- node {node.number}\n{node.log}")


def wait_until_voters(*nodes):
    """Waits until exactly these nodes are the voters, and each has the whole log on its disk."""

    def are_voters():
        statuses = asyncio.run(ask_statuses([node.client for node in nodes], timeout_s=HANG_S))
        leader = leader_among(statuses)
        if leader is None or None in statuses:
            return False
        voters = {member.data_id for member in leader.members if member.votes}
        has_log = all(has_caught_up(status, leader.last_index) for status in statuses)
        return has_log and voters == {status.data_id for status in statuses}

    eventually(are_voters, "all nodes vote")


def run(node, *command):
    ended = quorate(*command, f"--servers={node.client}", "--timeout=100")
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def found(*nodes):
    for node in nodes:
        node.start()
    wait_until_voters(*nodes)
    run(nodes[0], "put", "key", "value")


def assert_no_advice(node):
    log = node.log.replace("pip install --force-reinstall", "")  # says how to compile
    for advice in ("member add", "member rejoin", "--force", "--join"):
        assert advice not in log


def test_rejoin_needs_initialize(nodes):
    ended = quorate("serve", "--id=1", "--data-dir=d", "--rejoin", *nodes[0].members)
    assert "give --initialize" in error_of(ended)
    assert ended.returncode == 2


@pytest.mark.soak
def test_an_empty_node_that_starts_while_the_others_are_down(nodes):
    one, two, three, _ = nodes
    found(one, two, three)
    one.kill()
    two.kill()
    three.wipe()
    three.start()
    three.wait_for("starts only when all its members are up")
    one.start()
    three.wait_for("it rejoins")  # without a leader, it gets no further
    three.kill()
    three.start()
    two.start()
    three.wait_for("node 3 is a voter")
    wait_until_voters(one, two, three)
    assert run(three, "get", "key") == b"value"
    three.process.terminate()
    assert three.process.wait(HANG_S) == 0


def test_an_empty_majority_begins_no_cluster(nodes):
    one, two, three, _ = nodes
    found(one, two, three)
    three.kill()
    for node in (one, two):
        node.wipe()
    for node in (one, two):
        node.start()
    for node in (one, two):
        node.wait_for("starts only when all its members are up")
    three.start()
    for node in (one, two):
        node.wait_for("it rejoins")
        assert (node.status().term, node.status().members) == (0, ())
        node.process.terminate()
        assert node.process.wait(HANG_S) == 0
    assert three.status().last_index > 0


def test_a_node_that_has_only_voted_begins_no_cluster(nodes):
    """Node 3 may have led with its vote, and have committed writes with the lost node 2."""
    one, two, three, _ = nodes
    one.start()
    one.wait_for("serves clients")
    one.kill()
    with DirectoryDisk(str(one.data_dir), create=False) as disk:
        store = Store.open(disk)
        store.append(LogWrite(1, term=1, voted_for=NodeId(3)))
        store.sync()
        store.close()
    one.start()
    two.start()
    eventually(lambda: "starts only when" in one.log or "became leader" in one.log, "a decision")
    assert "became leader" not in one.log
    three.start()
    wait_until_voters(one, two, three)


def test_sigterm_while_the_members_are_asked(nodes):
    one, two, three, _ = nodes
    found(one, two, three)
    one.kill()
    two.kill()
    three.wipe()
    one.start()  # it has a log now, so only node 3 asks the members
    one.status()
    with socket.create_server(("127.0.0.1", int(two.client.rpartition(":")[2]))) as silent:
        silent.settimeout(HANG_S)
        three.start()
        with silent.accept()[0]:
            three.process.terminate()
    assert three.process.wait(HANG_S) == 0


@pytest.mark.soak
def test_a_loss_before_the_first_election(nodes):
    one, two, three, _ = nodes
    for node in (one, two):  # they have met an earlier directory of node 3
        node.start()
        node.wait_for("serves clients")
        node.kill()
        with DirectoryDisk(str(node.data_dir), create=False) as disk:
            store = Store.open(disk)
            store.remember_peer(NodeId(3), "lost")
            store.close()
    for node in (one, two, three):
        node.start()
    wait_until_voters(one, two, three)  # the founding names its new directory
    assert_no_advice(three)


@pytest.mark.soak
def test_a_removed_node_stays_out_until_it_is_empty(nodes):
    one, two, three, _ = nodes
    found(one, two, three)
    three.kill()
    run(one, "member", "remove", 3)
    three.start()
    three.wait_for("was removed from the cluster")
    assert "rejoins" not in three.log
    wait_until_voters(one, two)
    three.wipe()
    # This is what a crash leaves between the removal of the old member and the addition.
    with DirectoryDisk(str(three.data_dir), create=True) as disk:
        Store.initialize(disk, cluster_id="c", node=NodeId(3), data_id="new", members=())
    three.start()
    wait_until_voters(one, two, three)


def test_a_running_member_is_not_replaced(nodes):
    one, two, three, successor = nodes
    found(one, two, three)
    successor.start()
    successor.wait_for(f"member 3 is running at {three.client}")
    wait_until_voters(one, two, three)
    three.kill()
    wait_until_voters(one, two, successor)
    assert_no_advice(successor)


def test_data_of_another_cluster_is_kept(nodes):
    node = nodes[0]
    with DirectoryDisk(str(node.data_dir), create=True) as disk:
        Store.initialize(disk, cluster_id="other", node=NodeId(1), data_id="kept", members=())
    node.start()
    assert node.process.wait(HANG_S) == 1
    assert "of cluster other, not of c" in node.log
    assert '"kept"' in (node.data_dir / "identity.json").read_text()
