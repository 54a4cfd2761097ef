"""Blocks that share a lock object, and end in another thread or task than they started in.

A block used to be identified by its thread or task. So it kept its slot, or freed another block's.
"""

import asyncio
import contextlib
import inspect
import itertools
import logging
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.support.eventually import HANG_S, eventually
from tests.support.interrupts import interrupted_runs

from quorate import AsyncClerk, Clerk, Lock, LockLostError, LockTimeoutError

pytestmark = [pytest.mark.processes, pytest.mark.both_builds]

HOUR = 3600


@pytest.fixture
def clerk(one_node):
    with Clerk(one_node.servers) as clerk:
        yield clerk


@pytest.fixture
def threads():
    with contextlib.ExitStack() as stack:
        pools = [stack.enter_context(ThreadPoolExecutor(1)) for _ in range(3)]
        yield lambda number, *call: pools[number].submit(*call).result()


class Wrapper:
    def __init__(self, lock):
        self.lock = lock

    def __enter__(self):
        return self.lock.__enter__()

    def __exit__(self, *error):
        return self.lock.__exit__(*error)


@contextlib.contextmanager
def dependency(lock):
    with lock as held:
        yield held


@contextlib.contextmanager
def acquiring(lock):
    held = lock.acquire()
    yield held
    lock.release()


def start(block):
    with contextlib.ExitStack() as stack:
        return stack.enter_context(block), stack.pop_all().close


@pytest.mark.long
@pytest.mark.parametrize("places", [(0, 0, 0, 0), (0, 1, 1, 0), (0, 1, 2, 2)])
@pytest.mark.parametrize(
    "block", [lambda lock: lock, dependency, acquiring, lambda lock: dependency(Wrapper(lock))]
)
def test_block_frees_its_own_slot_in_any_thread(clerk, key, threads, block, places):
    slots = clerk.semaphore(key, 2, ttl=HOUR)
    first, end_first = threads(places[0], start, block(slots))
    second, end_second = threads(places[1], start, block(slots))
    threads(places[2], end_first)
    assert (first.is_held, second.is_held) == (False, True)
    threads(places[3], end_second)
    assert not slots.locked()


def test_nested_blocks_and_calls_of_one_thread_get_their_own_slots(clerk, key):
    slots = clerk.semaphore(key, 3, ttl=HOUR)
    with slots as outer:
        with slots as inner:
            plain = slots.acquire()
        assert (outer.is_held, inner.is_held, plain.is_held) == (True, False, True)
        slots.release()
        assert (outer.is_held, plain.is_held) == (True, False)


def test_each_indistinguishable_block_frees_one_slot(clerk, key, threads):
    slots = clerk.semaphore(key, 3, ttl=HOUR)
    bystander, end_bystander = threads(2, start, slots)
    both = [threads(number, slots.__enter__) for number in (0, 1)]
    threads(2, slots.__exit__, None, None, None)
    assert [held.is_held for held in (bystander, *both)] == [True, False, True]
    threads(2, slots.__exit__, None, None, None)
    end_bystander()
    assert not slots.locked()


def test_only_the_block_that_lost_the_lock_is_told(clerk, key, threads):
    lock = clerk.election(key, ttl=HOUR).lead("me")
    _, end_first = threads(0, start, dependency(lock))
    clerk.delete(f"quorate:lock:{key}:holders")
    second, end_second = threads(1, start, dependency(lock))
    with pytest.raises(LockLostError):
        threads(1, end_first)
    assert second.is_held
    threads(0, end_second)


def test_second_request_on_a_pool_thread_waits_for_a_lock(clerk, key):
    lock = clerk.lock(key, ttl=HOUR)
    with ThreadPoolExecutor(1) as pool:
        _, end_first = pool.submit(start, dependency(lock)).result()
        second = pool.submit(start, dependency(lock))
        eventually(lambda: second.done() or clerk.exists(f"quorate:lock:{key}:queue"), "a waiter")
        end_first()
        second.result()[1]()


@pytest.mark.long
def test_block_ends_in_the_thread_that_renews_the_leases(clerk, key):
    """The garbage collector may close a generator in any thread. Here a log handler does."""
    held, end = start(dependency(clerk.lock(key, ttl=HOUR)))
    handler = logging.Handler()
    handler.emit = lambda _: end()
    logging.getLogger("quorate").addHandler(handler)
    try:
        clerk.lock(f"{key}:lost", ttl=1).acquire()
        clerk.delete(f"quorate:lock:{key}:lost:holders")
        assert not held.wait_lost()
        clerk.lock(key).acquire().release()
    finally:
        logging.getLogger("quorate").removeHandler(handler)


