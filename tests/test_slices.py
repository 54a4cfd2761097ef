import gc
import weakref

import pytest
from tests.support.slice_timers import EveryPausePoint, run_in_slices

from quorate.slices import Slicer, in_parts, pause_point


def test_pause_point_outside_a_task_does_nothing():
    assert [list(part) for part in in_parts(range(5), 2)] == [[0, 1], [2, 3], [4]]


def test_task_goes_on_where_it_has_paused():
    done = []
    slicer = Slicer(EveryPausePoint())
    slicer.run(lambda: done.extend(map(sum, in_parts(range(6), 2))))
    for expected in [1], [1, 5]:
        assert slicer.is_paused
        assert done == expected
        slicer.resume()
    assert not slicer.is_paused
    assert done == [1, 5, 9]


def test_without_a_timer_a_task_ends_at_once():
    slicer = Slicer()
    slicer.run(pause_point)
    assert not slicer.is_paused


def test_error_of_a_task_reaches_the_caller_and_the_next_task_runs():
    slicer = Slicer(EveryPausePoint())
    slicer.run(lambda: (pause_point(), 1 / 0))
    with pytest.raises(ZeroDivisionError):
        slicer.resume()
    done = []
    slicer.run(lambda: done.append(1))
    assert done == [1]


def test_cancelled_task_ends_even_if_it_catches_everything_once():
    done = []

    def task():
        try:
            pause_point()
        except BaseException:  # noqa: BLE001 - as `pcall` does
            done.append("caught")
        pause_point()
        done.append("went on")

    slicer = Slicer(EveryPausePoint())
    slicer.run(task)
    slicer.cancel()
    assert done == ["caught"]
    assert not slicer.is_paused


def test_idle_slicer_is_freed_with_its_owner():
    class Owner:
        def __init__(self):
            self.slicer = Slicer(EveryPausePoint())
            self.slicer.run(self.task)

        def task(self):
            pass

    owner = weakref.ref(Owner())
    gc.collect()
    assert owner() is None


def test_helper_counts_the_pauses():
    assert run_in_slices(lambda: len(list(in_parts(range(5), 2)))) == (3, 2)
