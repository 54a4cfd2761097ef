"""Locks of both Clerks on a real node. With leases of an hour, only a message can end a wait."""

import asyncio
import gc
import os
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from tests.support.eventually import eventually
from tests.support.threads import started_threads

from quorate import (
    AsyncClerk,
    Clerk,
    CommandError,
    ElectedLeader,
    LockLostError,
    LockTimeoutError,
    NoPermissionError,
    NotExecutedError,
    Redis,
)

pytestmark = pytest.mark.processes

HOUR = 3600
MANUAL = Path(__file__).parents[3] / "docs/develop/locks.md"


@pytest.fixture
def name(request):
    return request.node.name


@pytest.fixture
def clerk(one_node):
    with Clerk(one_node.servers) as clerk:
        yield clerk


@pytest.fixture
async def async_clerk(one_node):
    async with AsyncClerk(one_node.servers) as clerk:
        yield clerk


def await_waiters(clerk, name, count):
    eventually(lambda: clerk.list(f"quorate:lock:{name}:queue").length() == count, "the queue")


def keys_of(clerk, name):
    return list(clerk.scan(f"quorate:lock:{name}:"))


def remove_holders(clerk, name):
    clerk.delete(f"quorate:lock:{name}:holders")


def test_threads_that_share_a_lock_get_it_in_order(clerk, name):
    lock = clerk.lock(name, ttl=HOUR)

    def take_turn():
        with lock as held:
            return held.token

    with ThreadPoolExecutor() as pool, lock as first:
        turns = []
        for count in range(1, 4):
            turns.append(pool.submit(take_turn))
            await_waiters(clerk, name, count)
    tokens = [first.token, *[turn.result() for turn in turns]]
    assert tokens == sorted(set(tokens))
    assert keys_of(clerk, name) == []


async def test_semaphore_admits_its_limit_and_a_cancelled_task_leaves(async_clerk, clerk, name):
    def acquire(timeout=None):
        return async_clerk.semaphore(name, 2, ttl=HOUR, timeout=timeout).acquire()

    first, _ = await acquire(), await acquire()
    with pytest.raises(LockTimeoutError, match="is taken"):
        await acquire(0)
    with pytest.raises(CommandError, match="with a limit of 2, not 1"):
        await async_clerk.lock(name).acquire()
    cancelled, waiting = asyncio.create_task(acquire()), asyncio.create_task(acquire())
    await asyncio.to_thread(await_waiters, clerk, name, 2)
    cancelled.cancel()
    await first.release()
    last = await waiting
    assert last.is_held
    await async_clerk.close()
    assert await last.wait_lost()
    assert keys_of(clerk, name) == []


def test_interrupted_waiter_leaves_the_queue(clerk, one_node, name):
    def interrupt():
        await_waiters(clerk, name, 1)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    with clerk.lock(name, ttl=HOUR), Clerk(one_node.servers) as other, ThreadPoolExecutor() as pool:
        pool.submit(interrupt)
        with pytest.raises(KeyboardInterrupt):
            other.lock(name, ttl=HOUR).acquire()
        await_waiters(clerk, name, 0)
    signal.signal(signal.SIGINT, previous)


def test_closing_ends_a_wait_in_another_thread(clerk, one_node, name):
    with clerk.lock(name, ttl=HOUR), ThreadPoolExecutor() as pool:
        with Clerk(one_node.servers) as other:
            waiting = pool.submit(other.lock(name, ttl=HOUR).acquire)
            await_waiters(clerk, name, 1)
        assert isinstance(waiting.exception(), NotExecutedError)
        assert not clerk.exists(f"quorate:lock:{name}:queue")
    with pytest.raises(NotExecutedError, match="closed"):
        other.lock(name).acquire()


def test_holder_learns_of_a_loss_in_every_way(clerk, name, caplog):
    held, called = clerk.lock(name, ttl=1).acquire(), threading.Semaphore(0)
    held.on_lost(called.release)
    remove_holders(clerk, name)
    assert held.wait_lost()
    held.on_lost(called.release)
    assert called.acquire()
    assert called.acquire()
    assert (held.is_held, held.remaining) == (False, 0)
    for call in (held.check, held.release):
        with pytest.raises(LockLostError, match=f"the lock '{name}' with token {held.token}"):
            call()
    eventually(lambda: "is not held any more" in caplog.text, "a warning")


def test_loss_is_raised_at_the_end_of_a_block_but_masks_no_exception(clerk, name):
    def fail():
        remove_holders(clerk, name)
        raise KeyError("of the body")

    with pytest.raises(LockLostError), clerk.lock(name, ttl=HOUR):
        remove_holders(clerk, name)
    with pytest.raises(KeyError) as raised, clerk.lock(name, ttl=HOUR):
        fail()
    assert "is not held any more" in raised.value.__notes__[0]


