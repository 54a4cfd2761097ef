"""The Clerks' waiting calls, streams and subscriptions, with a real node."""

import asyncio
import math
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.support.eventually import HANG_S, eventually

from quorate import (
    AsyncClerk,
    ChannelMessage,
    Clerk,
    CommandError,
    NotExecutedError,
    NotPendingError,
    Scored,
    StreamItem,
)

pytestmark = pytest.mark.processes


@pytest.fixture
def clerk(one_node):
    with Clerk(one_node.servers) as clerk:
        yield clerk


def until_blocked(cluster, count):
    with cluster.redis(1) as plain:
        eventually(lambda: plain.info("clients")["blocked_clients"] == count, "the calls wait")


def test_waiting_pops_have_the_results_of_plain_ones(clerk, key):
    def pops(wait):
        jobs, scores = clerk.list(key), clerk.sorted_set(f"{key}:z")
        jobs.push_back(*"abcdef")
        scores.update({"a": 1, "b": 2.5, "c": 3, "d": 4})
        calls = [
            *(jobs.pop_front, jobs.pop_back, scores.pop_lowest, scores.pop_highest),
            lambda wait: jobs.move_to(f"{key}:done", from_back=True, wait=wait),
            lambda wait: jobs.pop_many(9, from_back=True, wait=wait),
            lambda wait: scores.pop_many(9, reverse=True, wait=wait),
        ]
        return [call(wait=wait) for call in calls * 2]

    found = pops(0.001)
    assert found == pops(0)
    assert found[6:9] == [[Scored(b"c", 3), Scored(b"b", 2.5)], None, None]


def test_wrong_waits(clerk, key):
    clerk.put(key, "text")
    with pytest.raises(CommandError, match="WRONGTYPE"):
        clerk.list(key).pop_front(wait=1)
    with pytest.raises(CommandError, match="NOGROUP"):
        clerk.stream(f"{key}:s").read_group("g", "c", wait=1)
    with pytest.raises(ValueError, match="wait must be"):
        clerk.list(key).pop_front(wait=-1)
    with pytest.raises(ValueError, match="cannot wait"):
        clerk.transaction(lambda t: t.list(key).pop_front(wait=1))


def test_waiting_thread_holds_up_no_other(one_node, clerk, key):
    with ThreadPoolExecutor(2) as threads:
        waits = [threads.submit(clerk.list(k).pop_front, wait=math.inf) for k in (key, "idle")]
        until_blocked(one_node, 2)
        clerk.list(key).push_back("a")
        assert waits[0].result(HANG_S) == b"a"
        clerk.close()
        assert isinstance(waits[1].exception(HANG_S), NotExecutedError)


async def test_waiting_task_holds_up_no_other(one_node, key):
    async with AsyncClerk(one_node.servers) as clerk:
        waits = [asyncio.create_task(clerk.list(k).pop_front(wait=math.inf)) for k in (key, "idle")]
        await asyncio.to_thread(until_blocked, one_node, 2)
        await clerk.list(key).push_back("a")
        assert await waits[0] == b"a"
    with pytest.raises(NotExecutedError):
        await waits[1]


def test_stream(clerk, key):
    stream = clerk.stream(key)
    ids = [stream.add({"n": str(n)}, max_length=5) for n in range(6)][1:]
    assert stream.length() == 5
    assert stream.between(ids[1], ids[3], reverse=True, limit=1) == [
        StreamItem(ids[3], {b"n": b"4"})
    ]
    assert [item.id for item in stream.read(ids[2])] == ids[3:]
    assert stream.read("$") == []
    assert (stream.trim(4), stream.trim_before(ids[2]), stream.remove(ids[3], ids[0])) == (1, 1, 1)
    assert [item.id for item in stream.between()] == [ids[2], ids[4]]


def test_consumer_group(clerk, key):
    stream = clerk.stream(key)
    stream.create_group("g")
    with pytest.raises(CommandError, match="BUSYGROUP"):
        stream.create_group("g")
    first, second, third = (stream.add({"n": n}) for n in "abc")
    assert len(stream.read_group("g", "ann")) == 3
    stream.remove(second)
    assert stream.read_pending("g", "ann", after=first, limit=1) == [StreamItem(second, {})]
    claimed = stream.claim("g", "bob", idle=0, limit=2)
    assert claimed == ([StreamItem(first, {b"n": b"a"})], third, [second])
    assert [(each.consumer, each.deliveries) for each in stream.pending("g")] == [
        (b"bob", 2),
        (b"ann", 1),
    ]

    def finish(t):
        t.put(f"{key}:result", "done")
        return t.stream(key).acknowledge("g", first)

    assert clerk.transaction(finish).result == 1
    assert (stream.remove_consumer("g", "ann"), stream.remove_group("g")) == (1, True)


async def test_only_the_first_of_two_consumers_commits(one_node, clerk, key):
    stream = clerk.stream(key)
    stream.create_group("g")
    entry = stream.add({"amount": "30"})
    stream.read_group("g", "slow")

    def bill(t):
        t.hash(f"{key}:revenue").increment("total", 30)
        return [t.stream(key).acknowledge("g", entry) for _ in range(2)]

    async def bill_again(t):
        bill(t)

    with one_node.redis(1) as admin:  # a rule for `XACK` covers the check too
        admin.execute_command(f"ACL SETUSER {key} on >secret ~{key}* +xack +hincrby +type")
    with Clerk(one_node.servers, username=key, password="secret") as fast:
        assert [each.result for each in fast.transaction(bill)] == [1, 0]
    with pytest.raises(NotPendingError, match=entry.decode()):
        clerk.transaction(bill)
    async with AsyncClerk(one_node.servers) as slow:
        with pytest.raises(NotPendingError):
            await slow.transaction(bill_again)
    assert clerk.hash(f"{key}:revenue").get("total") == b"30"


def test_subscription_is_iterated_until_it_is_closed(clerk, key):
    found = []
    with clerk.subscribe(key, patterns=[f"{key}:*"]) as subscription:
        assert subscription.receive(wait=0) is None
        assert clerk.publish(key, "a") == 1
        assert clerk.transaction(lambda t: t.publish(f"{key}:x", "b")).result == 1
        for message in subscription:
            found.append(message)
            if len(found) == 2:
                clerk.close()
    name = key.encode()
    assert found == [ChannelMessage(name, b"a"), ChannelMessage(name + b":x", b"b", name + b":*")]


async def test_subscription_of_an_async_clerk(one_node, key):
    async with AsyncClerk(one_node.servers) as clerk, await clerk.subscribe(key) as subscription:
        await clerk.publish(key, "a")
        async for message in subscription:
            assert message.data == b"a"
            await subscription.close()
