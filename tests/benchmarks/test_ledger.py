"""How the benchmark of jobs judges its ledger."""

import pytest

JOBS = range(10)


def test_job_that_is_still_held_is_late_and_not_lost(ledger_of):
    ledger = ledger_of("accepted 1 1", "accepted 2 1", "accepted 3 1", "ran 1 a", "held 2 active")
    assert ledger.held(JOBS) == {"active": 1}
    assert ledger.lost(JOBS, pops_plainly=False) == {"never started": 1}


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


@pytest.mark.parametrize(
    ("lines", "rerun", "duplicates"),
    [
        pytest.param(["killed -1 70"], 1, 0, id="interrupted"),
        pytest.param(["killed -1 70", "started 1 71", "killed -1 71"], 1, 0, id="twice"),
        pytest.param(["ran 1 a", "killed -1 70"], 0, 1, id="finished long before the kill"),
        pytest.param(["killed -1 71", "ran 1 a"], 0, 1, id="another worker was killed"),
        pytest.param(["killed -1 70", "started 1 71", "ran 1 a"], 0, 1, id="one run too many"),
    ],
)
def test_kill_explains_one_more_run_of_a_running_job(ledger_of, lines, rerun, duplicates):
    ledger = ledger_of("accepted 1 1", "started 1 70", *lines, "started 1 72", "ran 1 a")
    assert (ledger.rerun(JOBS), ledger.repeated(JOBS).total()) == (rerun, duplicates)


def test_interrupted_job_that_never_ends_is_lost(ledger_of):
    ledger = ledger_of("accepted 1 1", "started 1 70", "killed -1 70")
    assert ledger.lost(JOBS, pops_plainly=False) == {"running on a killed worker": 1}
    assert ledger.rerun(JOBS) == 0


@pytest.mark.parametrize(
    ("lines", "missed"),
    [
        ([], {"not received": 1}),
        (["held 1 intermediate"], {"not received": 1}),
        (["received 1 -", "held 1 intermediate"], {"received": 1}),
        (["held 1 queued"], {}),
        (["ran 1 a"], {}),
    ],
)
def test_job_is_missed_if_it_left_its_queue_and_never_ran(ledger_of, lines, missed):
    assert ledger_of("accepted 1 1", *lines).missed(JOBS) == missed


def test_worker_is_busy_until_its_job_ends(ledger_of):
    ledger = ledger_of("started 1 70", "started 2 71", "ran 2 a")
    assert (ledger.is_busy(70), ledger.is_busy(71)) == (True, False)


def test_backlog_leaves_out_lost_jobs(ledger_of):
    ledger = ledger_of("accepted 1 1", "accepted 2 1", "accepted 3 1", "ran 1 a", "ran 2 a")
    assert [ledger.backlog(JOBS, time_s) for time_s in range(5)] == [1, 2, 2, 1, 0]