def test_methods_of_pythons_locks(clerk, name):
    lock, other = clerk.lock(name, ttl=HOUR), clerk.lock(name, ttl=HOUR)
    assert lock.acquire(blocking=False)
    assert lock.locked()
    assert lock.acquire(blocking=False) is other.acquire(timeout=0.01) is False
    with pytest.raises(RuntimeError, match="not acquired"):
        other.release()
    for arguments in [(False, 1), (True, -2)]:
        with pytest.raises(ValueError, match="timeout"):
            other.acquire(*arguments)
    with ThreadPoolExecutor() as pool:
        pool.submit(lock.release).result()
    assert not lock.locked()
    with (condition := threading.Condition(lock)):
        assert not condition.wait(0)
    assert keys_of(clerk, name) == []


def test_cancel_ends_present_and_later_waits_but_no_lease(clerk, name):
    lock = clerk.lock(name, ttl=HOUR)
    with ThreadPoolExecutor() as pool, lock:
        waiting = pool.submit(lock.acquire)
        await_waiters(clerk, name, 1)
        lock.cancel()
        assert isinstance(waiting.exception(), NotExecutedError)
        await_waiters(clerk, name, 0)
    with pytest.raises(NotExecutedError, match="cancelled"):
        lock.acquire()


async def test_cancellation_at_the_grant_is_raised_and_frees_the_lock(async_clerk, name):
    lock = async_clerk.lock(name, ttl=HOUR)
    task = asyncio.create_task(lock.acquire())
    while not lock.locked():  # noqa: ASYNC110 - to run between the grant and the task
        await asyncio.sleep(0)
    assert task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await asyncio.wait_for(lock.acquire(), HOUR)
    await lock.release()


async def test_cancelled_close_still_releases_the_locks(async_clerk, name):
    held = await async_clerk.lock(name, ttl=HOUR).acquire()
    closing = asyncio.create_task(async_clerk.close())
    asyncio.get_running_loop().call_soon(closing.cancel)
    with pytest.raises(asyncio.CancelledError):
        await closing
    assert await held.wait_lost()


def test_quorate_redis_has_the_same_locks_in_any_database(clerk, one_node, name):
    with Redis(host=one_node.servers, db=3, protocol=3, decode_responses=True) as store:
        assert type(store.lock(name)) is redis.lock.Lock
        held = store.election(name, ttl=HOUR).lead("me").acquire()
        assert clerk.election(name).leader() == (b"me", held.token)
        with pytest.raises(ValueError, match="database 0"):
            store.changes(name)
    assert not held.is_held
    with store, store.semaphore(name, 2, ttl=HOUR):  # as in redis-py, it works after `close`
        pass


def test_only_closing_the_pool_ends_its_locks(one_node, name):
    with Redis(host=one_node.servers) as store:
        with Redis(connection_pool=store.connection_pool) as other:
            held = other.fenced_lock(name, ttl=HOUR).acquire()
        store.connection_pool.disconnect()
        store.fenced_transaction(lambda t: t.require(held))
        store.connection_pool.close()
        assert not held.is_held


@pytest.mark.long
def test_lock_outlives_a_dropped_client_and_then_its_thread_ends(one_node, name):
    before = started_threads()
    with Redis(host=one_node.servers).fenced_lock(name, ttl=HOUR):
        gc.collect()
        (thread,) = (each for each in started_threads() - before if each.name == "quorate locks")
    eventually(lambda: not gc.collect() and not thread.is_alive(), "the thread has ended")


def test_wrong_use(clerk, name):
    lock = clerk.lock(name, ttl=HOUR)
    with lock as held:
        assert not held.wait_lost(0)
        with pytest.raises(RuntimeError, match="not reentrant"):
            lock.acquire()
        with pytest.raises(TypeError, match="plain function"):
            held.on_lost(asyncio.sleep)
        with pytest.raises(TypeError, match="not Lock"):
            clerk.transaction(lambda t: t.require(lock))
    assert not held.wait_lost()
    with pytest.raises(RuntimeError, match="released already"):
        held.release()
    with pytest.raises(LockLostError, match="it was released"):
        held.check()


def test_transaction_commits_only_under_its_lock(clerk, name):
    held = clerk.lock(name, ttl=HOUR).acquire()

    def write(t, value):
        t.require(held)
        t.put(name, value)
        if value == "stale":
            remove_holders(clerk, name)

    clerk.transaction(lambda t: write(t, "fresh"))
    with pytest.raises(LockLostError):
        clerk.transaction(lambda t: write(t, "stale"))
    assert clerk.get(name) == b"fresh"


async def test_async_transaction_and_block_report_a_loss(async_clerk, clerk, name):
    async def work():
        async with async_clerk.lock(name, ttl=HOUR) as held:

            async def write(t):
                t.require(held)
                t.put(name, "stale")

            remove_holders(clerk, name)
            with pytest.raises(LockLostError):
                await async_clerk.transaction(write)

    with pytest.raises(LockLostError, match="removed"):
        await work()
    assert not clerk.exists(name)


