"""Run `pytest` in this folder. The simulation crashes nodes, cuts links and loses disks."""

import asyncio

from scheduler import MAX_ATTEMPTS, Scheduler, Status
from worker import work


async def producer(node):
    names = [f"job-{node.random.getrandbits(32)}" for _ in range(4)]
    for name in names:
        await node.call(Scheduler.submit, name, "a task", delay_s=node.random.choice([0, 0, 1]))
    await node.wait_until(Scheduler.ended, names[0])


async def worker(node):
    """The real worker, with tasks that may take long or fail."""

    async def run(lease):
        await asyncio.sleep(node.random.choice([0.1, 0.1, 0.5, 4]))
        if node.random.random() < 0.2:
            raise RuntimeError("the task has failed")
        return f"attempt {lease.attempt}"

    await work(node, run)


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
        clients=[producer, producer] + [worker] * 6,
        invariant=jobs_are_right,
        final=all_jobs_have_ended,
    )
