"""How one test runs: failures, result lines, clocks and seeds; and how tests are chosen."""

import json
import os
import signal
import subprocess
import sys
import time
from operator import ne
from pathlib import Path

import pytest

from quorate.lab.environment.world import (
    SECOND_US,
    CheckFailedError,
    Edition,
    Lab,
    PartResult,
    Scenario,
)
from quorate.lab.runner import ClockKind, run_scenario
from quorate.lab.suite import ON_REQUEST, SCENARIOS, choose, find
from quorate.simulator.machines.tasks import Future

ROOT = Path(__file__).parents[2]


def outcome_of(run):
    scenario = Scenario(name="TestStory2A", part="2A", variant="production", run=run)
    played = run_scenario(scenario, seed=1, clock=ClockKind.VIRTUAL, edition=Edition.Y2018)
    return played.outcome


# --------------------------------------------------------------------- failures


def test_failed_check_keeps_its_words():
    async def run(world):
        world.begin("Test (2A): story")
        await world.sleep(1_500)
        raise CheckFailedError("expected one leader, got none")

    outcome = outcome_of(run)
    assert outcome.failure == "expected one leader, got none"
    assert outcome.lines == ["Test (2A): story ..."]
    assert outcome.duration_us == 1_500_000


def test_passed_parts_keep_their_lines():
    async def run(world):
        for number in (1, 2):
            world.begin(f"Test: part {number} (3A)")
            if number == 2:
                raise CheckFailedError("no")
            await world.sleep(1_000)
            world.end(Lab.KEY_VALUE, servers=5, operations=2)

    assert outcome_of(run).lines == [
        "Test: part 1 (3A) ...",
        "  ... Passed --   1.0  5     0    2",
        "Test: part 2 (3A) ...",
    ]


def test_failed_assertion_has_traceback():
    async def run(world):
        await world.sleep(1)
        assert world.tasks.now < 0, "planted"

    outcome = outcome_of(run)
    assert outcome.failure is not None
    assert "planted" in outcome.failure
    assert "in run" in outcome.details


def test_other_errors_are_raised():
    async def run(world):
        raise ZeroDivisionError(world.edition)

    with pytest.raises(ZeroDivisionError):
        outcome_of(run)


def test_hanging_test_fails():
    async def run(_world):
        await Future()

    assert outcome_of(run).failure == "test hung: it did not end within 600 seconds"


def test_time_limit_is_two_minutes():
    async def run(world):
        await world.sleep(120_001)

    assert outcome_of(run).failure == "test took longer than 120 seconds"


def test_tasks_end_with_the_test():
    ended = []

    async def other_task(world):
        try:
            await world.sleep(1_000)
        finally:
            ended.append(world.tasks.now)

    async def run(world):
        world.tasks.spawn(other_task(world))
        await world.sleep(10)

    assert outcome_of(run).failure is None
    assert ended == [10_000]


# --------------------------------------------------------------------- result lines


@pytest.mark.parametrize(
    ("lab", "edition", "columns", "line"),
    [
        (Lab.KEY_VALUE, 2018, (15.1, 5, 12882, 0, 2587), "  ... Passed --  15.1  5 12882 2587"),
        (Lab.KEY_VALUE, 2022, (1.0, 5, 54, 0, 3), "  ... Passed --   1.0  5    54    3"),
        (Lab.RAFT, 2018, (0.8, 5, 36, 9, 3), "  ... Passed --   0.8  5   36    3"),
        (Lab.RAFT, 2022, (1.5, 3, 48, 111434, 11), "  ... Passed --   1.5  3   48  111434   11"),
        # Fields grow with their numbers.
        (
            Lab.KEY_VALUE,
            2018,
            (117.25, 5, 123372, 0, 24718),
            "  ... Passed --  117.2  5 123372 24718",
        ),
    ],
)
def test_result_line_is_the_course_s(lab, edition, columns, line):
    seconds, servers, calls, size, operations = columns
    result = PartResult(
        title="",
        duration_us=round(seconds * SECOND_US),
        servers=servers,
        calls=calls,
        bytes=size,
        operations=operations,
    )
    assert result.line(lab, Edition(edition)) == line


