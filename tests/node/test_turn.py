"""A feature is a part with one line in the list: its steps, its timer and its tickets."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.in_flight.in_flight import InFlight
from quorate.node.parts import PARTS
from quorate.node.turn import SPARE_TIMERS, NodePart
from quorate.replica.outcomes import ReadReady


class Recorder(NodePart):
    def __init__(self, parts):
        super().__init__(parts)
        self.turns = 0
        self.timers = []
        self.next_times = []
        self.reports = []

    def end_turn(self, _turn):
        self.turns += 1

    def on_timer(self, number, now):
        self.timers.append((number, now))
        if self.next_times:
            self.set_timer(self.next_times.pop())

    def take_report(self, report, _now):
        self.reports.append(report.ticket)


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setitem(PARTS, Recorder, [])
    return Cluster(1)


@pytest.fixture
def part(cluster):
    return cluster.run_until_led().node.parts.get(Recorder)


def test_a_sleeping_part_gets_its_timer_and_no_step(cluster, part):
    turns, at = part.turns, cluster.now + 12_345
    part.sleep()
    part.set_timer(at)
    cluster.run(SECOND)
    assert (part.turns, part.timers) == (turns, [(0, at)])
    part.wake()
    part.parts.run_turn(cluster.now, ends_batch=True)
    assert part.turns == turns + 1


@pytest.mark.parametrize("delays", [[5, 9], [9, 5], [5, 9, 5], range(1, 3 * SPARE_TIMERS)])
def test_only_the_last_time_of_a_timer_counts(cluster, part, delays):
    began = cluster.now
    for delay in delays:
        part.set_timer(began + delay)
    cluster.run(SECOND)
    assert part.timers == [(0, began + delays[-1])]


def test_a_timer_set_in_the_past_by_a_timer_runs_in_the_same_turn(cluster, part):
    part.next_times = [cluster.now + 1, 0, cluster.now]
    part.set_timer(cluster.now)
    part.parts.run_turn(cluster.now, ends_batch=True)
    assert (part.timers, part.timer_at) == ([(0, cluster.now)] * 3, cluster.now + 1)


def test_a_cancelled_timer_causes_no_turn(cluster, part):
    before = part.parts.deadline(cluster.now)
    part.set_timer(cluster.now + 1)
    part.set_timer(None)
    assert part.parts.deadline(cluster.now) == before


def test_dropping_numbered_timers_spares_the_others(cluster, part):
    at, timers = cluster.now + 7, part.parts.timers
    for number in (3, 2, 1):
        timers.add(part, at, number)
    part.set_timer(at)
    assert timers.retain(part, {1, 3}) == 2
    cluster.run(SECOND)
    assert part.timers == [(0, at), (1, at), (3, at)]


def test_a_read_index_is_reported_once_unless_it_is_cancelled(cluster, part):
    reads, reported = part.parts.get(InFlight).reads, []
    cancelled, kept = reads.request_index(reported.append), reads.request_index(reported.append)
    reads.cancel(cancelled)
    part.set_timer(cluster.now + 1)  # causes a turn
    cluster.run(SECOND)
    assert reported == [kept]


def test_a_ticket_ends_with_its_report_unless_it_is_renewed(cluster, part):
    part.sleep()
    tickets = part.parts.tickets
    first, second = tickets.issue(part), tickets.issue(part)
    reports = [ReadReady(second, None), ReadReady(first, None)]
    tickets.deliver_all(reports, cluster.now)
    tickets.renew(first, part)
    tickets.deliver_all(reports, cluster.now)
    assert part.reports == [second, first, first]
    assert not tickets.cancel(first)


def test_a_part_without_a_line_is_named():
    with pytest.raises(AssertionError, match=r"Recorder.* is missing in the list"):
        Cluster(1).run_until_led().node.parts.get(Recorder)
