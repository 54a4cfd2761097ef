import importlib

import pytest
from benchmarks import SUBJECTS
from scripts.reference import ROOT

PROGRAMS = sorted(
    f"benchmarks.{folder}.{path.stem}"
    for folder in SUBJECTS
    for path in (ROOT / "benchmarks" / folder).glob("*.py")
)


@pytest.mark.parametrize("name", PROGRAMS)
def test_program_is_found_by_its_name_and_fits_the_product(name):
    program = importlib.import_module(name)
    assert f"python -m {name}" in program.__doc__
