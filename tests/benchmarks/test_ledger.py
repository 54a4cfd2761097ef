"""How the benchmark of jobs judges its ledger."""

import pytest

JOBS = range(10)


def test_job_that_is_still_held_is_late_and_not_lost(ledger_of):
    ledger = ledger_of("accepted 1 1", "accepted 2 1", "accepted 3 1", "ran 1 a", "held 2 active")
    assert ledger.held(JOBS) == {"active": 1}
    assert ledger.lost(JOBS, pops_plainly=False) == {"gone from the data": 1}


def test_pop_in_flight_needs_a_kept_push_and_an_unanswered_pop_of_its_own(ledger_of):
    ledger = ledger_of(
        *(f"accepted {job} 1" for job in (1, 2, 3, 4)),
        *(f"pushed {job} -" for job in (2, 3, 4)),
        "received 2 -",
        "unanswered -1 -",
    )
    assert ledger.lost(JOBS, pops_plainly=True) == {
        "gone from the data": 1,
        "dropped by its worker": 1,
        "pop in flight": 1,
        "unexplained": 1,
    }


@pytest.mark.parametrize(
    ("lines", "cause"),
    [
        (["accepted 1 1", "ran 1 b"], "sent again"),
        (["accepted 1 2", "ran 1 a"], "sent again"),
        (["accepted 1 2", "redelivered 1 -", "ran 1 a"], "redelivered"),
        (["accepted 1 1", "ran 1 a"], "pop rolled back"),
    ],
)
def test_second_run_has_a_cause(ledger_of, lines, cause):
    assert ledger_of("ran 1 a", *lines).repeated(JOBS) == {cause: 1}


def test_wait_for_a_late_job_is_no_pause(ledger_of):
    idle = ["unanswered -1 -"]
    ledger = ledger_of("ran 1 a", *idle, "ran 2 a", "accepted 3 1", *idle * 5, "ran 3 a")
    assert ledger.pauses_s(JOBS, [0]) == [2]


def test_pause_counts_for_a_fault_until_the_next_begins(ledger_of):
    failing = ["error -1 -"] * 3
    ledger = ledger_of("ran 1 a", *failing, "ran 2 a", "ran 3 a", "ran 4 a", "accepted 5 1")
    assert ledger.pauses_s(JOBS, [0.5, 2.5, 4.5]) == [2.5, 4, 1]
    assert ledger.errors == 3
