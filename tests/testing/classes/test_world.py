"""Runs have the faults that they promise, and their history would show a bug of the node."""

import os
import subprocess
import sys

import pytest
from tests.support.soak import first_seed
from tests.testing.classes.runs import Tally, client_of, failure_of

from quorate.node.features.local_calls import LocalCalls
from quorate.testing import Simulation

pytestmark = pytest.mark.long

CLIENTS = [client_of(Tally)] * 3


@pytest.mark.interpreted
def test_stale_query_is_found(monkeypatch):
    def confirm_without_the_leader(self):
        self._confirmed.update(self._behind_commands)
        self._behind_commands.clear()
        return False

    monkeypatch.setattr(LocalCalls, "_request_read_indexes", confirm_without_the_leader)
    failure = failure_of(Tally, *CLIENTS, nodes=3)
    assert failure.startswith("The calls are not linearizable")
    assert "\ncount('b') by adder" in failure


@pytest.mark.soak
@pytest.mark.parametrize("nodes", [3, 5])
def test_correct_class_passes_all_kinds_of_faults(nodes):
    seeds = range(first_seed(), first_seed() + 30)
    summary = Simulation().run(Tally, clients=CLIENTS, nodes=nodes, seeds=seeds)
    assert all(summary), summary


@pytest.mark.soak
def test_seed_gives_one_run_under_every_hash_seed():
    program = """
import hashlib
from tests.testing.classes.runs import Tally, client_of, run
world = run(Tally, *[client_of(Tally)] * 3, nodes=3, seconds=6, seed=3)
print(hashlib.sha256(repr(world.recorder.recording()).encode()).hexdigest())
"""
    outputs = {
        subprocess.check_output(
            [sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": seed}
        )
        for seed in "12"
    }
    assert len(outputs) == 1
