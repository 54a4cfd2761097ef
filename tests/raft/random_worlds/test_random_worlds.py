"""Random schedules with all kinds of faults, and the invariants that must hold in them.

One seed gives one world: a cluster, a climate (how often each event happens), and a history. In the
first phase there are faults, and the invariants are checked after each step. Then all faults stop,
and progress must follow within a bounded time. The name of a failing test is its replay:
`pytest "tests/raft/random_worlds/test_random_worlds.py::NAME"`. Each kind of world has one seed in
CI, and new seeds in `make soak`, whose replay also needs the printed `--soak-seed`.
`QUORATE_WORLDS=1000` tries that many.
"""

import os
import random

import pytest
from tests.raft.cluster import RaftCluster
from tests.raft.random_worlds import churn
from tests.raft.random_worlds.worlds import SETTINGS, World, first_disks
from tests.support.soak import new_seeds

pytestmark = pytest.mark.long

WORLDS = int(os.environ.get("QUORATE_WORLDS", "4"))
SEEDS = [0, *new_seeds(WORLDS - 1)]
STEPS = 5000


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("start", ["empty", "compacted", "mixed"])
@pytest.mark.parametrize("size", [1, 3, 5])
@pytest.mark.parametrize("kind", SETTINGS)
def test_random_worlds(kind, size, start, seed):
    rng = random.Random(f"{kind} {size} {start} {seed}")
    cluster = RaftCluster(
        size,
        settings=SETTINGS[kind],
        seed=seed,
        disks=first_disks(rng, size, start),
        slow_disks=True,
    )
    world = World(rng, cluster, committed_before=0 if start == "empty" else 10)
    for _ in range(STEPS):
        world.step()
    world.heal()
    world.progress()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("start", ["empty", "compacted", "mixed"])
@pytest.mark.parametrize("size", [1, 3, 4])
@pytest.mark.parametrize("kind", churn.KINDS)
def test_nor_while_servers_come_and_go(kind, size, start, seed):
    churn.live(kind, size, start, seed)
