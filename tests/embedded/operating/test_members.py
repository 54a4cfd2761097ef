"""Members of a cluster of embedded nodes join, leave, rejoin, are healed and are preferred."""

import pytest
from msgspec.structs import replace
from tests.embedded.shelf import QUICK, Shelf
from tests.support.eventually import eventually

from quorate import NodeStoppedError
from quorate.runtime.clock import monotonic_us
from quorate.server.config import StartError
from quorate.server.peers.links import LONGEST_BACKOFF_S

pytestmark = pytest.mark.long


def test_the_same_program_on_an_empty_directory_rejoins(fleet):
    fleet.start_three()
    fleet.wipe(1)
    for command in ("status", "explain"):
        assert b"quorate up" not in fleet.ask(command).stdout
    assert fleet.start(1).call(Shelf.put, "second") == 2
    fleet.wait_for_voters(1, 2, 3)


def test_the_founder_of_a_cluster_that_has_grown_rejoins(fleet):
    began = monotonic_us()
    fleet.start(1, size=1).call(Shelf.put, "first")
    assert monotonic_us() - began > LONGEST_BACKOFF_S * 1e6  # any member could have connected
    for node in (2, 3):
        fleet.start(node, join=[fleet.admins[1]])
    fleet.wait_for_voters(1, 2, 3)
    fleet.wipe(1)
    assert fleet.start(1, size=1).call(Shelf.count) == 1


def test_a_node_that_was_about_to_join_founds_no_cluster(fleet):
    fleet.start(1, size=1, join=[fleet.admins[2]])
    fleet.stop(1)
    with pytest.raises(StartError, match="give join="):
        fleet.start(1, size=1)


def test_a_lost_disk_without_the_port_is_an_error_whose_advice_works(fleet):
    fleet.start_three(admin=None)
    fleet.wipe(3)
    with pytest.raises(NodeStoppedError, match="start every node with admin="):
        fleet.start(3, admin=None).call(Shelf.count)
    for node in (1, 2, 3):
        fleet.stop(node)
        fleet.start(node)
    assert fleet.nodes[3].call(Shelf.count) == 1
    fleet.wait_for_voters(1, 2, 3)


def test_a_fourth_node_joins_and_the_first_leaves(fleet):
    fleet.start_three()
    fourth = fleet.start(4, members={4: fleet.peers[4]}, join=[fleet.admins[2]])
    assert fourth.call(Shelf.put, "second") == 2
    fleet.wait_for_voters(1, 2, 3, 4)
    fleet.run("member", "remove", "1")
    fleet.stop(1)
    fleet.wait_for_voters(2, 3, 4)
    assert "The class Shelf is at version 1." in fleet.run("status")


def test_a_healed_node_serves_its_program_again(fleet):
    fleet.start_three()
    before = fleet.nodes[2].status().data_id
    assert "node 2 is a voter again" in fleet.run("member", "heal", "2", "--force")
    assert fleet.nodes[2].status().data_id != before
    assert fleet.nodes[2].call(Shelf.put, "second") == 2


def test_leadership_moves_to_the_preferred_member_between_calls(fleet):
    fleet.start_three(settings=replace(QUICK, preference_wait_us=100_000))
    node = next(each for each in fleet.nodes.values() if each.status().role != "leader")
    fleet.run("member", "prefer", str(node.status().id))
    counts = []

    def leads():
        counts.append(node.call(Shelf.put, "item"))
        return node.status().role == "leader"

    eventually(leads, "the preferred member leads")
    assert counts == list(range(2, len(counts) + 2))
