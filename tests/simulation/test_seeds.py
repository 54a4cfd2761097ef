"""Random runs of whole clusters: the simulator checks that every promise is kept."""

from collections import Counter

import pytest

from quorate.testing.simulator.settings import RunOptions, draw_options
from quorate.testing.simulator.world import World

pytestmark = pytest.mark.long


def batches(in_ci, *, size, last, first=1):
    """Returns ranges of seeds: a short one for CI, and batches up to a last seed for the soak."""
    soak = (range(seed, seed + size) for seed in range(first, last, size))
    cases = [pytest.param(seeds, marks=pytest.mark.soak) for seeds in soak]
    return pytest.mark.parametrize(
        "seeds", [in_ci, *cases], ids=lambda seeds: f"{seeds[0]} to {seeds[-1]}"
    )


def run_all(all_options):
    """Simulates some runs; returns how often each event happened in them."""
    counts = Counter()
    for options in all_options:
        print(f"replay it with: {options.command}")
        world = World(options)
        report = world.run()
        counts.update(report.happened)
        counts.update(acknowledged=report.acknowledged, reads=report.reads)
        counts.update(unknown=report.unknown, leaders=report.leaders, changes=report.changes)
        counts.update(world.faults, faults=sum(world.faults.values()))
    return counts


@batches(range(1, 6), size=10, last=1000)
def test_random_runs_pass(seeds):
    counts = run_all(RunOptions(seed=seed, seconds=5) for seed in seeds)
    # The runs prove something: clients got answers, and there were faults.
    assert counts["acknowledged"] >= 100 * len(seeds)
    assert counts["reads"] >= 30 * len(seeds)
    assert counts["leaders"] >= 2 * len(seeds)
    assert counts["faults"] >= 5 * len(seeds)
    assert counts["unknown"] >= len(seeds)
    assert counts["snapshots taken"] >= 10 * len(seeds)
    assert counts["states restored"] >= len(seeds)


# Half of the runs lose no disk, so a smaller batch might lose none at all.
@batches(range(3, 8, 2), size=20, last=540)
def test_random_runs_with_churn_pass(seeds):
    counts = run_all(RunOptions(seed=seed, seconds=5, churn=True) for seed in seeds)
    # Fewer appends than with fixed members: between two changes there may be no majority.
    assert counts["acknowledged"] >= 75 * len(seeds)
    assert counts["reads"] >= 30 * len(seeds)
    assert counts["changes"] >= 4 * len(seeds)
    assert counts["servers refused"] >= len(seeds)
    assert counts["disks lost"] >= 1
    assert counts["states restored"] >= len(seeds)


@batches(range(1, 6), size=10, last=1000)
def test_random_runs_with_upgrades_pass(seeds):
    counts = run_all(draw_options(seed, seconds=6, upgrade=True) for seed in seeds)
    assert counts["transactions"] >= 50 * len(seeds)
    assert counts["end all leadership"] >= len(seeds) // 5
    # These vary widely: a run may have no slices, or hardly a leader. Busier runs fill the gap.
    wanted = Counter({"expiring keys read": 10 * len(seeds), "job paused": 10 * len(seeds)})
    for seed in seeds:
        if wanted - counts:
            busier = draw_options(1000 + seed, seconds=6, upgrade=True, slices=True, tempo=3)
            counts += run_all([busier])
    assert not wanted - counts


@batches(range(11, 14), size=10, first=11, last=100)
def test_random_runs_with_users_pass(seeds):
    counts = run_all(draw_options(seed, seconds=6, tempo=3, users=True) for seed in seeds)
    for name in ("changes", "OK", "NOPERM", "NOAUTH", "WRONGPASS"):
        assert counts[f"users: {name}"] >= len(seeds), name
    assert counts["users: first passwords"] >= 1


@batches(range(11, 14), size=10, first=11, last=100)
def test_random_runs_with_collections_pass(seeds):
    counts = run_all(draw_options(seed, seconds=6, tempo=3, collections=True) for seed in seeds)
    for name in ("list pop", "hash expire", "set pop", "zset pop", "shrunk for packing", "OOM"):
        assert counts[f"collections: {name}"] >= len(seeds), name


@batches(range(8, 10), size=10, first=11, last=110)
def test_random_runs_upgrade_existing_collections(seeds):
    options = {"seconds": 6, "tempo": 3, "collections": True, "upgrade": True}
    counts = run_all(draw_options(seed, **options) for seed in seeds)
    assert counts["collections: filled before packing"] >= 4


@batches(range(11, 14), size=10, first=11, last=100)
def test_random_runs_with_scripts_pass(seeds):
    counts = run_all(draw_options(seed, seconds=6, tempo=3, scripts=True) for seed in seeds)
    for name in ("finished", "undone", "refused"):
        assert counts[f"scripts: {name}"] >= len(seeds), name


@batches(range(1, 3), size=10, first=11, last=100)
def test_random_runs_with_the_proxy_pass(seeds):
    options = {"seconds": 4, "tempo": 3, "upgrade": False, "proxy": True}
    counts = run_all(draw_options(seed, **options) for seed in seeds)
    for name in ("jobs popped", "transactions", "clients that left during a call"):
        assert counts[f"proxy: {name}"] >= len(seeds), name
    for name in ("pushes", "jobs moved", "entries read"):
        assert counts[f"libraries: {name}"] >= len(seeds), name


@batches(range(14, 16), size=10, first=11, last=100)
def test_random_runs_with_queues_pass(seeds):
    options = {"seconds": 4, "tempo": 3, "upgrade": False, "queues": True}
    counts = run_all(draw_options(seed, **options) for seed in seeds)
    events = ("jobs popped", "pops abandoned", "messages received", "entries acknowledged")
    for name in (*events, "jobs popped in sessions", "cached values checked", "own writes checked"):
        assert counts[f"queues: {name}"] >= len(seeds), name


@batches(range(4, 5), size=10, first=11, last=100)
def test_random_runs_with_coordination_pass(seeds):
    options = {"seconds": 3, "tempo": 3, "upgrade": False, "coordination": True}
    counts = run_all(draw_options(seed, **options) for seed in seeds)
    of_locks = ("grants after a wait", "fenced writes", "fenced writes refused", "leaders observed")
    of_feeds = ("changes read", "listings", "mirrors updated", "changes consumed")
    for name in (*of_locks, *of_feeds, "releases", "clients killed", "clients paused"):
        assert counts[f"coordination: {name}"] >= len(seeds), name


def test_run_has_its_least_number_of_operations():
    counts = run_all([draw_options(1, seconds=1, operations=500, without=("clerk-1", "clerk-2"))])
    assert counts["acknowledged"] + counts["reads"] >= 500
