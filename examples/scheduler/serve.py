"""Runs a scheduler node with one worker, and submits the jobs named on the command line.

In three terminals:

    python serve.py 1
    python serve.py 2
    python serve.py 3 report.pdf invoice.pdf

If you kill a node while it is running a job, another node takes over the job.
"""

import asyncio
import sys

from scheduler import Lease, Scheduler
from worker import work

from quorate import AsyncEmbeddedNode

MEMBERS = {1: "127.0.0.1:7531", 2: "127.0.0.1:7532", 3: "127.0.0.1:7533"}
WORK_S = 5


async def run(lease: Lease) -> str:
    print(f"attempt {lease.attempt}: {lease.task}")
    await asyncio.sleep(WORK_S)  # your work goes here
    return "rendered"


async def main(me: int, names: list[str]) -> None:
    node = AsyncEmbeddedNode(Scheduler, node=me, members=MEMBERS, directory=f"scheduler-{me}")
    async with node, asyncio.TaskGroup() as tasks:
        tasks.create_task(work(node, run))
        for name in names:
            await node.call(Scheduler.submit, name, f"render {name}")
        for name in names:
            job = await node.wait_until(Scheduler.ended, name)
            print(f"{name} is {job.status.value}: {job.result}")


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), sys.argv[2:]))
