"""Three applications that hold locks, with their libraries' default settings.

    Clerk       Ten Clerks, with leases of 10 s.
    redis-py    Locks with a timeout of 10 s, each renewed every third of it, at different times.
                Half of them use RESP2, and half RESP3.
    BullMQ      One worker with a running job for each lock. Its locks last 30 s.

A lost lock is never acquired again, so a later count includes it.
"""

import asyncio
import contextlib
import itertools
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import redis.asyncio
from benchmarks.harness.jobs.programs import SEARCH_PATHS
from benchmarks.harness.overload.clients import running

from quorate import AsyncClerk
from quorate.client.connection.ask import ask

CLERKS = 10
LEASE_S = 10
PATIENCE_S = 120.0
_WORKER = Path(__file__).with_name("bullmq_locks.js")

CountLost = Callable[[], Awaitable[int]]
CountAllLost = Callable[[], Awaitable[dict[str, int]]]


@contextlib.asynccontextmanager
async def clerk_locks(servers: list[str], count: int) -> AsyncIterator[CountLost]:
    clerks = itertools.cycle([AsyncClerk(",".join(servers)) for _ in range(CLERKS)])
    held = [await next(clerks).lock(f"clerk-{number}").acquire() for number in range(count)]

    async def count_lost() -> int:
        return sum(not each.is_held for each in held)

    yield count_lost


@contextlib.asynccontextmanager
async def redis_py_locks(proxy: str, count: int) -> AsyncIterator[CountLost]:
    clients = [redis.asyncio.from_url(f"redis://{proxy}", protocol=each) for each in (2, 3)]
    locks = [
        clients[number % 2].lock(f"redis-py-{number}", LEASE_S, thread_local=False)
        for number in range(count)
    ]

    async def renew(number: int) -> None:
        await asyncio.sleep(LEASE_S / 3 * (number + 1) / count)
        while not asyncio.current_task().cancelling():  # redis-py can swallow a cancellation
            # The period counts from the attempt's start, so a slow failure leaves time for another.
            next_s = time.perf_counter() + LEASE_S / 3
            with contextlib.suppress(redis.RedisError):
                await locks[number].reacquire()
            await asyncio.sleep(next_s - time.perf_counter())

    async def count_lost() -> int:
        return count - await clients[0].exists(*(lock.name for lock in locks))

    for lock in locks:
        await lock.acquire()
    async with running(*map(renew, range(count))):
        yield count_lost


@contextlib.asynccontextmanager
async def bullmq_locks(proxy: str, count: int) -> AsyncIterator[CountLost]:
    async def count_lost() -> int:
        keys = [b"bull:locks:%d:lock" % (number + 1) for number in range(count)]
        return count - await ask(proxy, b"EXISTS", *keys, timeout_s=PATIENCE_S)

    worker = await asyncio.create_subprocess_exec(
        *("node", _WORKER, proxy, str(count)),
        env=os.environ | SEARCH_PATHS,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        assert await worker.stdout.readline(), "BullMQ is missing: run `make install-test-programs`"
        yield count_lost
    finally:
        worker.kill()
        await worker.wait()


@contextlib.asynccontextmanager
async def held_locks(servers: list[str], proxy: str, count: int) -> AsyncIterator[CountAllLost]:
    """Lets each application hold `count` locks. redis-py and BullMQ use the proxy."""
    async with (
        clerk_locks(servers, count) as clerks,
        bullmq_locks(proxy, count) as bullmq,
        redis_py_locks(proxy, count) as redis_py,
    ):

        async def count_lost() -> dict[str, int]:
            return {"Clerk": await clerks(), "redis-py": await redis_py(), "BullMQ": await bullmq()}

        yield count_lost
