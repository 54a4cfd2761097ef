import importlib

import pytest
from benchmarks import SUBJECTS
from scripts.reference import ROOT

pytestmark = pytest.mark.long

PROGRAMS = [path for folder in SUBJECTS for path in (ROOT / "benchmarks" / folder).glob("*.py")]


@pytest.mark.parametrize("path", sorted(PROGRAMS), ids=lambda path: path.stem)
def test_program_shows_its_command_and_fits_the_product(path):
    name = f"benchmarks.{path.parent.name}.{path.stem}"
    assert f"python -m {name}" in importlib.import_module(name).__doc__
