"""`quorate member prefer` with nodes that run inside a program."""

import pytest
from msgspec.structs import replace
from tests.embedded.shelf import QUICK, Shelf
from tests.support.eventually import eventually

pytestmark = pytest.mark.long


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
