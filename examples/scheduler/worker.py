"""A worker for the scheduler. The same code runs on a real node and in the simulation.

A partitioned worker may still be running a task after its lease has expired and another worker has
started the same task. Tasks must therefore be safe to run twice. Only the current lease holder's
result is recorded.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from scheduler import LEASE_S, Lease, LeaseLostError, Scheduler

from quorate import AsyncCaller


async def work(node: AsyncCaller[Scheduler], run: Callable[[Lease], Awaitable[str]]) -> None:
    """Runs jobs one at a time, forever."""
    while True:
        await node.wait_until(Scheduler.has_work)
        if lease := await node.call(Scheduler.claim):
            with contextlib.suppress(LeaseLostError):
                await attend(node, lease, asyncio.ensure_future(run(lease)))


async def attend(node: AsyncCaller[Scheduler], lease: Lease, task: asyncio.Future[str]) -> None:
    """Renews the lease until the task ends, and reports the outcome."""
    try:
        await asyncio.wait([task], timeout=LEASE_S / 3)
        while not task.done():
            await node.call(Scheduler.renew, lease)
            await asyncio.wait([task], timeout=LEASE_S / 3)
    finally:
        task.cancel()
    if error := task.exception():
        await node.call(Scheduler.fail, lease, repr(error))
    else:
        await node.call(Scheduler.finish, lease, task.result())
