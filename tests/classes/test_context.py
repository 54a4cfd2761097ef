"""The time, random numbers and timers of commands."""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import math
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.classes.driver import START_MS, OneNode

from quorate import ClusterRandom, Replicated, command, query
from quorate.classes.context import TimerTable
from quorate.classes.machine import TIMERS_PER_ENTRY


class Alarms(Replicated):
    rung: list[str] = []

    @command
    def set(self, delay_s: float, *names: str) -> list[int]:
        return [self.context.schedule(delay_s, Alarms.ring, name) for name in names]

    @command
    def cancel(self, timer: int) -> bool:
        return self.context.cancel(timer)

    @command
    def ring(self, name: str) -> None:
        self.rung.append(name)
        if name == "broken":
            raise KeyError(name)
        if name == "again":
            self.set(0, name)

    @command
    def draw(self) -> list[float]:
        return [self.context.random.random() for _ in range(2)]

    @query
    def times(self) -> tuple[float, datetime, float]:
        return self.context.now, self.context.date, self.context.monotonic


@pytest.fixture
def node():
    return OneNode(Alarms)


def test_time_is_that_of_the_cluster_and_a_correction_spares_the_monotonic_one(node):
    node.enter()
    node.machine.shift_dates(-3000, index=1)
    node.machine.set_date(START_MS + 500)
    now = START_MS / 1000 - 2.5
    assert node.call(Alarms.times) == (now, datetime.fromtimestamp(now, UTC), now + 3)


def test_date_of_a_query_does_not_reach_commands(node):
    node.machine.set_date(START_MS + 60_000)
    node.call(Alarms.times)
    node.call(Alarms.set, 1, "a")
    assert node.machine.next_deadline_ms == START_MS + 1000


def test_timers_survive_a_snapshot_and_fire_once_in_order(node):
    late, cancelled = node.call(Alarms.set, 2, "late", "cancelled")
    node.call(Alarms.set, 1, "first", "second")
    assert node.call(Alarms.cancel, cancelled)
    node.restart()
    node.enter(after_s=0.999)
    assert node.instance.rung == []
    node.enter(after_s=5)
    node.restart()
    node.enter(after_s=5)
    assert node.instance.rung == ["first", "second", "late"]
    assert node.machine.next_deadline_ms is None
    assert not node.call(Alarms.cancel, late)
    assert node.call(Alarms.set, 1, "new") == [5]


def test_entry_fires_a_bounded_number_of_timers(node):
    node.call(Alarms.set, 1, *["a"] * (TIMERS_PER_ENTRY + 1))
    node.enter(after_s=1)
    assert len(node.instance.rung) == TIMERS_PER_ENTRY
    assert node.machine.next_deadline_ms <= node.date_ms
    node.enter()
    assert len(node.instance.rung) == TIMERS_PER_ENTRY + 1


def test_timer_that_schedules_itself_waits_for_a_later_entry(node):
    node.call(Alarms.set, -1, "again")
    node.enter(after_s=1)
    assert node.instance.rung == ["again"]


def test_exception_of_a_timer_is_reported_and_later_timers_fire(node):
    node.call(Alarms.set, 1, "broken", "next")
    node.enter(after_s=1)
    assert node.instance.rung == ["broken", "next"]
    assert list(map(str, node.incidents)) == ["the timer ring() has raised KeyError('broken')"]


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        ((math.nan, Alarms.ring, "a"), ValueError, "delay of at most"),
        ((math.inf, Alarms.ring, "a"), ValueError, "delay of at most"),
        ((1, Alarms.ring, 5), TypeError, "name must be str"),
        ((1, Alarms.times), TypeError, "is a query"),
    ],
)
def test_wrong_timer_is_refused_when_it_is_scheduled(arguments, error, text):
    with pytest.raises(error, match=text):
        Alarms().context.schedule(*arguments)


def test_only_a_unit_test_advances_the_time(node):
    alarms = Alarms()
    alarms.set(10, "again")
    alarms.context.advance(10.002)
    assert (alarms.rung, alarms.context.now) == (["again"] * 3, 10.002)
    with pytest.raises(RuntimeError, match="only a unit test"):
        node.instance.context.advance(1)


@pytest.mark.long
@given(st.lists(st.tuples(st.sampled_from(["add", "add", "remove", "take"]), st.integers(0, 9))))
def test_timer_table_is_like_a_sorted_list(steps):
    table, twin = TimerTable(), []
    for step, number in steps:
        if step == "add":
            twin = sorted([*twin, (number, table.add((number, "", (), b"")))])
        elif step == "remove":
            table.remove(number)
            twin = [timer for timer in twin if timer[1] != number]
        elif table.take_due(number):
            assert twin.pop(0)[0] <= number
        else:
            assert not twin or twin[0][0] > number
        assert table.pending.keys() == {timer_id for _, timer_id in twin}
        assert table.next_due_ms == (twin[0][0] if twin else None)


def test_random_numbers_are_equal_on_a_restored_node_and_never_repeat(node):
    other = OneNode(Alarms)
    first = node.call(Alarms.draw)
    assert other.call(Alarms.draw) == first
    other.restart()
    second = node.call(Alarms.draw)
    assert other.call(Alarms.draw) == second
    assert len({*first, *second}) == 4


def test_random_numbers_never_change():
    random, items = ClusterRandom(7, START_MS), list(range(6))
    random.shuffle(items)
    drawn = [random.random(), random.uniform(1, 2), random.randrange(2**70), random.randint(1, 6)]
    drawn += [random.choice("abc"), random.sample(range(100), 3), str(random.uuid()), items]
    assert drawn == [
        0.946278545537763,
        1.8927331210558143,
        771449796694681113303,
        5,
        "a",
        [43, 11, 53],
        "1d0e93a5-6be7-4d85-8a38-bfa7a910902a",
        [3, 5, 1, 2, 0, 4],
    ]


def test_random_numbers_cover_their_range():
    random = ClusterRandom(1, 0)
    assert {random.randrange(9, 0, -4) for _ in range(40)} == {9, 5, 1}
    assert len({tuple(random.sample("abc", 2)) for _ in range(60)}) == 6
    with pytest.raises(TypeError, match=r"pass sorted\(items\)"):
        random.choice({1, 2})
