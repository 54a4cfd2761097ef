"""How the benchmark of workers with default settings judges its trials."""

from collections import Counter

import pytest
from benchmarks.harness.jobs.defaults.verdict import (
    Harm,
    Outcome,
    harmed_jobs,
    longest_call_s,
    places_since,
    violations,
)
from benchmarks.speed.worker_faults import format_row

SENT_ONCE = ("called 1 -", "accepted 1 1")
SENT_TWICE = ("called 1 -", "accepted 1 2")
RUN = ("started 1 0", "ran 1 a")
FAILURE = ("started 1 0", "failed 1 -")


def outcome(**harm):
    counts = Counter({Harm(name): count for name, count in harm.items()})
    return Outcome(counts, accepted=100, rejected=2, longest_call_s=1.5)


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "harm"),
    [
        pytest.param([*SENT_ONCE, *RUN], set(), id="one run"),
        pytest.param([*SENT_ONCE, *FAILURE, *RUN], set(), id="planned retry"),
        pytest.param([*SENT_TWICE, *RUN], set(), id="resent, but executed once"),
        pytest.param(["called 1 -", "rejected 1 1"], set(), id="failed call"),
        pytest.param(["called 1 -", "rejected 1 1", *RUN], set(), id="failed call took effect"),
        pytest.param([*SENT_ONCE, *RUN, "held 1 abandoned"], set(), id="never runs again"),
        pytest.param([*SENT_ONCE], {Harm.LOST}, id="never started"),
        pytest.param([*SENT_ONCE, "started 1 0"], {Harm.LOST}, id="interrupted and not stored"),
        pytest.param([*SENT_ONCE, *FAILURE], {Harm.LOST}, id="retry is missing"),
        pytest.param([*SENT_ONCE, "held 1 failed"], {Harm.STRANDED}, id="stored as failed"),
        pytest.param(
            [*SENT_ONCE, "started 1 0", "held 1 active"], {Harm.STRANDED}, id="interrupted"
        ),
        pytest.param([*SENT_ONCE, *RUN, *RUN], {Harm.RERUN}, id="two runs"),
        pytest.param([*SENT_ONCE, "started 1 0", *RUN], {Harm.RERUN}, id="started again"),
        pytest.param([*SENT_ONCE, *RUN, "held 1 active"], {Harm.RERUN}, id="will run again"),
        pytest.param([*SENT_TWICE, *RUN, "redelivered 1 -", *RUN], {Harm.RERUN}, id="redelivered"),
        pytest.param([*SENT_TWICE, *RUN, *RUN], {Harm.DUPLICATED}, id="resent"),
        pytest.param([*SENT_ONCE, *RUN, "started 1 0", "ran 1 b"], {Harm.DUPLICATED}, id="two ids"),
        pytest.param(
            ["called 1 -", "rejected 1 2", *RUN, *RUN], {Harm.DUPLICATED}, id="in a failed call"
        ),
        pytest.param(
            [*SENT_TWICE, "held 1 queued", "held 1 queued"],
            {Harm.DUPLICATED, Harm.STRANDED},
            id="stored twice",
        ),
    ],
)
def test_history_of_a_job_shows_its_harm(ledger_of, lines, harm):
    ledger = ledger_of(*lines)
    harmed = harmed_jobs(ledger, places_since(ledger, 0))
    assert {kind for kind, jobs in harmed.items() if jobs} == harm


def test_only_the_last_inspection_counts(ledger_of):
    ledger = ledger_of("held 1 active", "held 2 active", "held 2 queued")
    assert places_since(ledger, 2) == {2: ["queued"]}


def test_longest_call_ignores_the_warm_up_and_includes_a_call_that_hangs(ledger_of):
    warm_up = ("called 1 -", *["error -1 -"] * 5, "accepted 1 1")
    ledger = ledger_of(*warm_up, "called 2 -", "called 3 -", "rejected 2 1")
    assert longest_call_s(ledger, since_s=7, end_s=9) == 2
    assert longest_call_s(ledger, since_s=7, end_s=20) == 12


@pytest.mark.parametrize("harm", [Harm.LOST, Harm.DUPLICATED])
def test_redis_does_not_excuse_a_lost_or_duplicated_job(harm):
    assert violations([outcome(**{harm: 1})], [outcome(**{harm: 5})]) == {harm}


@pytest.mark.parametrize("harm", [Harm.STRANDED, Harm.RERUN, Harm.EXITS])
def test_other_harm_is_excused_if_any_trial_on_redis_shows_it(harm):
    quorate = [outcome(), outcome(**{harm: 3})]
    assert violations(quorate, [outcome(**{harm: 0})]) == {harm}
    assert violations(quorate, [outcome(), outcome(**{harm: 1})]) == set()


def test_exit_is_judged_instead_of_the_jobs_that_it_strands():
    crashed = outcome(exits=1, stranded=4)
    assert violations([crashed], [outcome()]) == {Harm.EXITS}
    assert violations([crashed, outcome(stranded=1)], [outcome(exits=1)]) == {Harm.STRANDED}


def test_without_redis_only_lost_and_duplicated_jobs_are_judged():
    assert violations([outcome(lost=1, rerun=1, exits=1)], []) == {Harm.LOST}


def test_row_adds_up_the_trials_and_marks_violations():
    results = {"quorate": [outcome(lost=1), outcome(lost=2)], "redis": [outcome(), None]}
    assert format_row("title", results)[:4] == ["title", "200 / ?", "**3 / ?**", "0 / ?"]