def test_observer_follows_the_leaders(clerk, name):
    election = clerk.election(name, ttl=HOUR)
    leaders = election.observe()
    assert next(leaders) is None
    with ThreadPoolExecutor() as pool, election.lead("first") as first:
        assert next(leaders) == election.leader() == ElectedLeader(b"first", first.token)
        second = pool.submit(election.lead("second").acquire)
        await_waiters(clerk, name, 1)
    assert next(leaders) == ElectedLeader(b"second", second.result().token)
    second.result().release()
    assert next(leaders) is None
    with ThreadPoolExecutor() as pool, election.lead("third"):
        assert next(leaders).value == b"third"
        pool.submit(clerk.lock(name, ttl=HOUR).acquire)  # a holder without a value is no leader
        await_waiters(clerk, name, 1)
    assert next(leaders) is None
    clerk.close()
    assert list(leaders) == []


async def test_async_observer_follows_the_leaders(async_clerk, name):
    election = async_clerk.election(name, ttl=HOUR)
    leaders = election.observe()
    assert await anext(leaders) is None
    async with election.lead(b"") as held:
        assert await anext(leaders) == await election.leader() == ElectedLeader(b"", held.token)
    assert await anext(leaders) is None
    await leaders.aclose()


def test_forked_child_neither_holds_nor_releases_the_lock(clerk, name):
    with clerk.lock(name, ttl=HOUR) as held:
        if (child := os.fork()) == 0:
            status = 1
            try:
                assert not held.is_held
                with pytest.raises(RuntimeError, match="belongs to the process"):
                    held.release()
                clerk.lock(f"{name}:other").acquire().release()
                clerk.close()
                status = 0
            finally:
                os._exit(status)
        assert os.waitpid(child, 0)[1] == 0


def test_permissions_in_the_manual_suffice(clerk, one_node):
    rules = re.search(r"ACL SETUSER \w+ on \S+ (.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    rules = rules.replace("\\", " ").replace("'", "").split()
    with one_node.redis(1) as admin:
        admin.execute_command("ACL", "SETUSER", "contender", "on", ">secret", *rules)
    with Clerk(one_node.servers, username="contender", password="secret") as user:
        election = user.election("report", ttl=HOUR)
        with ThreadPoolExecutor() as pool, election.lead("first") as held:
            user.transaction(lambda t: t.require(held))
            assert next(election.observe()).value == b"first"
            second = pool.submit(election.lead("second").acquire)
            await_waiters(clerk, "report", 1)
        second.result().release()
        with pytest.raises(NoPermissionError):
            user.lock("other").acquire()
        with one_node.redis(1) as admin:
            admin.execute_command("ACL", "SETUSER", "contender", "-quorate.token")
        with pytest.raises(NoPermissionError, match=r"quorate\.token"):
            user.lock("report").acquire()
    assert keys_of(clerk, "report") == []


def test_release_that_is_refused_halfway_leaves_a_lease_that_can_lapse(clerk, one_node, name):
    with one_node.redis(1) as admin:
        admin.execute_command("ACL SETUSER no-hdel on >secret ~* &* +@all -hdel")
    with Clerk(one_node.servers, username="no-hdel", password="secret") as user:
        user.lock(name, ttl=HOUR).acquire().release()
    assert clerk.exists(f"quorate:lock:{name}:leases")


def test_key_of_another_type_is_reported_with_the_lock(clerk, name):
    clerk.put(f"quorate:lock:{name}:holders", "other data")
    with pytest.raises(CommandError, match=f"the lock '{name}' cannot use its keys"):
        clerk.lock(name).acquire()


async def test_release_in_another_event_loop_changes_nothing(async_clerk, clerk, name):
    async with async_clerk.lock(name, ttl=HOUR) as held:
        with pytest.raises(RuntimeError, match="event loop"):
            await asyncio.to_thread(asyncio.run, held.release())
        assert held.is_held
    assert keys_of(clerk, name) == []


@pytest.mark.soak
def test_one_thread_keeps_a_thousand_locks(clerk, name):
    before = started_threads()
    locks = [clerk.lock(f"{name}:{number}", ttl=HOUR).acquire() for number in range(1000)]
    assert len(started_threads() - before) <= 1
    assert all(held.is_held for held in locks)


@pytest.mark.soak
async def test_a_thousand_contenders_are_served_in_order(async_clerk, name):
    async def take_turn():
        async with async_clerk.lock(name, ttl=HOUR) as held:
            return held.token

    await take_turn()  # so that the cluster has the script, and no call is repeated
    tokens = await asyncio.gather(*[take_turn() for _ in range(1000)])
    assert tokens == sorted(set(tokens))
