"""Real nodes whose classes differ."""

import contextlib

import pytest
from tests.classes.versions.releases import first_release, second_release
from tests.embedded.shelf import Shelf
from tests.integration.findings.observer import Observer
from tests.support.eventually import eventually

from quorate import EmbeddedNode, IncompatibleClassError
from quorate.runtime.net.local_ports import free_ports

pytestmark = pytest.mark.long

FIRST, SECOND = first_release(), second_release()


def test_a_class_that_is_too_old_does_not_start_and_leaves_the_data_alone(make):
    with make(EmbeddedNode, cls=SECOND) as node:
        node.call(SECOND.open, "a")
    with pytest.raises(IncompatibleClassError, match="start a release with version 2"):
        make(EmbeddedNode, cls=FIRST).start()
    with make(EmbeddedNode, cls=SECOND) as node:
        assert node.call(SECOND.names) == ["a"]


def test_nodes_of_two_classes_refuse_each_other(make):
    with make(EmbeddedNode, 1, size=2, cls=FIRST) as one, make(EmbeddedNode, 2, size=2, cls=Shelf):
        eventually(lambda: "replicates the class" in str(one.status().links), "a refusal")
        assert one.leader is None


@pytest.mark.soak
def test_operators_see_which_member_delays_the_raise(members, tmp_path, caplog):
    caplog.set_level("INFO", "quorate")
    admins = {node: f"127.0.0.1:{port}" for node, port in enumerate(free_ports(3), 1)}

    def install(node, cls):
        if node in nodes:
            nodes[node].close()
        options = {"directory": tmp_path / str(node), "admin": admins[node]}
        nodes[node] = stack.enter_context(EmbeddedNode(cls, node=node, members=members, **options))

    nodes = {}
    with contextlib.ExitStack() as stack:
        for node in members:
            install(node, FIRST)
        nodes[1].call(FIRST.open, "a")
        leader = nodes[1].wait_for_leader()
        follower = leader % 3 + 1
        install(follower, SECOND)
        observer = Observer(admins[leader], lambda: caplog.text)
        assert "Bank stays at version 1 until member" in observer.sees("version-not-raised")
        install(follower, FIRST)
        observer.sees_end("version-not-raised")
