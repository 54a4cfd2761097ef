"""A joining node logs what it waits for, and joins as soon as it can."""

import contextlib
import socket
import subprocess
import threading

import pytest
from tests.support.cluster import SteadyCluster
from tests.support.in_process import quorate
from tests.support.running import HANG_S, QUORATE, Lines

from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long]

OWN = "its own address"


class NewNode:
    """`quorate serve --join ADDRESS` on an empty directory."""

    def __init__(self, directory, join):
        self.client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
        own = ("--id=9", f"--data-dir={directory}", f"--client={self.client}", f"--peer={peer}")
        self.process = subprocess.Popen(
            [*QUORATE, "serve", *own, f"--join={self.client if join == OWN else join}"],
            stderr=subprocess.PIPE,
            text=True,
        )
        self.log = Lines(self.process.stderr)


@pytest.fixture
def join(tmp_path):
    """Starts new nodes, which end with the test."""
    started = []

    def start(address):
        started.append(NewNode(tmp_path / "new", address))
        return started[-1]

    yield start
    for node in started:
        node.process.kill()
        node.process.wait()


@contextlib.contextmanager
def web_server():
    """Answers each client with a web page; yields its address."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve():
            while True:
                try:
                    client, _ = server.accept()
                except OSError:
                    return
                with client:
                    client.recv(1000)
                    client.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

        threading.Thread(target=serve, daemon=True).start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        server.shutdown(socket.SHUT_RDWR)


def test_no_answer(join):
    (port,) = free_ports(1)
    node = join(f"127.0.0.1:{port}")
    line = node.log.wait_for("WARNING")
    assert f"to join: 127.0.0.1:{port} did not answer: Connection refused. Retrying" in line
    node.process.terminate()
    assert node.process.wait(HANG_S) == 1


def test_its_own_address(join):
    assert "is this node's own address" in join(OWN).log.wait_for("WARNING")


def test_an_address_of_another_program(join):
    with web_server() as address:
        line = join(address).log.wait_for("WARNING")
        assert f"{address} is not a Quorate node: something else answers there" in line


def test_a_peer_address(join, cluster):
    peer = cluster.members[0].peer
    line = join(peer).log.wait_for("WARNING")
    assert f"{peer} did not answer: it closed the connection. If this is a node's peer" in line
    assert "give the one for clients (--client)" in line


def test_a_cluster_without_a_leader(join, tmp_path):
    with SteadyCluster.create(tmp_path / "cluster") as cluster:
        cluster.start_node(cluster.members[0].id)  # one of three
        node = join(cluster.servers[0])
        assert f"cluster {cluster.cluster_id} has no leader now" in node.log.wait_for("no leader")


def test_a_cluster_that_starts_later(join, tmp_path):
    with SteadyCluster.create(tmp_path / "cluster", nodes=1) as cluster:
        node = join(cluster.servers[0])
        node.log.wait_for("Retrying")
        cluster.start()
        added = quorate("member", "add", node.client, f"--servers={','.join(cluster.servers)}")
        assert (added.returncode, added.stdout) == (0, b"node 9 is a voter\n"), added.stderr
