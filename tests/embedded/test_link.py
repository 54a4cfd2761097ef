"""The link between a program and its node, on a cluster in memory."""

import asyncio
import logging

import pytest
from tests.node.features.test_local_calls import result, started
from tests.node.memory_cluster import SECOND

from quorate import OutcomeUnknownError
from quorate.embedded.link import CHECK_PERIOD_S, NodeLink
from quorate.node.features.local_calls import LocalCall


def linked(server):
    link = NodeLink(server.id)
    link.open()
    link.attach(server.node, server.schedule_turn)
    return link


async def begin(link, command):
    call = LocalCall(command=command)
    task = asyncio.create_task(link.run(call, "the command", deadline=None))
    await asyncio.sleep(0)
    return call, task


async def test_calls_that_were_not_sent_move_to_a_node_that_replaces_theirs():
    cluster, leader, follower = started()
    link = linked(follower)
    await begin(link, b"a")
    cluster.settle()
    link.after_turn()
    cluster.isolate(follower.id)
    _, sent = await begin(link, b"lost")
    cluster.run(2 * SECOND)
    await begin(link, b"b")
    link.detach()
    cluster.crash(follower)
    last, waiting = await begin(link, b"c")
    cluster.restart(follower)
    link.attach(follower.node, follower.schedule_turn)
    with pytest.raises(OutcomeUnknownError, match="has dropped its data"):
        await sent
    cluster.heal()
    cluster.run(2 * SECOND)
    link.after_turn()
    await waiting
    assert last.result == result(cluster, leader) == b"abc"
    link.close()


class SteppedLoop(asyncio.SelectorEventLoop):
    now = 0.0

    def time(self):
        return self.now


def test_the_log_says_why_calls_wait_and_when_they_go_on(caplog):
    cluster, _, follower = started()
    cluster.isolate(follower.id)
    cluster.run(2 * SECOND)
    caplog.set_level(logging.INFO, "quorate")

    async def pass_checks(count):
        for _ in range(count):
            asyncio.get_running_loop().now += CHECK_PERIOD_S
            await asyncio.sleep(0)
            await asyncio.sleep(0)

    async def main():
        link = linked(follower)
        await begin(link, b"a")
        await pass_checks(5)
        cluster.heal()
        cluster.run(SECOND)
        await pass_checks(2)

    with asyncio.Runner(loop_factory=SteppedLoop) as runner:
        runner.run(main())
    waiting, going_on = caplog.messages
    assert waiting.startswith(f"calls are waiting: node {follower.id} knows no leader")
    assert going_on == f"calls on node {follower.id} are no longer waiting"
