"""Every test belongs to a stage, and no stage overlooks a file that contains one of its tests."""

import itertools
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.ci import TESTS
from tests.support.stages import STAGES, is_in_stage, may_have_tests

ROOT = Path(__file__).parents[2]
MARKERS = ("interpreted", "long", "machines", "processes", "serial", "skipif", "smoke")
COMBINATIONS = [
    set(each)
    for count in range(len(MARKERS) + 1)
    for each in itertools.combinations(MARKERS, count)
]


def marks(names):
    return [f"pytest.mark.{name}" for name in names]


def test_ci_runs_each_test_outside_the_soak():
    in_ci = {stage.tests or "compiled" for stage in TESTS}
    for markers in COMBINATIONS:
        assert any(is_in_stage(markers, stage) for stage in in_ci), markers
        assert not any(is_in_stage(markers | {"soak"}, stage) for stage in STAGES)


@pytest.mark.long
@pytest.mark.parametrize("stage", STAGES)
def test_stage_imports_each_file_with_one_of_its_tests(stage):
    for markers in filter(lambda markers: is_in_stage(markers, stage), COMBINATIONS):
        on_one_line = f"pytestmark = [{', '.join(marks(markers))}]"
        on_the_test = "".join(f"@{mark}\n" for mark in marks(markers))
        for source in (on_one_line, on_the_test):
            assert may_have_tests(f"{source}\n@pytest.mark.soak\ndef test_other(): [\n]", stage)


@pytest.mark.parametrize(
    ("stage", "names"),
    [("quick", ["long"]), ("quick", ["processes"]), ("compiled", ["machines"]), ("serial", [])],
)
def test_stage_skips_a_file_whose_markers_exclude_it(stage, names):
    assert not may_have_tests("pytestmark = [\n" + ",\n".join(marks(names)) + "\n]", stage)


@pytest.mark.long
@pytest.mark.parametrize(
    "start",
    ["@getattr(pytest.mark, 'serial')", f"'''\npytestmark = {marks(['serial'])[0]}\n'''"],
    ids=["from a helper", "only in a string"],
)
def test_file_whose_text_misleads_is_rejected(tmp_path, start):
    (tmp_path / "test_it.py").write_text(f"import pytest\n{start}\ndef test_it(): pass")
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.support.stages"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.returncode == pytest.ExitCode.USAGE_ERROR
    assert "has the marker `serial`" in ended.stderr
