"""The examples' own tests pass, and find the mistakes that users make.

Each mistake is an edit of a copy of the example. The copy's test then runs as it is.
"""

import importlib
import os
import sys

import pytest
from tests.examples.mistakes import MISTAKES
from tests.examples.terminals import files_of, programs_of
from tests.support.soak import new_seeds

from quorate.testing import SimulationError

pytestmark = pytest.mark.long

IN_CI = ("employer repeats a transfer without its key", "scheduler takes the next job from a set")


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Saves files, and returns a test function from one of them."""
    modules = []

    def load(files, module, function):
        for name, text in files.items():
            (tmp_path / name).write_text(text)
            modules.append(name.removesuffix(".py"))
        monkeypatch.syspath_prepend(tmp_path)
        return getattr(importlib.import_module(module), function)

    yield load
    for module in modules:
        sys.modules.pop(module, None)


def test_page_has_a_test_that_passes(load, simulation, monkeypatch):
    monkeypatch.setenv("QUORATE_SEEDS", "1")
    files = dict(zip(["counter.py", "test_total.py"], programs_of("index.md")[:2], strict=True))
    load(files, "test_total", "test_total_never_falls")(simulation)


@pytest.mark.parametrize("seed", new_seeds(5))
@pytest.mark.parametrize(
    ("example", "test"),
    [
        ("bank", "test_books_stay_right"),
        ("bank", "test_upgrade_node_by_node"),
        ("scheduler", "test_every_job_ends"),
    ],
)
def test_example_passes(load, simulation, monkeypatch, example, test, seed):
    monkeypatch.setenv("QUORATE_SEED", os.environ.get("QUORATE_SEED", str(seed)))
    load(files_of(example), f"test_{example}", test)(simulation)


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name in IN_CI else pytest.mark.soak) for name in MISTAKES],
)
def test_mistake_is_found(load, simulation, name):
    mistake = MISTAKES[name]
    test = load(mistake.planted(), f"test_{mistake.example}", mistake.test)
    with pytest.raises(SimulationError, match=mistake.report):
        test(simulation)


@pytest.mark.parametrize(
    ("example", "test"),
    [
        ("bank", "test_key_belongs_to_one_transfer"),
        ("scheduler", "test_expired_lease_goes_to_another_worker"),
    ],
)
def test_example_passes_without_a_node(load, example, test):
    load(files_of(example), f"test_{example}", test)()
