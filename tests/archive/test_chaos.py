"""A short run of `python -m tests.archive.chaos`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.soak
@pytest.mark.processes
def test_each_fault_once(tmp_path):
    ended = subprocess.run(
        [sys.executable, "-m", "tests.archive.chaos", "--seconds=6", "--seed=1", "--moments=3"],
        cwd=Path(__file__).parents[2],
        env=os.environ | {"TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    if "is not in this checkout" in ended.stderr:
        pytest.skip(ended.stderr)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "restored by index: 3 of 3 have the noted digest" in ended.stdout
