import pytest

from quorate.lab.environment.costs import Costs
from quorate.lab.environment.world import Edition, LabWorld
from quorate.lab.kv.harness import KvTest
from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.machines.tasks import Tasks

pytestmark = pytest.mark.long

COSTS = Costs(hop_us=0, request_us=20, command_us=0, turn_us=25, write_us=0, rewrite_us_per_kib=0)
"""Requests that were sent together arrive over several turns, and one or more in each."""


def batches(clients, writes):
    """Returns the number of requests to one follower while each client makes its writes."""
    tasks = Tasks(Scheduler())
    world = LabWorld(tasks, seed=1, costs=COSTS, edition=Edition.Y2018, report=print)
    test = KvTest(world, 2)

    async def work(client, writes):
        for _ in range(writes):
            await client.put("k", "v")

    def requests():
        return sum(test.cluster.received(server, "AppendEntries") for server in test.cluster.all)

    async def run():
        all_clients = [test.new_client() for _ in range(clients)]
        for client in all_clients:
            await work(client, 1)  # finds the leader
        before = requests()
        for worker in [tasks.spawn(work(client, writes)) for client in all_clients]:
            await worker
        return requests() - before

    try:
        return tasks.run(run())
    finally:
        tasks.cancel_all()


def test_requests_that_keep_arriving_share_a_batch():
    assert batches(clients=12, writes=20) < 30, "76 if no request waits"
