"""Random runs of whole clusters: the simulator checks that every promise is kept."""

from collections import Counter
from functools import partial

import pytest
from tests.support.soak import first_seed

from quorate.simulator.settings import RunOptions, draw_options
from quorate.verification.swarm.world import World

pytestmark = pytest.mark.long


SPARE_SEEDS = 50
"""The most runs that a soak batch may add to reach its event counts."""


class Batch:
    """The seeds of one test, and the spare seeds that it uses if some event was too rare."""

    def __init__(self, seeds, spares=()):
        self.seeds, self.spares, self.size = seeds, spares, len(seeds)

    def check(self, options_of, *, per_run=None, in_total=None):
        """Simulates the runs, which prove something only if these events happen often enough.

        New seeds can be uneventful by chance, so the soak adds runs. Every run must pass.
        """
        wanted = Counter(in_total)
        wanted.update({event: count * self.size for event, count in (per_run or {}).items()})
        counts = run_all(options_of(seed=seed) for seed in self.seeds)
        for seed in self.spares:
            if wanted - counts:
                counts += run_all([options_of(seed=seed)])
        assert not wanted - counts
        return counts


def batches(in_ci, *, in_soak, size=10):
    """Parametrizes a test with fixed seeds for CI, and with `in_soak` batches of new seeds."""
    cases = [pytest.param(Batch(in_ci), id=f"{in_ci[0]} to {in_ci[-1]}")]
    marks = [pytest.mark.soak, pytest.mark.processor(900)]  # a rare run takes minutes
    step = size + SPARE_SEEDS
    for offset in range(0, in_soak * step, step):
        seeds = range(first_seed() + offset, first_seed() + offset + step)
        batch = Batch(seeds[:size], spares=seeds[size:])
        cases.append(pytest.param(batch, id=f"new+{offset}", marks=marks))
    return pytest.mark.parametrize("batch", cases)


def once_each(workload, *events):
    return {f"{workload}: {event}": 1 for event in events}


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


@batches(range(1, 6), in_soak=100)
def test_random_runs_pass(batch):
    calls = {"acknowledged": 100, "reads": 30, "unknown": 1}
    events = {"leaders": 2, "faults": 5, "snapshots taken": 10, "states restored": 1}
    batch.check(partial(RunOptions, seconds=5), per_run=calls | events)


@batches(range(2, 11, 4), in_soak=27, size=20)
def test_random_runs_with_churn_pass(batch):
    # Fewer appends than with fixed members: between two changes there may be no majority.
    calls = {"acknowledged": 75, "reads": 30}
    events = {"changes": 4, "servers refused": 1, "states restored": 1}
    options = partial(RunOptions, seconds=5, churn=True)
    batch.check(options, per_run=calls | events, in_total={"disks lost": 1})


@batches(range(1, 4), in_soak=30)
def test_random_runs_in_zones_pass(batch):
    options = partial(RunOptions, seconds=5, churn=True, zones=True, redis_clients=True)
    batch.check(options, in_total={"early commits": 20, "changes": 3})


@batches(range(1, 6), in_soak=100)
def test_random_runs_with_upgrades_pass(batch):
    options = partial(draw_options, seconds=6, upgrade=True)
    counts = batch.check(
        options, per_run={"transactions": 50}, in_total={"end all leadership": batch.size // 5}
    )
    # These vary widely: a run may have no slices, or hardly a leader. Busier runs fill the gap.
    wanted = Counter({"expiring keys read": 10 * batch.size, "job paused": 10 * batch.size})
    for seed in (*batch.seeds, *batch.spares):
        if wanted - counts:
            counts += run_all([options(1000 + seed, slices=True, tempo=3)])
    assert not wanted - counts


@batches(range(11, 14), in_soak=9)
def test_random_runs_with_users_pass(batch):
    options = partial(draw_options, seconds=6, tempo=3, users=True)
    events = once_each("users", "changes", "OK", "NOPERM", "NOAUTH", "WRONGPASS")
    batch.check(options, per_run=events, in_total={"users: first passwords": 1})


@batches(range(11, 14), in_soak=9)
def test_random_runs_with_collections_pass(batch):
    options = partial(draw_options, seconds=6, tempo=3, collections=True)
    events = ("list pop", "hash expire", "set pop", "zset pop", "shrunk for packing", "OOM")
    batch.check(options, per_run=once_each("collections", *events))


@batches(range(8, 10), in_soak=10)
def test_random_runs_upgrade_existing_collections(batch):
    options = partial(draw_options, seconds=6, tempo=3, collections=True, upgrade=True)
    batch.check(options, in_total={"collections: from level 9": 6})


@batches(range(11, 14), in_soak=9)
def test_random_runs_with_scripts_pass(batch):
    options = partial(draw_options, seconds=6, tempo=3, scripts=True)
    batch.check(options, per_run=once_each("scripts", "finished", "undone", "refused"))


@batches(range(1, 3), in_soak=9)
def test_random_runs_with_the_proxy_pass(batch):
    options = partial(draw_options, seconds=4, tempo=3, upgrade=False, proxy=True)
    of_proxy = once_each("proxy", "jobs popped", "transactions", "clients that left during a call")
    of_libraries = once_each("libraries", "pushes", "jobs moved", "entries read")
    batch.check(
        options,
        per_run=of_proxy | of_libraries | once_each("long runs", "pushes"),
        in_total=once_each("libraries", "kills with open takes", "takes recovered")
        | once_each("outages", "outages", "late messages"),
    )


@batches(range(14, 16), in_soak=9)
def test_random_runs_with_queues_pass(batch):
    options = partial(draw_options, seconds=4, tempo=3, upgrade=False, queues=True)
    events = ("jobs popped", "pops abandoned", "messages received", "entries acknowledged")
    events += ("jobs popped in sessions", "cached values checked", "own writes checked")
    counts = batch.check(options, per_run=once_each("queues", *events, "subscribers resumed"))
    assert counts["queues: subscribers resumed"] > counts["queues: gaps reported"]


def test_last_jobs_are_written_through_members():
    """Each attempt at a server outside the cluster would use up 6 s of the time to heal."""
    options = draw_options(308644588, seconds=4, tempo=3, upgrade=False, zones=False, queues=True)
    assert options.churn
    run_all([options])


@batches(range(4, 5), in_soak=9)
def test_random_runs_with_coordination_pass(batch):
    options = partial(draw_options, seconds=3, tempo=3, upgrade=False, coordination=True)
    of_locks = ("grants after a wait", "fenced writes", "fenced writes refused", "leaders observed")
    of_feeds = ("changes read", "listings", "mirrors updated", "changes consumed")
    events = (*of_locks, *of_feeds, "releases", "clients killed", "clients paused")
    batch.check(options, per_run=once_each("coordination", *events))


def test_run_has_its_least_number_of_operations():
    counts = run_all([draw_options(1, seconds=1, operations=500, without=("clerk-1", "clerk-2"))])
    assert counts["acknowledged"] + counts["reads"] >= 500
