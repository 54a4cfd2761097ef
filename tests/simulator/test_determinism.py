"""One seed gives one run, also when Python hashes strings differently."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

SCRIPT = """
import sys
import msgspec
from quorate.simulator.settings import RunOptions
from quorate.verification.swarm.runs import simulate

options = dict.fromkeys(sys.argv[2:], True)
result = simulate(RunOptions(seed=int(sys.argv[1]), seconds=3, **options))
print(msgspec.json.encode((result.report, result.rare_events)).decode())
"""


def run_with_hash_seed(hash_seed, *arguments):
    return subprocess.run(
        [sys.executable, "-c", SCRIPT, *arguments],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        check=True,
        text=True,
    ).stdout


@pytest.mark.parametrize(
    "options",
    [
        ["churn"],
        ["upgrade"],
        ["users", "collections", "scripts", "redis_clients"],
        pytest.param(["queues"], marks=pytest.mark.soak),
        pytest.param(["coordination"], marks=pytest.mark.soak),
    ],
)
def test_seed_determines_the_run(options):
    run = run_with_hash_seed("1", "7", *options)
    assert run == run_with_hash_seed("2", "7", *options)
    assert run != run_with_hash_seed("1", "8", *options)


def test_collector_of_lua_does_not_decide_where_slices_end():
    """Its number of steps depends on addresses, and each step drew from the seed's generator."""
    runs = {run_with_hash_seed(hash_seed, "4", "scripts", "slices") for hash_seed in "12"}
    assert len(runs) == 1
