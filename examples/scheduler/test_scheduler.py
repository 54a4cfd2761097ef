"""Tests the scheduler under simulated crashes, network partitions and disk loss.

Run `pytest` in this directory.
"""

import asyncio
import contextlib

import pytest
from scheduler import LEASE_S, MAX_ATTEMPTS, LeaseLostError, Scheduler, Status
from worker import work


async def producer(node):
    names = [f"job-{node.random.getrandbits(32)}" for _ in range(4)]
    for name in names:
        await node.call(Scheduler.submit, name, "a task", delay_s=node.random.choice([0, 0, 1]))
    await node.wait_until(Scheduler.ended, names[0])


async def worker(node):
    """Runs the real worker with tasks that may be slow or fail."""

    async def run(lease):
        await asyncio.sleep(node.random.choice([0.1, 0.1, 0.5, 4]))
        if node.random.random() < 0.2:
            raise RuntimeError("the task has failed")
        return f"attempt {lease.attempt}"

    await work(node, run)


async def frozen_worker(node):
    """Stalls until its lease has expired, as a swapping process might, then reports a result."""
    if lease := await node.call(Scheduler.claim):
        await asyncio.sleep(LEASE_S)
        for _ in range(8):  # so that a report arrives during the job's next attempt
            await asyncio.sleep(0.25)
            with contextlib.suppress(LeaseLostError):
                await node.call(Scheduler.finish, lease, f"attempt {lease.attempt}")


def jobs_are_right(scheduler):
    ready = [name for name, job in scheduler.jobs.items() if job.status is Status.READY]
    assert sorted(scheduler.ready) == sorted(ready), "the queue holds each ready job once"
    for name, job in scheduler.jobs.items():
        assert job.attempt <= MAX_ATTEMPTS, f"{name} was tried too often"
        if job.status is Status.DONE:
            assert job.result == f"attempt {job.attempt}", f"{name} has a stale worker's result"


def all_jobs_have_ended(scheduler):
    return all(scheduler.ended(name) for name in scheduler.jobs)


def test_every_job_ends(simulation):
    simulation.run(
        Scheduler,
        clients=[producer] * 2 + [worker] * 4 + [frozen_worker] * 4,
        invariant=jobs_are_right,
        final=all_jobs_have_ended,
    )


def test_expired_lease_goes_to_another_worker():
    scheduler = Scheduler()  # without any node
    scheduler.submit("report", "a task", delay_s=60)
    assert scheduler.claim() is None
    scheduler.context.advance(60)
    first = scheduler.claim()
    scheduler.context.advance(LEASE_S + 2)  # the lease and the longest backoff
    assert scheduler.claim().attempt == 2
    with pytest.raises(LeaseLostError):
        scheduler.finish(first, "too late")
