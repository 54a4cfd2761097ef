"""An application raises the feature level of nodes that have no `admin` port."""

import contextlib

import pytest
from msgspec.structs import replace
from tests.embedded.shelf import QUICK, Shelf
from tests.embedded.test_replicated_machine import Counter
from tests.support.eventually import eventually

from quorate import (
    AsyncEmbeddedNode,
    CommandError,
    NodeStoppedError,
    OutcomeUnknownError,
    ReplicatedMachine,
)
from quorate.protocol.status import GracePeriod
from quorate.wire.announcement import LEVELS, Levels

pytestmark = pytest.mark.long

EARLIER = replace(QUICK, levels=Levels(1, 7))


def try_to_raise(node):
    """Returns the level, or the text of the error."""
    try:
        return node.raise_level()
    except (CommandError, OutcomeUnknownError) as error:
        return str(error)


def test_the_leader_raises_the_level_once_all_members_are_upgraded(fleet):
    def upgrade(node):
        fleet.stop(node)
        fleet.start(node, admin=None)

    def outcomes():
        return [try_to_raise(node) for node in fleet.nodes.values()]

    def levels():
        return {node.status().level for node in fleet.nodes.values()}

    for node in (1, 2, 3):
        fleet.start(node, admin=None, settings=EARLIER)
    fleet.nodes[1].call(Shelf.put, "first")
    upgrade(1)
    upgrade(2)
    eventually(lambda: "member 3 does not know level" in str(outcomes()), "the leader rejects it")
    eventually(lambda: "is not the leader" in str(outcomes()), "a follower rejects it")
    upgrade(3)
    fleet.nodes[3].call(Shelf.put, "second")
    assert max(levels()) == 7
    eventually(lambda: LEVELS.offered in outcomes(), "the leader raises the level")
    assert LEVELS.offered in levels()
    eventually(lambda: levels() == {LEVELS.offered}, "all nodes have the level")
    eventually(lambda: LEVELS.offered in outcomes(), "a retry succeeds")
    stopped = fleet.nodes[1]
    fleet.stop(1)
    with pytest.raises(NodeStoppedError):
        stopped.raise_level()


def test_one_member_keeps_the_level_and_then_lets_the_cluster_raise_it(fleet):
    def restart(node, **changes):
        fleet.stop(node)
        fleet.start(node, admin=None, settings=replace(QUICK, grace_period_us=500_000, **changes))

    def reports(node):
        return [each.grace_period for each in fleet.nodes[node].status().members]

    def levels():
        return {node.status().level for node in fleet.nodes.values()}

    for node in (1, 2, 3):
        fleet.start(node, admin=None, settings=EARLIER)
    fleet.nodes[1].call(Shelf.put, "first")
    for node in (1, 2, 3):
        restart(node, keeps_level=node == 2)
    kept = [GracePeriod(0, keeps_level=node == 2) for node in (1, 2, 3)]
    eventually(lambda: all(reports(node) == kept for node in (1, 2, 3)), "all periods are over")
    fleet.stop(3)  # its count is saved
    fleet.start(3, admin=None, settings=QUICK)
    eventually(lambda: reports(3)[2], "node 3 reports the rest of a week")
    assert 0 < reports(3)[2].left_ms <= QUICK.grace_period_us // 1000 - 500
    restart(3)
    eventually(lambda: reports(1) == kept, "all periods are over again")
    assert max(levels()) == 7
    restart(2)
    eventually(lambda: levels() == {LEVELS.offered}, "the cluster raises its level")


@pytest.mark.parametrize(
    ("kind", "state", "write"),
    [
        (AsyncEmbeddedNode, Shelf, lambda node: node.call(Shelf.put, "item")),
        (ReplicatedMachine, Counter, lambda node: node.apply(b"1")),
    ],
)
async def test_the_level_is_in_force_when_the_call_returns(members, tmp_path, kind, state, write):
    options = {"node": 1, "members": {1: members[1]}, "directory": tmp_path}
    async with kind(state, settings=EARLIER, **options) as node:
        await write(node)
    async with kind(state, settings=QUICK, **options) as node:
        await write(node)
        assert (await node.status()).level == 7
        assert await node.raise_level() == (await node.status()).level == LEVELS.offered
        await write(node)
    with pytest.raises(NodeStoppedError):
        await node.raise_level()


async def test_a_leader_without_a_majority_does_not_report_success(members, tmp_path):
    async def start(stack, settings):
        options = {"members": {1: members[1], 2: members[2]}, "settings": settings}
        nodes = [
            AsyncEmbeddedNode(Shelf, node=node, directory=tmp_path / str(node), **options)
            for node in (1, 2)
        ]
        for node in nodes:
            await stack.enter_async_context(node)
        await nodes[0].call(Shelf.put, "item")
        return sorted(nodes, key=lambda node: node.is_leader)

    async with contextlib.AsyncExitStack() as stack:
        await start(stack, EARLIER)
    async with contextlib.AsyncExitStack() as stack:
        follower, leader = await start(stack, QUICK)
        await follower.close()
        with pytest.raises((OutcomeUnknownError, CommandError)):  # if it has stepped down already
            await leader.raise_level()
