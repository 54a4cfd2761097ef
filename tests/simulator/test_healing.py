"""Only progress on old entries extends the time that a simulated cluster has to heal."""

from types import SimpleNamespace

from quorate.simulator.checks.healing import CatchingUp

STEP_US = 100_000


def member(number, applied):
    node = SimpleNamespace(state=SimpleNamespace(last_applied=applied))
    return SimpleNamespace(id=number, node=None if applied is None else node, slice_us=1_000)


def extension_us(*steps):
    """Each step has what the members have applied, or None. An entry may take 3 ms; 100 are old."""
    catching_up = CatchingUp(committed=100, sync_us=2_000)
    for number, step in enumerate(steps):
        catching_up.observe([member(*each) for each in enumerate(step)], number * STEP_US)
    return catching_up.time_us


def test_a_stuck_member_gets_no_time_from_new_entries():
    assert extension_us((5, 100), (5, 200), (5, 300)) == 0


def test_a_member_gets_time_although_another_is_down():
    assert extension_us((None, 0), (None, 10), (None, 20)) == 60_000


def test_a_fast_member_gets_only_the_time_that_has_passed():
    assert extension_us((0,), (100,), (100,)) == STEP_US


def test_entries_count_once_although_a_member_crashes_again_and_again():
    assert extension_us(*[(0,), (10,), (None,)] * 5) == 30_000
