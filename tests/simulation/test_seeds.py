"""Random runs of whole clusters: the simulator checks that every promise is kept."""

from collections import Counter

import pytest

from quorate.testing.simulator.run import RunOptions, draw_options
from quorate.testing.simulator.world import World

SECONDS = 5
SEEDS = 10
CHURN_SEEDS = 20
"""With fewer seeds, a test might have no run in which a disk is lost: half of them lose none."""


def run_seeds(first_seed, count, *, churn=False):
    """Simulates some runs; returns how often each event happened in them."""
    counts = Counter()
    for seed in range(first_seed, first_seed + count):
        options = RunOptions(seed=seed, seconds=SECONDS, churn=churn)
        print(f"replay it with: {options.command}")
        world = World(options)
        report = world.run()
        counts.update(report.happened)
        counts.update(acknowledged=report.acknowledged, reads=report.reads)
        counts.update(unknown=report.unknown, leaders=report.leaders, changes=report.changes)
        counts.update(faults=sum(world.faults.values()))
    return counts


@pytest.mark.long
@pytest.mark.parametrize(
    "first_seed",
    [
        *range(1, 31, SEEDS),
        *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(31, 1001, SEEDS)),
    ],
)
def test_random_runs_pass(first_seed):
    counts = run_seeds(first_seed, SEEDS)
    # The runs prove something: clients got answers, and there were faults.
    assert counts["acknowledged"] >= 100 * SEEDS
    assert counts["reads"] >= 30 * SEEDS
    assert counts["leaders"] >= 2 * SEEDS
    assert counts["faults"] >= 5 * SEEDS
    assert counts["unknown"] >= SEEDS
    assert counts["snapshots taken"] >= 10 * SEEDS
    assert counts["states restored"] >= SEEDS


@pytest.mark.long
@pytest.mark.parametrize(
    "first_seed",
    [
        1,
        *(
            pytest.param(seed, marks=pytest.mark.soak)
            for seed in range(1 + CHURN_SEEDS, 541, CHURN_SEEDS)
        ),
    ],
)
def test_random_runs_with_churn_pass(first_seed):
    counts = run_seeds(first_seed, CHURN_SEEDS, churn=True)
    # Fewer appends than above: between two changes there may be no majority for a while.
    assert counts["acknowledged"] >= 75 * CHURN_SEEDS
    assert counts["reads"] >= 30 * CHURN_SEEDS
    assert counts["changes"] >= 4 * CHURN_SEEDS
    assert counts["servers refused"] >= CHURN_SEEDS
    assert counts["disks lost"] >= 1
    assert counts["states restored"] >= CHURN_SEEDS


@pytest.mark.long
@pytest.mark.parametrize(
    "first_seed",
    [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1 + SEEDS, 1001, SEEDS))],
)
def test_random_runs_with_upgrades_pass(first_seed):
    counts = Counter()
    for seed in range(first_seed, first_seed + SEEDS):
        options = draw_options(seed, seconds=6, upgrade=True)
        print(f"replay it with: {options.command}")
        world = World(options)
        counts.update(world.run().happened)
        counts.update(world.faults)
    assert counts["expiring keys read"] >= 10 * SEEDS
    assert counts["transactions"] >= 50 * SEEDS
    assert counts["end all leadership"] >= SEEDS // 5
    assert counts["job paused"] >= 10 * SEEDS


@pytest.mark.long
@pytest.mark.parametrize(
    "first_seed",
    [11, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(21, 101, SEEDS))],
)
def test_random_runs_with_users_pass(first_seed):
    counts = Counter()
    for seed in range(first_seed, first_seed + SEEDS):
        options = draw_options(seed, seconds=6, tempo=3, users=True)
        print(f"replay it with: {options.command}")
        counts.update(World(options).run().happened)
    for name in ("changes", "OK", "NOPERM", "NOAUTH", "WRONGPASS"):
        assert counts[f"users: {name}"] >= SEEDS, name
    assert counts["users: first passwords"] >= 1


@pytest.mark.long
@pytest.mark.parametrize(
    "first_seed",
    [11, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(21, 101, SEEDS))],
)
def test_random_runs_with_collections_pass(first_seed):
    counts = Counter()
    for seed in range(first_seed, first_seed + SEEDS):
        options = draw_options(seed, seconds=6, tempo=3, collections=True)
        print(f"replay it with: {options.command}")
        counts.update(World(options).run().happened)
    for name in ("list pop", "hash expire", "set pop", "zset pop", "large ones read", "OOM"):
        assert counts[f"collections: {name}"] >= SEEDS, name


@pytest.mark.long
@pytest.mark.parametrize(
    "first_seed",
    [11, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(21, 101, SEEDS))],
)
def test_random_runs_with_scripts_pass(first_seed):
    counts = Counter()
    for seed in range(first_seed, first_seed + SEEDS):
        options = draw_options(seed, seconds=6, tempo=3, scripts=True)
        print(f"replay it with: {options.command}")
        counts.update(World(options).run().happened)
    for name in ("finished", "undone", "refused"):
        assert counts[f"scripts: {name}"] >= SEEDS, name


def run_with_everything(seed):
    features = {"upgrade": True, "users": True, "collections": True, "scripts": True}
    World(draw_options(seed, seconds=6, tempo=3, slices=False, **features)).run()


@pytest.mark.long
@pytest.mark.parametrize("seed", [223, 679])
def test_login_at_a_new_cluster_that_stays_at_level_1(seed):
    """A follower had only the first entry, and took the cluster for one with users.

    It confirmed a login, and the writes of that connection were `malformed command` from then on.
    """
    run_with_everything(seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", [211, 399])
def test_deadline_behind_an_entry_that_waits_for_a_stalled_disk(seed):
    """The judge expected an entry for a deadline of which the leader could not know yet.

    The date itself is still checked then: seed 211 ends at such a moment.
    """
    run_with_everything(seed)
