"""The soak's seeds, in pytest runs of their own."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

CONFTEST = """
from hypothesis import settings

pytest_plugins = ["_hypothesis_pytestplugin", "tests.support.soak"]
settings.register_profile("night", max_examples=5)
"""
TESTS = """
import pytest
from hypothesis import given, strategies
from tests.support.soak import new_seeds

@pytest.mark.parametrize("seed", new_seeds(2))
def test_seed(seed):
    pytest.fail(f"drew {seed}")

@given(strategies.binary(min_size=8))
def test_example(data):
    print(f"example={data.hex()}")
"""


def run_soak(directory, *options):
    """Returns the printed first seed, and Hypothesis's examples."""
    variables = {name: value for name, value in os.environ.items() if name != "SOAK_SEED"}
    variables |= {
        "CI": "true",
        "PYTEST_ADDOPTS": "",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTHONPATH": str(Path(__file__).parents[2]),
    }
    command = [sys.executable, "-m", "pytest", "-qs", "--hypothesis-profile=night", *options]
    output = subprocess.run(
        command, cwd=directory, env=variables, stdout=subprocess.PIPE, text=True, check=False
    ).stdout
    at_start, at_end = map(int, re.findall(r"--soak-seed=(\d+)", output))
    assert at_start == at_end
    assert f"test_seed[new+1] - Failed: drew {at_start + 1}" in output
    return at_start, re.findall(r"example=(\w+)", output)


@pytest.mark.long
def test_each_run_has_new_seeds_and_can_be_replayed(tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_drawn.py").write_text(TESTS)
    (seed, examples), (other_seed, other_examples) = run_soak(tmp_path), run_soak(tmp_path)
    assert seed != other_seed
    assert examples != other_examples
    assert run_soak(tmp_path, f"--soak-seed={seed}") == (seed, examples)
