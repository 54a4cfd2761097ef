import importlib

import pytest
from benchmarks import SUBJECTS
from scripts.reference import ROOT

PROGRAMS = [path for folder in SUBJECTS for path in (ROOT / "benchmarks" / folder).glob("*.py")]


@pytest.mark.parametrize("name", sorted(path.stem for path in PROGRAMS))
def test_program_is_found_by_its_name_and_fits_the_product(name):
    program = importlib.import_module(f"benchmarks.{name}")
    assert f"python -m benchmarks.{name}" in program.__doc__
