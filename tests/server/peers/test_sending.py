"""A message to another node leaves at once, whichever version of uvloop runs the links."""

import asyncio
import threading

import pytest
import uvloop
from tests.server.peers.test_links import ONE, TWO, Peer, members, running, vote  # noqa: F401

pytestmark = [pytest.mark.lowest_versions, pytest.mark.long]


def test_message_leaves_while_the_event_loop_is_blocked(members):  # noqa: F811 - a fixture
    """A leader's fsync blocks its event loop, and its followers must write meanwhile."""
    has_arrived = threading.Event()

    async def receive():
        two = Peer(TWO, members[:2])
        async with running(two), asyncio.timeout(60):
            assert await two.messages.get() == (ONE, vote(1))
            has_arrived.set()

    async def send():
        one = Peer(ONE, members[:2])
        async with running(one):
            receiving = asyncio.create_task(asyncio.to_thread(asyncio.run, receive()))
            await one.await_change(TWO, up=True)
            one.links.send(TWO, [vote(1)])
            has_left = has_arrived.wait(20)
            await receiving
            assert has_left

    uvloop.run(send())
