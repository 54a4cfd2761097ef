"""Nodes die or hang: service resumes soon, nothing is lost, and no election is needless."""

import asyncio
import random
import shutil
import statistics
import subprocess
import time
from contextlib import contextmanager

import pytest
from tests.integration.load import CLERKS, AppendLoad, Ledger, check_each_node
from tests.integration.steady_load import MachineStalls, SteadyLoad
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.eventually import eventually
from tests.support.soak import first_seed

from quorate.client.connection.ask import ask

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.serial]


async def time_until_written(servers, value):
    """Returns how many seconds it takes until each of these servers has executed a write."""
    began = time.perf_counter()

    async def write(server):
        while await ask(server, b"SET", b"k", value, timeout_s=20) != b"OK":
            pass

    await asyncio.gather(*map(write, servers))
    return time.perf_counter() - began


def test_writes_resume_within_a_second(healed_cluster):
    cluster = healed_cluster
    pauses = []
    for death in range(5):
        leader = cluster.leader()
        survivors = [m.client for m in cluster.local.members if m.id != leader]
        cluster.kill(leader)
        pauses.append(asyncio.run(time_until_written(survivors, b"%d" % death)))
        cluster.restart(leader)
        cluster.wait_until_caught_up()
    print("pauses in ms:", [round(pause * 1000) for pause in pauses])
    assert min(pauses) < 1  # on a busy machine the others may take longer
    assert statistics.median(pauses) < 5


def test_a_paused_leader_serves_nothing_stale(healed_cluster):
    cluster = healed_cluster
    leader, (other, _) = cluster.leader(), cluster.followers()
    with cluster.connect(leader) as old, cluster.connect(other) as new:
        assert old.call("SET", "k", "before") == b"OK"
        with cluster.paused(leader):
            eventually(
                lambda: cluster.status(other).leader not in (None, leader), "another one leads"
            )
            assert new.call("SET", "k", "after") == b"OK"
            # These commands wait in the socket of the old leader.
            old.send(b"GET k\r\nAPPEND k !\r\nGET k\r\n")
        assert old.replies(3) == [b"after", 6, b"after!"]
        assert new.call("GET", "k") == b"after!"


def test_no_node_stalls_under_writes_and_snapshots(start_cluster, tmp_path):
    """Steady nodes would tolerate a leader that blocks its event loop. These nodes replace it."""
    cluster = start_cluster(serve_options=["--max-raft-state=64KiB"])
    cluster.wait_until_caught_up()
    with (
        MachineStalls(tmp_path / "synced") as stalls,
        SteadyLoad(cluster.servers, Ledger(), "steady") as load,
    ):
        before = cluster.status(cluster.leader())
        load.wait_for_appends(3000)
        after = cluster.status(cluster.leader())
    assert after.snapshot_index > before.snapshot_index
    # Only a stall of the whole machine or its disk excuses an election, perhaps with split votes.
    excused = 3 * stalls.count_longer_than(before.election_timeout_ms / 2000)
    assert after.term - before.term <= excused


# --------------------------------------------------------------------- all nodes at once


def kill_all(cluster, name, rng):
    """Kills all nodes under load, starts them again, and checks what they have."""
    ledger = Ledger()
    with AppendLoad(cluster.servers, ledger, name) as load:

        def wait_for_appends(more):
            goal = load.done + more
            eventually(lambda: load.done >= goal, f"{more} more appends")

        wait_for_appends(rng.randint(300, 1500))
        killed_at = time.perf_counter()
        cluster.kill(*cluster.nodes)
        cluster.local.start()
        wait_for_appends(CLERKS)
        pause = time.perf_counter() - killed_at
        wait_for_appends(300)
    check_each_node(cluster, ledger, load.keys)
    acknowledged, unknown = len(ledger.acknowledged), len(ledger.unknown)
    print(f"{acknowledged} acknowledged, {unknown} unknown, a pause of {pause:.1f} s", flush=True)


def test_kill_all(start_cluster):
    kill_all(start_cluster(), "once", random.Random(1))


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_kill_all_twenty_times(start_cluster):
    cluster, rng = start_cluster(), random.Random(first_seed())
    for number in range(20):
        kill_all(cluster, f"round-{number}", rng)


# --------------------------------------------------------------------- full load


@contextmanager
def full_load(cluster):
    """Runs redis-benchmark with 50 connections on each node."""
    loads = [
        subprocess.Popen(
            [
                *("redis-benchmark", "-p", str(cluster.port(node)), "-c", "50", "-t", "set,get"),
                *("-n", "1000000", "-r", "100000", "-l", "-q"),
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        for node in cluster.nodes
    ]
    try:
        yield loads
    finally:
        for load in loads:
            load.kill()
            load.wait()


def watch_for_elections(cluster, *, seconds):
    leader = cluster.status(cluster.leader())
    began = time.perf_counter()
    with full_load(cluster) as loads:
        while time.perf_counter() - began < seconds:
            statuses = cluster.statuses().values()
            assert {status.term for status in statuses} <= {leader.term}
            assert all(load.poll() is None for load in loads), "an error reply ended the load"
            time.sleep(0.5)
    committed = cluster.status(leader.id).commit_index - leader.commit_index
    assert {cluster.status(node).term for node in cluster.nodes} == {leader.term}
    assert committed > 10 * seconds
    print(f"{committed} entries committed in {seconds:g} s of full load, in one term")


needs_redis_benchmark = pytest.mark.skipif(
    shutil.which("redis-benchmark") is None, reason="redis-benchmark is not installed (redis-tools)"
)


@pytest.mark.soak
@needs_redis_benchmark
def test_no_election_under_full_load(start_cluster):
    cluster = start_cluster(serve_options=PATIENT_FOLLOWERS)
    watch_for_elections(cluster, seconds=5)


@needs_redis_benchmark
@pytest.mark.soak
@pytest.mark.timeout(600)
def test_no_election_under_long_load(start_cluster):
    watch_for_elections(start_cluster(), seconds=300)
