"""The limit on processor time, in a run of pytest of its own."""

import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import time
import pytest

@pytest.mark.timeout(600)  # ten times 0.3 s is too little on a busy machine
@pytest.mark.processor(0.3)
def test_busy():
    while True:
        pass

@pytest.mark.timeout(600)  # ten times 0.3 s is too little on a busy machine
@pytest.mark.processor(0.3)
def test_waiting():
    time.sleep(1)

@pytest.mark.processor(0.05)
def test_waiting_for_ever():
    time.sleep(60)
"""


@pytest.fixture(scope="module")
def output(tmp_path_factory):
    path = tmp_path_factory.mktemp("timed") / "test_timed.py"
    path.write_text(TESTS)
    conftest = "from tests.support.processor_time import *\n"
    conftest += "def pytest_collection_modifyitems(items): limit_real_time(items)\n"
    (path.parent / "conftest.py").write_text(conftest)
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--rootdir", path.parent]
    ended = subprocess.run(
        [*command, "-c", Path(__file__).parents[2] / "pyproject.toml", path],
        capture_output=True,
        text=True,
        check=False,
    )
    return ended.stdout


@pytest.mark.long
def test_processor_time_counts_and_waiting_does_not(output):
    assert "Failed: it has used a processor for longer than it may" in output
    assert "2 failed, 1 passed" in output


@pytest.mark.long
def test_waiting_for_ever_ends_too(output):
    assert "Failed: Timeout (>0.5s)" in output
