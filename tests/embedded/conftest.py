import pytest
from tests.embedded.shelf import QUICK, Shelf

from quorate.runtime.net.local_ports import free_ports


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
