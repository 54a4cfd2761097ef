"""`quorate swarm`: what it prints of runs that pass, and of one that fails."""

import re
import shlex

import pytest
from click.testing import CliRunner
from tests.planted_bugs.plants import raft_plants

from quorate.verification.swarm.command import swarm


def run_swarm(*arguments):
    return CliRunner().invoke(swarm, [str(argument) for argument in arguments])


@pytest.mark.interpreted
@pytest.mark.long
def test_summary_of_several_runs():
    result = run_swarm(
        "--seeds", 3, "--first-seed", 5, "--seconds", 2, "--no-upgrade", "--foundings", 0
    )
    assert result.exit_code == 0, result.output
    assert re.search(r"operations acknowledged +[\d,]+ +[\d,]+ +[\d,]+\n", result.output)
    assert re.search(r"\nfaults +times +in runs\nkill ", result.output)
    assert re.search(r"\na leader steps down +\d+ +\d\n", result.output)
    assert "\n3 runs, " in result.output
    assert result.output.endswith("\nPASS\n")


@pytest.mark.long
def test_page_is_written(tmp_path):
    page = tmp_path / "run.html"
    result = run_swarm(
        "--first-seed", 5, "--seconds", 1, "--no-upgrade", "--foundings", 0, "--record", page
    )
    assert result.exit_code == 0, result.output
    assert f"a page on seed 5: {page}" in result.output
    assert "seed 5" in page.read_text("utf-8")


@pytest.mark.long
def test_unwritable_page_is_an_error(tmp_path):
    page = tmp_path / "missing" / "run.html"
    result = run_swarm(
        "--first-seed", 5, "--seconds", 1, "--no-upgrade", "--foundings", 0, "--record", page
    )
    assert "cannot write the page" in str(result.exception)


@pytest.mark.long
@pytest.mark.interpreted
def test_failed_run_is_reduced_and_replayed(monkeypatch):
    raft_plants.vote_not_persisted(monkeypatch)
    result = run_swarm("--first-seed", 7, "--seconds", 20, "--tempo", 2)
    assert result.exit_code == 1, result.output
    assert "seed 7 FAILED after " in result.output
    assert "InvariantError at durable_record.py:" in result.output
    assert "\nFAIL: 1 of 1\n" in result.output
    (_, command) = re.findall(r"replay it with: quorate swarm (.*)", result.output)
    replayed = run_swarm(*shlex.split(command))
    assert replayed.exit_code == 1, replayed.output
    (_, reduced) = re.findall(r"InvariantError at .*", result.output)
    assert reduced in replayed.output


def test_unknown_fault_is_refused():
    result = run_swarm("--seconds", 1, "--without", "coffee")
    assert result.exit_code == 2
    assert "coffee" in result.output
