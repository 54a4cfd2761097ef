"""Waiters come and go while messages are lost and leaders change, and no job is lost."""

import random

import pytest
from tests.node.features.blocking.queue_cluster import MS, QueueCluster
from tests.node.memory_cluster import SECOND
from tests.support.slice_timers import EveryPausePoint
from tests.support.soak import new_seeds

from quorate.replica.settings import SnapshotSettings

pytestmark = pytest.mark.long

CALLS = ["BLPOP a b {}", "BRPOP b {}", "BLMPOP {} 2 b a LEFT COUNT 2", "BRPOPLPUSH a b {}"]


def jobs_in(client):
    """Returns the jobs that a client has popped. A move answers a job too, but keeps it."""
    pops = [reply[1] for reply in client.take_replies() if isinstance(reply, list)]
    return [job for pop in pops for job in (pop if isinstance(pop, list) else [pop])]


def act_at_random(cluster, rng, clients):
    server, choice = rng.choice(cluster.up), rng.random()
    if choice < 0.6:
        calls = [rng.choice(CALLS).format(rng.choice([0, 0.001, 0.05])) for _ in range(2)]
        clients.append(cluster.send(server, *calls))
    elif choice < 0.95 and clients:
        client = rng.choice(clients[-8:])
        rng.choice([client.close, client.finish])()
    else:
        cluster.run_until_led().node.transfer_leadership(cluster.now)


@pytest.mark.parametrize("seed", [0, 1, *new_seeds(198)])
def test_each_job_is_delivered_once(seed):
    rng = random.Random(seed)
    timer = EveryPausePoint() if seed % 2 else None
    cluster = QueueCluster(seed=seed, timer=timer, snapshots=SnapshotSettings(max_raft_state=4000))
    session, clients, jobs = cluster.call("QUORATE.SESSION"), [], range(1, 41)
    pushes = [f"ONCE {session} {job} 0 RPUSH {rng.choice('ab')} {job}" for job in jobs]
    cluster.loses = lambda _: rng.random() < 0.05
    cluster.holds = lambda _: rng.random() < 0.2
    for push in pushes:
        cluster.send(rng.choice(cluster.up), push)
        act_at_random(cluster, rng, clients)
        for packet in cluster.take_held():
            cluster.hand_over(packet)
        cluster.run(rng.choice([0, MS, 30 * MS]))
    cluster.heal()
    cluster.send(cluster.run_until_led(), *pushes)
    clients.append(cluster.send(cluster.follower, *["BLPOP a b 0"] * len(jobs)))
    cluster.run(3 * SECOND)
    assert sorted(int(job) for client in clients for job in jobs_in(client)) == [*jobs]
