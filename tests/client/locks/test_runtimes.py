"""Locks, mirrors and subscriptions under gevent, after a fork, and in a second event loop."""

import asyncio
import subprocess
import sys

import pytest
from tests.support.eventually import HANG_S

import quorate.asyncio
from quorate import AsyncClerk, Clerk

pytestmark = [pytest.mark.processes, pytest.mark.long]

# gevent reaps children itself. Only its `waitpid` knows their status then; `os.wait` fails.
GEVENT = "from gevent import monkey; monkey.patch_all()"
FORKING = """
import os, sys, quorate
servers, key = sys.argv[1:]
clerk, store = quorate.Clerk(servers), quorate.Redis(host=servers)
clerk.create_feed(key)
mirror, changes, news = store.mirror(key), clerk.changes(key), clerk.subscribe(key)
lock, leaders = clerk.election(key, ttl=3600).lead("x"), clerk.election(key).observe()

def write_and_read(value):
    store.set(key, value)
    clerk.publish(key, value)
    assert mirror.catch_up() and mirror[key] == value
    assert any(change.value == value for change in changes)
    assert any(message.data == value for message in news)

held = lock.acquire()
assert next(leaders).token == held.token
write_and_read(b"before")
if not (child := os.fork()):
    assert held.wait_lost() and not lock.locked() and not lock.acquire(blocking=False)
    assert isinstance(news.receive(), quorate.MessageGap)
    write_and_read(b"child")
    assert lock.acquire().token > held.token
    assert next(leaders).token > held.token
    sys.exit()
while not store.llen(f"quorate:lock:{key}:queue"):
    assert os.waitpid(child, os.WNOHANG) == (0, 0)
lock.release()
assert os.waitpid(child, 0)[1] == 0
with store.fenced_lock(key, ttl=3600):  # the child has released it at its exit
    if not (child := os.fork()):
        store.close()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
    write_and_read(b"after")
mirror.close()
clerk.delete_feed(key)
"""
COPIED_CALL = """
import gevent, os, sys, quorate
clerk = quorate.Clerk(sys.argv[1])

def call():
    try:
        return clerk.increment(sys.argv[2])
    except RuntimeError as error:
        return str(error)

calling = gevent.spawn(call)
gevent.sleep(0)
if not (child := os.fork()):
    clerk.get(sys.argv[2])
    os._exit(calling.get() != "this call belongs to the parent process")
assert (calling.get(), os.waitpid(child, 0)[1]) == (1, 0)
"""
RINGING = """
import gevent, os, sys, quorate
clerk, key = quorate.Clerk(sys.argv[1]), sys.argv[2]
lock, (reading, writing) = clerk.lock(key, ttl=3600), os.pipe()
with lock:
    lock.cancel()  # wakes the keeper, which has not run before the fork
    if not os.fork():
        gevent.idle()
        os._exit(os.write(writing, b"!"))
    os.read(reading, 1)
for _ in range(100):
    clerk.lock(key, ttl=3600).acquire().release()
"""
MOVING_BLOCKS = """
import gevent, sys, quorate
slots = quorate.Redis(host=sys.argv[1]).semaphore(sys.argv[2], 2, ttl=3600)

def block():
    with slots as held:
        yield held

blocks = [block(), block()]
first, second = (gevent.spawn(next, each).get() for each in blocks)
gevent.spawn(blocks[0].close).get()
assert second.is_held and not first.is_held
blocks.clear()
assert not slots.locked()
"""
ASYNC_FORKING = """
import asyncio, os, sys, quorate
clerk, key = quorate.AsyncClerk(sys.argv[1]), sys.argv[2]
lock = clerk.lock(key, ttl=3600)
held, news = asyncio.run(lock.acquire()), asyncio.run(clerk.subscribe(key))
if not os.fork():
    assert not held.is_held and not asyncio.run(lock.acquire(blocking=False))
    assert isinstance(asyncio.run(news.receive()), quorate.MessageGap)
    sys.exit(asyncio.run(clerk.close()))
assert os.wait()[1] == 0
asyncio.run(held.release())
"""


def run(program, cluster, key):
    command = [sys.executable, "-Wignore", "-c", program, f"127.0.0.1:{cluster.port(1)}", key]
    result = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert not result.stderr, result.stderr
    assert result.returncode == 0


@pytest.mark.parametrize(
    "program", [FORKING, GEVENT + FORKING, ASYNC_FORKING], ids=["threads", "gevent", "asyncio"]
)
def test_parent_and_child_use_the_same_objects(one_node, key, program):
    run(program, one_node, key)


def test_call_of_a_greenlet_ends_in_a_forked_child(one_node, key):
    run(GEVENT + COPIED_CALL, one_node, key)


def test_greenlet_in_a_child_leaves_the_parents_doorbell_alone(one_node, key):
    """The bell never rang again, so each later step of the parent's keeper took a second."""
    run(GEVENT + RINGING, one_node, key)


def test_block_ends_in_another_greenlet(one_node, key):
    run(GEVENT + MOVING_BLOCKS, one_node, key)


def test_objects_move_to_a_second_event_loop(one_node, key):
    clerk, store = AsyncClerk(one_node.servers), quorate.asyncio.Redis(host=one_node.servers)
    lock = store.fenced_lock(key, ttl=3600)

    async def first():
        await store.create_feed(key)
        await lock.acquire()
        assert not await lock.acquire(timeout=0.01)
        return await store.mirror(key), await store.changes(key), await clerk.subscribe(key)

    async def second(mirror, changes, news):
        async with clerk, store, mirror:
            waiting = asyncio.create_task(lock.acquire())
            await store.set(key, "new")
            await store.publish(key, "new")
            assert await mirror.catch_up()
            assert mirror[key] == (await anext(changes)).value == (await news.receive()).data
            await lock.release()
            held = await waiting
            await store.delete_feed(key)
        assert not held.is_held

    asyncio.run(second(*asyncio.run(first())))


def test_first_lock_knows_the_members_that_its_client_knows(start_cluster):
    cluster = start_cluster()
    given = f"127.0.0.1:{cluster.port(1)}"
    with Clerk(given) as clerk, quorate.Redis(host=given) as store:
        assert (clerk.increment("k"), store.incr("k")) == (1, 2)
        cluster.kill(1)
        with clerk.lock("first", ttl=3600), store.fenced_lock("second", ttl=3600):
            pass
