"""All tests of the lab pass with one seed; `quorate lab --count` tries more.

`make lab-all` runs them all. Here, most of those that repeat another one in a variant are left to
`make soak`.
"""

from itertools import pairwise

import pytest
from benchmarks.speed.course import SAMPLE
from msgspec.structs import replace

from quorate.checker import Kind
from quorate.lab.environment.world import Edition
from quorate.lab.kv.course import GenericTest
from quorate.lab.runner import ClockKind, Judgement, run_scenario
from quorate.lab.suite import KV_SCENARIOS, ON_REQUEST, RAFT_SCENARIOS, choose, find

QUICK = {
    "TestReElection2A",
    "TestBackup2B",
    "TestFigure82C",
    "TestSnapshotInstall2D",
    "TestUnreliableOneKey3A",
    "TestOnePartition3A",
    "TestSnapshotRPC3B",
}
"""These run in `make test`."""


def run(scenario, *, edition=Edition.Y2018):
    played = run_scenario(scenario, seed=1, clock=ClockKind.VIRTUAL, edition=edition)
    return Judgement.on(played.histories).applied_to(played.outcome)


def case(scenario, *, in_ci):
    marks = [] if in_ci else [pytest.mark.soak]
    if scenario.name not in QUICK or scenario.variant == "defaults":
        marks.append(pytest.mark.long)
    return pytest.param(scenario, id=f"{scenario.name}-{scenario.variant}", marks=marks)


# --------------------------------------------------------------------- Raft


def is_main_variant(scenario):
    """Whether it has the settings of production, or no variant of its test has them."""
    variants = {other.variant for other in RAFT_SCENARIOS if other.name == scenario.name}
    return scenario.variant == "production" or "production" not in variants


@pytest.mark.parametrize(
    "scenario", [case(scenario, in_ci=is_main_variant(scenario)) for scenario in RAFT_SCENARIOS]
)
def test_raft_passes(scenario):
    outcome = run(scenario)
    assert outcome.failure is None, outcome
    assert len(outcome.lines) == 2
    assert outcome.lines[0].startswith(f"Test ({scenario.part}): ")
    assert outcome.lines[1].startswith("  ... Passed --")


@pytest.mark.parametrize("edition", list(Edition))
def test_edition_sets_cluster_size_and_columns(edition):
    outcome = run(find("TestBasicAgree2B", "production"), edition=edition)
    assert outcome.failure is None, outcome
    (result,) = outcome.results
    assert result.servers == (5 if edition is Edition.Y2018 else 3)
    columns = outcome.lines[1].split("--")[1].split()
    assert len(columns) == (4 if edition is Edition.Y2018 else 5)


# --------------------------------------------------------------------- key/value service

OURS = {"TestStaleRead3A", "TestOverwritten3A", "TestReplay3A", "TestSessions3A"}
"""Not the course's."""
GENERIC = {each.name for each in KV_SCENARIOS if each.variant == "plain"} - OURS
"""The tests in which busy clients work for three rounds."""
ALSO_ON_REQUEST = ("TestPersistConcurrentUnreliable3A",)
"""Runs here with all its variants, also with those that only run on request."""
GENERIC_IN_CI = {
    ("TestBasic3A", "clerk"),
    ("TestUnreliable3A", "plain"),
    ("TestPersistPartitionUnreliableLinearizable3A", "clerk"),
    ("TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable3B", "plain"),
    ("TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable3B", "followers"),
}
"""The generic tests are one function with switches. These set each switch at least once."""
UNRELIABLE_WITHOUT_PARTITIONS = ("TestUnreliable3A", "TestPersistConcurrentUnreliable3A")


def is_in_ci(scenario):
    if scenario.variant == "defaults" or scenario.name not in GENERIC:
        return True
    return (scenario.name, scenario.variant) in GENERIC_IN_CI


@pytest.mark.parametrize(
    "scenario",
    [
        case(scenario, in_ci=is_in_ci(scenario))
        for scenario in KV_SCENARIOS
        if scenario.variant not in ON_REQUEST or scenario.name in ALSO_ON_REQUEST
    ],
)
@pytest.mark.processor(300)
def test_key_value_service_passes(scenario):
    outcome = run(scenario)
    assert outcome.failure is None, outcome
    titles, lines = outcome.lines[::2], outcome.lines[1::2]
    assert len(lines) == (3 if scenario.name == "TestOnePartition3A" else 1)
    assert all(title.startswith("Test: ") for title in titles)
    assert all(title.endswith(f" ({scenario.part}) ...") for title in titles)
    assert ("(ours)" in titles[0]) == (scenario.name in OURS)
    assert all(line.startswith("  ... Passed --") for line in lines)
    if scenario.part == "3B" and "Speed" not in scenario.name:
        is_paced = scenario.variant in ("defaults", "followers")
        assert 0 < outcome.largest_raft_state <= (8_000 if is_paced else 2_000)
    if scenario.variant == "clerk" and scenario.name in GENERIC:
        check_against_sample(outcome)
    if scenario.variant == "plain" and scenario.name in UNRELIABLE_WITHOUT_PARTITIONS:
        check_operations(outcome)


