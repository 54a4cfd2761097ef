"""Clones of a virtual machine start with the same sessions, and differ only in their randomness."""

import copy

import pytest
from tests.client.pipelines.memory_driver import Driver, started

from quorate import OutcomeUnknownError
from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.numbering import MAX_SEQ


def sessions_of(driver):
    return driver.known.idle_sessions(b"default")


def clone(driver, seed):
    known = KnownCluster(driver.known.given)
    other = Driver(driver.cluster, known=known, seed=seed)
    sessions_of(other).extend(map(copy.copy, sessions_of(driver)))
    return other


@pytest.mark.parametrize("sessions", [1, 3])
def test_clones_lose_no_write_and_get_at_most_one_error(sessions):
    cluster = started(size=1)
    original, *helpers = [Driver(cluster, seed=seed) for seed in range(sessions)]
    for each in [original, *helpers]:
        each.call("SET n 0")
    sessions_of(original).extend(sessions_of(each).pop() for each in helpers)
    assert len(sessions_of(original)) == sessions
    counts, failed = [], []
    for driver in [clone(original, seed) for seed in range(10, 14)] * 5:
        try:
            counts += driver.call("INCR n")
        except OutcomeUnknownError:
            failed.append(driver)
    assert counts == list(range(1, len(counts) + 1))
    assert len(failed) == len(set(failed))


def test_session_is_replaced_before_its_numbers_run_out():
    driver = Driver(started(size=1))
    driver.call("INCR n")
    (old,) = sessions_of(driver)
    old.next_seq = MAX_SEQ
    assert driver.call("INCR n") + driver.call("INCR n") == [2, 3]
    assert [each.id != old.id for each in sessions_of(driver)] == [True]
