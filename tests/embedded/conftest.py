import shutil

import pytest
from tests.embedded.shelf import QUICK, Shelf
from tests.support.eventually import eventually
from tests.support.in_process import quorate

from quorate import EmbeddedNode
from quorate.runtime.net.local_ports import free_ports


class Fleet:
    """Up to four nodes with ports for operators, each in a thread of this process."""

    def __init__(self, directory):
        ports = [f"127.0.0.1:{port}" for port in free_ports(8)]
        self.peers = dict(enumerate(ports[:4], 1))
        self.admins = dict(enumerate(ports[4:], 1))
        self.directory = directory
        self.nodes = {}

    def start(self, node, *, size=3, **options):
        usual = {
            "members": dict(list(self.peers.items())[:size]),
            "directory": self.directory / str(node),
            "admin": self.admins[node],
            "settings": QUICK,
        }
        started = EmbeddedNode(Shelf, node=node, **(usual | options))
        started.start()
        self.nodes[node] = started
        return started

    def start_three(self, **options):
        """Returns once the cluster has an item, and knows all its members' directories."""
        for node in (1, 2, 3):
            self.start(node, **options)
        self.nodes[1].call(Shelf.put, "first")
        self.wait_for_voters(1, 2, 3)

    def stop(self, *nodes):
        for node in nodes:
            self.nodes.pop(node).close()

    def wipe(self, node):
        self.stop(node)
        shutil.rmtree(self.directory / str(node))

    def wait_for_voters(self, *nodes):
        """Waits until each of these nodes knows exactly them as the voters."""

        def are_voters():
            statuses = [self.nodes[node].status() for node in nodes]
            wanted = {(each.id, each.data_id, each.client_address) for each in statuses}
            return all(
                status.configuration_is_committed
                and {(m.id, m.data_id, m.client_address) for m in status.members if m.votes}
                == wanted
                for status in statuses
            )

        eventually(are_voters, f"the voters are {nodes}")

    def ask(self, *arguments, **keywords):
        """Runs `quorate` against the nodes that run."""
        servers = ",".join(self.admins[node] for node in self.nodes)
        return quorate(*arguments, "--servers", servers, **keywords)

    def run(self, *arguments, **keywords):
        """Returns the output of a command that has to succeed."""
        result = self.ask(*arguments, **keywords)
        assert result.returncode == 0, result.stderr
        return result.stdout.decode()


@pytest.fixture
def fleet(tmp_path):
    made = Fleet(tmp_path)
    yield made
    made.stop(*list(made.nodes))


@pytest.fixture
def members():
    return {node: f"127.0.0.1:{port}" for node, port in enumerate(free_ports(3), 1)}


@pytest.fixture
def make(members, tmp_path):
    """Makes a node of a cluster of `size` members, without starting it."""

    def make(kind, node=1, *, size=1, cls=Shelf):
        founders = dict(list(members.items())[:size])
        directory = tmp_path / str(node)
        return kind(cls, node=node, members=founders, directory=directory, settings=QUICK)

    return make