# --------------------------------------------------------------------- real time

SUSPENDED_S = 3
"""Longer than a command may take to be committed, and than any election timeout."""


@pytest.mark.parametrize(
    ("name", "variant", "least_s"),
    [
        ("TestBasicAgree2B", "production", 0.3),  # an election alone takes that
        pytest.param("TestOnePartition3A", "clerk", 2.5, marks=pytest.mark.soak),
    ],
)
def test_real_clock_waits(name, variant, least_s):
    begun = time.perf_counter()
    scenario = find(name, variant)
    outcome = run_scenario(scenario, seed=1, clock=ClockKind.REAL, edition=Edition.Y2018).outcome
    assert outcome.failure is None, outcome
    assert least_s < outcome.duration_us / 1_000_000 <= time.perf_counter() - begun


@pytest.mark.long
@pytest.mark.processes
def test_real_clock_stops_without_processor():
    command = [sys.executable, "-m", "quorate.cli", "lab", "BasicAgree", "--clock", "real"]
    with subprocess.Popen(
        [*command, "--variant", "production"], stdout=subprocess.PIPE, text=True
    ) as running:
        assert running.stdout is not None
        while not running.stdout.readline().startswith("Test (2B): basic agreement"):
            assert running.poll() is None
        running.send_signal(signal.SIGSTOP)
        time.sleep(SUSPENDED_S)
        running.send_signal(signal.SIGCONT)
        result, verdict, *_ = running.communicate()[0].splitlines()
    assert verdict == "PASS"
    assert float(result.split()[3]) < SUSPENDED_S


# --------------------------------------------------------------------- seeds


def traces(seed):
    return [
        run_scenario(
            find(name, variant), seed=seed, clock=ClockKind.VIRTUAL, edition=Edition.Y2018
        ).outcome.trace
        for name, variant in (
            ("TestBackup2B", "production"),
            ("TestFigure82C", "production"),
            ("TestUnreliableChurn2C", "production"),
            ("TestUnreliableOneKey3A", "clerk"),
            ("TestPersistPartitionUnreliable3A", "plain"),
        )
    ]


@pytest.mark.long
def test_seed_decides_the_run_whatever_the_hash_seed():
    program = f"import json; from {__name__} import traces; print(json.dumps(traces(seed=7)))"
    found = [
        json.loads(
            subprocess.run(
                [sys.executable, "-c", program],
                cwd=ROOT,
                env=os.environ | {"PYTHONHASHSEED": seed},
                capture_output=True,
                check=True,
            ).stdout
        )
        for seed in ("1", "2")
    ]
    assert found[0] == found[1]
    assert all(map(ne, found[0], traces(seed=8), strict=False))


# --------------------------------------------------------------------- choosing


def test_all_are_chosen_without_pattern():
    assert choose([]) == [each for each in SCENARIOS if each.variant not in ON_REQUEST]


@pytest.mark.parametrize("pattern", ["TestBackup2B", "Backup2B", "Backup", "TestBack"])
def test_name_may_be_shortened(pattern):
    assert {scenario.name for scenario in choose([pattern])} == {"TestBackup2B"}


def test_part_and_lab_are_patterns():
    assert {scenario.part for scenario in choose(["2B"])} == {"2B"}
    assert {scenario.part for scenario in choose(["2"])} == {"2A", "2B", "2C", "2D"}


def test_chosen_tests_stay_in_order():
    chosen = choose(["2C", "2A"], {"production"})
    assert chosen == [
        scenario
        for scenario in SCENARIOS
        if scenario.part in ("2A", "2C") and scenario.variant == "production"
    ]


def test_pattern_without_match_is_an_error():
    with pytest.raises(ValueError, match="no lab test matches '7Q'"):
        choose(["2A", "7Q"])


def test_every_scenario_is_found():
    for scenario in SCENARIOS:
        assert find(scenario.name, scenario.variant) is scenario
