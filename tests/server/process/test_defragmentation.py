"""When a server defragments, and that its process shrinks."""

import pytest
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually

from quorate.server.process.defragmentation import MemoryUse, RunSchedule
from quorate.wire.resp_limits import MIB

DAY_S = 86_400


def use(resident, content=10, limit=256, *, is_walked=False):
    return MemoryUse(resident * MIB, 50 * MIB, content * MIB, limit * MIB, is_walked)


def futile_runs(use_at, seconds=range(100)):
    """Returns when runs begin, if none of them frees anything."""
    schedule, runs = RunSchedule(), []
    for now_s in seconds:
        if schedule.check(use_at(now_s), now_s):
            schedule.record_run(use_at(now_s), use_at(now_s), now_s)
            runs.append(now_s)
    return runs


@pytest.mark.parametrize(
    ("steady", "runs"),
    [
        (use(75), []),
        (use(1_500, 1_000, 4_096), []),
        (use(120), [5]),
        (use(200), [0]),
        (use(200, limit=0), [5]),
        (use(235, 160), [0]),
    ],
)
def test_a_large_excess_gets_one_run_and_at_once_if_memory_is_scarce(steady, runs):
    assert futile_runs(lambda _: steady) == runs


def test_a_run_after_a_long_command_lets_no_write_time_out():
    assert [use(200).hold_s(rested_s) for rested_s in (0.01, 60)] == [0.01, 1]
    assert use(170).hold_s(60) == 0.08
    assert use(120).hold_s(60) == 0.02


def test_a_short_excess_gets_no_run():
    assert futile_runs(lambda now_s: use(120 if now_s % 4 else 70)) == []


def test_a_further_excess_gets_a_further_run():
    assert futile_runs(lambda now_s: use(160 if now_s < 3 else 180)) == [0, 3]


def test_a_run_follows_a_snapshot_that_kept_deleted_data():
    assert futile_runs(lambda now_s: use(120, is_walked=now_s < 30)) == [30]
    assert futile_runs(lambda now_s: use(200, is_walked=now_s < 3)) == [0, 5]


def test_futile_runs_become_rare_while_data_comes_and_goes():
    runs = futile_runs(lambda now_s: use(140, 10 + now_s % 8), range(0, DAY_S, 7))
    assert len(runs) < 20


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.fresh_processes
def test_process_follows_the_data_down(tmp_path):
    """A node of 256 MiB died with 10 MiB of data: each batch left a few records in every pool."""
    options = ("--memory=256MiB", "--command-timeout-s=60")
    with ProcessCluster(tmp_path, nodes=1, serve_options=options) as cluster:
        cluster.start()
        with cluster.redis(1) as client:
            for size in (470, 440, 410, 380, 350, 320, 290, 260, 800, 20_000):
                names = [f"{size}:{n}" for n in range(27 * MIB // (size + 140))]
                for first in range(0, len(names), 200):
                    client.mset(dict.fromkeys(names[first : first + 200], bytes(size)))
                del names[::20]
                for first in range(0, len(names), 2_000):
                    client.delete(*names[first : first + 2_000])
            eventually(lambda: client.info()["mem_fragmentation_ratio"] < 2, "a smaller process")
            assert client.info()["used_memory_peak"] < 256 * MIB


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize("mebibytes", [100, 300])
@pytest.mark.fresh_processes
def test_purge_returns_an_excess_that_is_tolerated(tmp_path, mebibytes):
    with ProcessCluster(tmp_path, nodes=1, serve_options=["--memory=4GiB"]) as cluster:
        cluster.start()
        with cluster.redis(1) as client:
            for number in range(mebibytes):
                client.setrange(str(number), MIB, "x")
                client.setrange(str(number), 0, "x")
            client.delete(*map(str, range(0, 100, 5)))
            before = client.info()["used_memory_rss"]
            assert client.memory_purge()
            eventually(lambda: not client.info()["active_defrag_running"], "the end of the run")
            assert client.info()["used_memory_rss"] < before - 10 * MIB
            assert {client.bitcount(key) for key in client.scan_iter()} == {8}


@pytest.mark.processes
@pytest.mark.soak
@pytest.mark.fresh_processes
def test_install_returns_the_pages_of_the_old_state(tmp_path):
    """Short values cannot reuse the memory of long ones, so the process held room for both."""
    options = ("--memory=4GiB", "--max-raft-state=16MiB", "--command-timeout-s=60")
    with ProcessCluster(tmp_path, serve_options=options) as cluster:
        cluster.start()
        leader, follower = cluster.leader(), cluster.followers()[0]
        with cluster.redis(leader) as client:
            for number in range(120):
                client.setrange(f"long:{number}", MIB, "x")
            cluster.wait_until_caught_up()
            before = cluster.memory_bytes(follower)
            with cluster.paused(follower):
                for first in range(0, 200_000, 500):
                    client.mset(dict.fromkeys(range(first, first + 500), bytes(450)))
                client.delete(*(f"long:{number}" for number in range(120)))
                goal = cluster.status(leader).last_applied
                client.execute_command("QUORATE.SNAPSHOT")
                eventually(lambda: cluster.status(leader).snapshot_index >= goal, "a snapshot")
        cluster.wait_until_caught_up()
        with cluster.redis(follower) as client:
            assert client.info()["used_memory_peak"] < before + 70 * MIB
