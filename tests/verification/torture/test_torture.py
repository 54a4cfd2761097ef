"""Whole runs with real processes."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.soak import first_seed

from quorate.verification.torture.report import TortureSettings, render_text
from quorate.verification.torture.runner import TortureRunner

pytestmark = pytest.mark.processes


def run_command(directory, *, seconds, nodes, seed):
    """Runs `quorate torture`, which must pass, and returns its output."""
    page = directory / "torture.html"
    ended = subprocess.run(
        [
            *(sys.executable, "-m", "quorate.cli", "torture", "--directory", directory / "cluster"),
            *(f"--seconds={seconds}", f"--nodes={nodes}", f"--seed={seed}", "--report", page),
        ],
        capture_output=True,
        text=True,
        timeout=seconds + 300,
        check=False,
    )
    print(ended.stdout)
    assert ended.stderr == ""
    assert ended.returncode == 0
    assert ended.stdout.splitlines()[-2].startswith("PASSED")
    assert page.stat().st_size < 500_000
    return ended.stdout


def acknowledged_calls(output):
    found = re.search(r"([\d,]+)  calls acknowledged", output)
    assert found is not None
    return int(found[1].replace(",", ""))


@pytest.mark.long
def test_short_run(tmp_path):
    output = run_command(tmp_path, seconds=15, nodes=3, seed=1)
    assert re.search(r"\d s  kill -9 of node", output)
    assert re.search(r"\d s  node \d .*(partitioned|reach)", output)
    assert acknowledged_calls(output) > 500


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("nodes", [3, 5])
def test_long_run(tmp_path, nodes):
    output = run_command(tmp_path, seconds=600, nodes=nodes, seed=first_seed() + nodes)
    assert acknowledged_calls(output) > 100_000
    for kind in ("kill -9 of all", "lost data", "failing sync", "full disk", "isolated leader"):
        assert re.search(rf"^{kind} +\d", output, re.MULTILINE), kind


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("plant", "seed", "error"),
    [
        ("replica_plants:read_before_index_applied", 3, "not linearizable"),
        ("replica_plants:duplicates_not_detected", 3, "duplicated|not linearizable"),
        (
            "replica_plants:timed_out_write_not_executed",
            3,
            "although reported as not executed",
        ),
        ("storage_plants:log_not_synced", 3, "lost|not linearizable"),
        # Seed 24 begins with a failing sync, which a slow machine would not reach with seed 3.
        ("storage_plants:failed_syncs_ignored", 24, "still running after its disk failed"),
    ],
)
async def test_planted_bug_is_found(tmp_path, monkeypatch, plant, seed, error):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]))
    monkeypatch.setenv("QUORATE_COMPILE", "0")  # compiled code cannot be patched
    program = (sys.executable, "-m", "tests.verification.torture.planted_server", plant)
    settings = TortureSettings(seconds=60, nodes=3, seed=seed, directory=tmp_path, program=program)
    runner = TortureRunner(settings, lambda at_s, text: print(f"{at_s:6.1f} s  {text}"))
    result = await runner.run()
    text = render_text(result)
    print(text)
    assert not result.has_passed
    assert re.search(rf"^ +[1-9]\d*  .*({error})|^node \d .*({error})", text, re.MULTILINE)