def check_against_sample(outcome):
    """Checks that the test is as fast as the sample, without more calls for each operation."""
    (result,) = outcome.results
    ((seconds, calls, operations),) = SAMPLE[outcome.name]
    if "Linearizable" in outcome.name:
        seconds += 4  # the sample is from before 2021, and lacks the 45 reads after restarts
    assert result.duration_us / 1_000_000 <= seconds + 2
    check_operations(outcome)
    if "Unreliable" not in outcome.name:
        assert result.operations <= 1.5 * operations
        assert result.calls / result.operations <= 1.1 * calls / operations


def check_operations(outcome):
    """Checks that there are nearly as many operations as in the sample.

    If a forwarded write whose call has failed waited for its timeout of 300 ms, plain clients on
    an unreliable network would have only 775 operations in `TestUnreliable3A`, not the 902 that are
    needed here.
    """
    (result,) = outcome.results
    ((_, _, operations),) = SAMPLE[outcome.name]
    assert result.operations >= 0.9 * operations


def test_handout_has_the_23_tests_of_its_sample_in_order():
    assert [scenario.name for scenario in choose(["handout"], {"clerk"})] == list(SAMPLE)
    assert sum(map(len, SAMPLE.values())) == 23


def test_defaults_variant_runs_every_test_of_the_clerk():
    names = {
        variant: [scenario.name for scenario in choose([], {variant})]
        for variant in ("clerk", "defaults")
    }
    assert names["defaults"] == names["clerk"]


def test_plain_clients_run_generic_tests():
    by_variant = {
        variant: [
            each.name for each in KV_SCENARIOS if each.variant == variant and each.name not in OURS
        ]
        for variant in ("clerk", "plain")
    }
    assert len(by_variant["clerk"]) == 23
    specific = {"Speed", "UnreliableOneKey", "OnePartition", "SnapshotRPC", "SnapshotSize"}
    assert by_variant["plain"] == [
        name for name in by_variant["clerk"] if name[4:-2] not in specific
    ]


@pytest.mark.parametrize(
    ("generic", "edition", "title"),
    [
        (GenericTest(part="3A", clients=1), Edition.Y2018, "Test: one client (3A)"),
        (
            GenericTest(part="3A", clients=5, unreliable=True, crash=True, partitions=True),
            Edition.Y2022,
            "Test: unreliable net, restarts, partitions, many clients (3A)",
        ),
        (
            GenericTest(part="3B", clients=20, crash=True, max_raft_state=1000),
            Edition.Y2018,
            "Test: restarts, snapshots, many clients (3B)",
        ),
        (
            GenericTest(part="3A", clients=15, partitions=True, random_keys=True),
            Edition.Y2020,
            "Test: partitions, many clients, linearizability checks (3A)",
        ),
        (
            GenericTest(part="3A", clients=15, partitions=True, random_keys=True),
            Edition.Y2021,
            "Test: partitions, random keys, many clients (3A)",
        ),
    ],
)
def test_title_is_the_course_s(generic, edition, title):
    assert generic.title(edition) == title


def test_one_partition_has_three_parts():
    outcome = run(find("TestOnePartition3A", "clerk"))
    assert outcome.lines[::2] == [
        "Test: progress in majority (3A) ...",
        "Test: no progress in minority (3A) ...",
        "Test: completion after heal (3A) ...",
    ]
    assert [result.operations for result in outcome.results] == [2, 3, 3]


@pytest.mark.long
@pytest.mark.parametrize("variant", ["clerk", "plain"])
def test_planted_reads_that_miss_their_clients_append_are_found(variant):
    """A call had the time of its client's last return, so the checker took both for concurrent."""
    scenario = find("TestUnreliable3A", variant)
    played = run_scenario(scenario, seed=1, clock=ClockKind.VIRTUAL, edition=Edition.Y2018)
    history = [each for each in played.histories[0] if each.key == b"0"]
    planted = [
        [*history[:place], replace(read, result=read.result.removesuffix(append.argument))]
        for place, (append, read) in enumerate(pairwise(history), 1)
        if (append.kind, read.kind) == (Kind.APPEND, Kind.GET) and append.returned is not None
    ]
    assert len(planted) >= 5
    assert {Judgement.on([each]).failure for each in planted} == {"history is not linearizable"}


@pytest.mark.long
@pytest.mark.parametrize(
    "edition", [Edition.Y2018, pytest.param(Edition.Y2021, marks=pytest.mark.soak)]
)
def test_every_key_is_read_after_each_restart(edition):
    scenario = find("TestPersistPartitionUnreliableLinearizable3A", "clerk")
    played = run_scenario(scenario, seed=1, clock=ClockKind.VIRTUAL, edition=edition)
    assert Judgement.on(played.histories).failure is None
    assert [int(each.key) for each in played.histories[0] if each.client == "0"] == [*range(15)] * 3
