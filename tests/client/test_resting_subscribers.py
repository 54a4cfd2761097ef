"""Subscribers of the Python clients that rest are woken by others, in threads and event loops."""

import asyncio
import contextlib
from collections import Counter

import pytest
from tests.client.test_quorate_redis import done
from tests.support.eventually import HANG_S
from tests.support.steady import real_timeouts

import quorate
from quorate.client.core.engine.heartbeats import FEW, HEARTBEAT_US, Heartbeat
from quorate.client.redis_py.pools import cluster_of

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def resting(monkeypatch):
    """Counts the rests that begin on each node, and makes them outlast the test."""
    note_answer, resting = Heartbeat.note_answer, Counter()

    def rest_for_long(self, server, now, *, may_rest):
        note_answer(self, server, now, may_rest=may_rest)
        if self.is_resting:
            self.due_at += round(10 * HANG_S) * HEARTBEAT_US
            resting[server] += 1

    monkeypatch.setattr(Heartbeat, "note_answer", rest_for_long)
    return resting


@pytest.mark.parametrize("make", [quorate.Redis, quorate.asyncio.Redis], ids=["threads", "asyncio"])
async def test_resting_subscribers_leave_a_frozen_node(healed_cluster, resting, key, make):
    cluster = healed_cluster
    leader = await asyncio.to_thread(cluster.leader)
    followers = {
        f"127.0.0.1:{cluster.port(each)}": each for each in cluster.nodes if each != leader
    }
    async with contextlib.AsyncExitStack() as stack:

        def closing(each):
            stack.push_async_callback(lambda: done(getattr(each, "aclose", each.close)()))
            return each

        options = {"host": ",".join(cluster.servers)}
        cluster_of(options).heartbeats.clear()  # it may shun nodes because of earlier tests
        client = closing(make(**options))
        await done(client.ping())
        subscribers = [closing(client.pubsub()) for _ in range(6 * FEW)]
        for each in subscribers:
            await done(each.subscribe(key))
            await done(each.get_message(timeout=HANG_S))
        frozen = max(followers, key=resting.__getitem__)
        assert resting[frozen]
        with real_timeouts(), cluster.paused(followers[frozen]), cluster.redis(leader) as publisher:
            assert publisher.publish(key, "hello") == len(subscribers)
            for each in subscribers:
                assert (await done(each.get_message(timeout=HANG_S)))["data"] == b"hello"
