"""The limit on writes in flight, against a cluster with a given latency and throughput."""

import pytest

from quorate.protocol.overload import UNLIMITED, WriteWindow


class Sender:
    def __init__(self, latency_us):
        self.window, self.now, self.latency_us = WriteWindow(16), 0, latency_us
        self.send(1)

    def send(self, waiting, cost_us=0):
        """Runs one round, and returns how many writes it has sent."""
        size = min(waiting, self.window.limit)
        self.window.note_sent(size, self.now, in_flight=size)
        self.now += self.latency_us + size * cost_us
        self.window.note_answer(self.now, in_flight=0, has_queue=waiting > size)
        return size


def test_half_a_second_of_work_is_in_flight_until_the_overload_is_over():
    sender = Sender(1_000)
    assert 500 <= [sender.send(5_000, cost_us=1_000) for _ in range(5)][-1] <= 520
    sender.now += 5_000_000
    sender.send(1)
    assert (sender.window.limit, sender.window.needed_us) == (UNLIMITED, 0)


@pytest.mark.parametrize("latency_us", [200_000, 1_000_000])
def test_slow_disk_or_long_link_is_not_limited(latency_us):
    sender = Sender(latency_us)
    assert [sender.send(10_000, cost_us=20) for _ in range(5)] == [10_000] * 5


@pytest.mark.parametrize("latency_us", [600_000, 1_000_000])
def test_disk_that_becomes_slow_under_load_is_not_limited_for_long(latency_us):
    sender = Sender(1_000)
    sender.latency_us = latency_us
    assert [sender.send(2_000) for _ in range(12)][-1] == 2_000


def test_large_burst_closes_the_window_before_it_is_fully_answered():
    window = WriteWindow(16)
    window.note_sent(1_000, 0, in_flight=1_000)
    window.note_answer(2_000_000, in_flight=800, has_queue=False)
    assert window.limit == 16


def test_one_long_round_does_not_raise_the_estimate():
    sender = Sender(1_000)
    for cost_us in (1_000, 1_000, 1_000, 10_000):
        sender.send(5_000, cost_us)
    assert 500_000 < sender.window.needed_us < 1_000_000


@pytest.mark.parametrize(
    ("bad_rounds", "waited_s", "newest_waited_s", "is_rejected"),
    [
        (0, 3, 0, False),
        (0, 3.5, 0, True),
        (0, 3.5, 3.4, False),
        (2, 1.1, 0, False),
        (4, 1.1, 0, True),
        (4, 1.1, 1, False),
    ],
)
def test_write_is_rejected_only_for_a_newer_one(bad_rounds, waited_s, newest_waited_s, is_rejected):
    sender = Sender(1_000)
    for count in (0, 0, *[500] * bad_rounds, 0):
        sender.window.note_rejected(count)
        sender.send(5_000, cost_us=1_000)
    queued_at, newest_at = (sender.now - round(1e6 * each) for each in (waited_s, newest_waited_s))
    assert is_rejected == sender.window.should_reject(
        sender.now, queued_at=queued_at, deadline=queued_at + 4_000_000, newest_at=newest_at
    )
