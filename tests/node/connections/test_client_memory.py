"""`ClientMemory` against a simple model that recomputes each sum."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.node.connections.memory import ClientMemory
from quorate.node.limits import NodeLimits

LIMITS = NodeLimits(node_output_bytes=100, node_incomplete_bytes=100, stalled_client_us=50)


class Twin:
    """A simple model of `ClientMemory`: it keeps the sizes of each client."""

    def __init__(self):
        self.blocked = 0
        self.sendable = 0
        self.handed_out = 0
        self.unsent = {}  # size, when it last became smaller
        self.incomplete = {}

    @property
    def replies(self):
        return self.sendable + self.handed_out + sum(size for size, _ in self.unsent.values())

    def set_unsent(self, connection, size, now):
        before, since = self.unsent.pop(connection, (0, now))
        if size:
            self.unsent[connection] = [size, now if size < before else since]


@pytest.mark.long
@given(seed=st.integers(0, 2**32))
def test_the_books_are_right(seed):
    rng = random.Random(seed)
    memory, twin = ClientMemory(LIMITS), Twin()
    for now in range(1, 300):
        connection, size = rng.randrange(6), rng.choice([0, rng.randrange(60)])
        match rng.randrange(9):
            case 0:
                twin.blocked += size
                memory.add_reply(size)
            case 1:
                size = rng.randint(0, twin.sendable)
                twin.sendable -= size
                twin.handed_out += size
                memory.hand_out_replies(size)
            case 7:
                size = rng.randint(0, twin.blocked)
                twin.blocked -= size
                twin.sendable += size
                memory.unblock_replies(size)
            case 8:
                size = rng.randint(0, twin.sendable)
                twin.sendable -= size
                memory.drop_replies(size)
            case 2:
                twin.handed_out = 0
                memory.begin_turn()
            case 3:
                twin.set_unsent(connection, size, now)
                memory.set_unsent(connection, size, now)
            case 4:
                twin.incomplete[connection] = size
                memory.set_incomplete(connection, size, now)
            case 5:
                twin.unsent.pop(connection, None)
                twin.incomplete.pop(connection, None)
                memory.forget(connection, now)
            case 6:
                for given_up in memory.take_evicted(now):
                    twin.unsent.pop(given_up, None)
                    twin.incomplete.pop(given_up, None)
                assert twin.replies < 100 or all(
                    now < since + 50 for _, since in twin.unsent.values()
                )
        assert memory.is_full_of_replies == (twin.replies >= 100)
        assert memory.is_full_of_blocked_replies == (twin.replies + twin.blocked >= 100)
        assert memory.has_room_next_turn == (twin.replies - twin.handed_out < 100)
        may_go_on = [c for c, size in twin.incomplete.items() if size and memory.may_read(c)]
        sizes = [size for size in twin.incomplete.values() if size]
        assert len(may_go_on) == (1 if sum(sizes) >= 100 else len(sizes))
        assert memory.may_read(99)


def test_longest_stalled_is_evicted_first():
    memory = ClientMemory(LIMITS)
    for connection in (1, 2, 3):
        memory.set_unsent(connection, 40, now=connection)
    memory.set_unsent(1, 39, now=10)
    assert memory.deadline() == 52
    assert memory.take_evicted(51) == []
    assert memory.take_evicted(52) == [2]
    assert memory.deadline() is None
    assert memory.take_evicted(1000) == []


def test_sending_a_pipeline_is_progress():
    memory = ClientMemory(LIMITS)
    memory.set_unsent(1, 120, now=0)
    memory.note_progress(1, now=40)
    assert memory.take_evicted(89) == []
    assert memory.take_evicted(90) == [1]


def test_growing_replies_are_no_progress():
    memory = ClientMemory(LIMITS)
    memory.set_unsent(1, 60, now=0)
    memory.set_unsent(1, 120, now=40)
    assert memory.take_evicted(50) == [1]


def test_preferred_time_begins_with_preference():
    memory = ClientMemory(LIMITS)
    memory.set_incomplete(1, 60, now=0)
    memory.set_incomplete(2, 70, now=40)
    assert (memory.may_read(1), memory.may_read(2)) == (False, True)
    assert memory.deadline() == 90
    memory.set_incomplete(2, 80, now=60)
    assert memory.take_evicted(109) == []
    assert memory.take_evicted(110) == [2]
    assert memory.may_read(1)
    assert memory.deadline() is None
