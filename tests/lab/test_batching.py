import msgspec

from quorate.testing.lab.environment.costs import VIRTUAL
from quorate.testing.lab.environment.edition import Edition
from quorate.testing.lab.environment.world import LabWorld
from quorate.testing.lab.kv.harness import KvTest
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.machines.tasks import Tasks

WAIT_US = 10_000


def write(writes_by_client, *, wait_us):
    """Returns the requests to one follower and the time that the clients' writes take."""
    tasks = Tasks(Scheduler())
    costs = msgspec.structs.replace(VIRTUAL, command_us=0, batch_wait_us=wait_us)
    world = LabWorld(tasks, seed=1, costs=costs, edition=Edition.Y2018, report=print)
    test = KvTest(world, 2)

    async def work(client, writes):
        for _ in range(writes):
            await client.put("k", "v")

    def requests():
        return sum(test.cluster.received(server, "AppendEntries") for server in test.cluster.all)

    async def run():
        clients = [test.new_client() for _ in writes_by_client]
        for client in clients:
            await work(client, 1)  # finds the leader
        before, began_at, workers = requests(), tasks.now, []
        for client, writes in zip(clients, writes_by_client, strict=True):
            workers.append(tasks.spawn(work(client, writes)))
            await tasks.sleep(50)
        for worker in workers:
            await worker
        return requests() - before, tasks.now - began_at

    try:
        return tasks.run(run())
    finally:
        tasks.cancel_all()


def test_many_clients_share_their_batches():
    requests, _ = write([30] * 8, wait_us=WAIT_US)
    without, _ = write([30] * 8, wait_us=0)
    assert requests < 40
    assert without > 55


def test_few_clients_do_not_wait():
    assert write([5] * 3, wait_us=WAIT_US) == write([5] * 3, wait_us=0)


def test_a_client_waits_once_for_those_that_have_stopped():
    _, duration_us = write([20, 3, 3, 3, 3, 3], wait_us=WAIT_US)
    _, without_us = write([20, 3, 3, 3, 3, 3], wait_us=0)
    assert without_us < duration_us <= without_us + 2 * WAIT_US
