"""A short run of `python -m tests.archive.chaos`, and its evidence for gaps."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.archive.chaos.observer import Disk
from tests.cli.fake_servers import status


@pytest.mark.long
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


@pytest.mark.parametrize(
    ("changes", "snapshots_of_others", "spans"),
    [
        ({"snapshot_index": 150}, {140}, [[11, 200]]),
        ({"snapshot_index": 90, "pid": 2}, {90}, [[11, 200]]),
        ({"snapshot_index": 150}, {150}, [[11, 100], [151, 200]]),
        ({"snapshot_index": 150, "pid": 2}, set(), [[11, 100], [151, 200]]),
    ],
    ids=["own snapshot", "restart", "leader's snapshot", "snapshot after a restart"],
)
def test_only_a_skipped_part_of_the_log_excuses_a_gap(changes, snapshots_of_others, spans):
    disk = Disk(status(1, "", leader=2, snapshot_index=10, commit_index=100))
    disk.update(status(1, "", commit_index=200, **changes), snapshots_of_others)
    assert disk.spans == spans