def test_threads_share_a_condition(clerk, key):
    condition = threading.Condition(lock := clerk.lock(key, ttl=HOUR))

    def notify():
        with condition:
            condition.notify()

    with ThreadPoolExecutor() as pool, condition:
        notifying = pool.submit(notify)
        assert condition.wait()
    notifying.result()
    assert not lock.locked()


@pytest.mark.parametrize("limit", [1, 2])
async def test_abandoned_async_generator_frees_its_slot(one_node, key, limit):
    async def rows(slots):
        async with slots as held:
            yield held

    async with AsyncClerk(one_node.servers) as clerk:
        slots = clerk.semaphore(key, limit, ttl=HOUR)
        first = await anext(rows(slots))
        async with slots as second:
            assert not await first.wait_lost()
            assert second.is_held


async def test_exit_stack_frees_its_own_slot_in_another_task(one_node, key):
    async with AsyncClerk(one_node.servers) as clerk:
        slots, stack = clerk.semaphore(key, 2, ttl=HOUR), contextlib.AsyncExitStack()
        first = await asyncio.create_task(stack.enter_async_context(slots))
        async with slots as second:
            await stack.aclose()
            assert (first.is_held, second.is_held) == (False, True)


@pytest.mark.long
def test_thread_waits_for_a_lock_that_a_finished_generator_has_acquired(clerk, key, threads):
    """The second generator's frame had the first one's address, so it counted as the holder."""
    lock = clerk.lock(key, ttl=HOUR, timeout=0)

    def acquire_all():
        return tuple(each.acquire() for each in [lock])

    for _ in range(20):
        (held,) = threads(0, acquire_all)
        with pytest.raises(LockTimeoutError):
            threads(1, acquire_all)
        held.release()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_interrupt_at_either_end_of_a_block_frees_the_lock(clerk, key):
    """Ctrl-C left a lease that was renewed for ever, or a mutex for which other threads waited."""
    lock = clerk.lock(key, ttl=HOUR)

    def use():
        with lock:
            pass

    use()
    for _ in interrupted_runs(use):
        other = threading.Thread(target=use, daemon=True)
        other.start()
        other.join(HANG_S)
        assert not other.is_alive()


@contextlib.contextmanager
def interrupt_at_call(number):
    """Raises at the first instruction of a Python function, where signal handlers run too."""
    calls = itertools.count()

    def interrupt(frame, event, _argument):
        if event == "call" and frame.f_code.co_filename == module and next(calls) == number:
            raise InterruptedError

    module = inspect.getfile(Lock)
    try:
        yield lambda: sys.setprofile(interrupt)
    finally:
        sys.setprofile(None)


@pytest.mark.parametrize("acquires_again", [False, True])
@pytest.mark.parametrize("fails", [False, True])
def test_signal_at_the_start_of_exit_frees_the_lock(clerk, key, fails, acquires_again):
    """A signal during the block's last operation left a lease that was renewed for ever."""
    lock = clerk.election(key, ttl=HOUR).lead("me")

    def use(arm):
        with lock:
            if acquires_again:
                lock.release()
                lock.acquire()
            arm()
            if fails:
                raise KeyError

    with pytest.raises(InterruptedError) as kept, interrupt_at_call(0) as arm:
        use(arm)
    lock.acquire(timeout=HANG_S).release()
    assert kept.tb  # as in a notebook, the traceback still has the frames


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("number", range(5))
async def test_signal_at_the_end_of_an_async_block_frees_the_lock(one_node, key, number):
    async with AsyncClerk(one_node.servers) as clerk:
        lock = clerk.lock(key, ttl=HOUR)
        with pytest.raises(InterruptedError) as kept, interrupt_at_call(number) as arm:
            async with lock:
                arm()
        await (await lock.acquire(timeout=HANG_S)).release()
        assert kept.tb


def test_dropped_exit_releases_nothing_outside_a_with_statement(clerk, key):
    lock = clerk.lock(key)
    with contextlib.ExitStack() as stack:
        held = stack.enter_context(lock)
        stack.pop_all()
    clerk.transaction(lambda t: t.require(held))
    lock.__exit__(None, None, None)
    assert not held.is_held
