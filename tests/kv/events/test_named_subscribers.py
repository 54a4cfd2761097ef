"""The table counts a named subscriber once, wherever it is."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.server import Server

from quorate.kv.data.events.records import SubscribersCounted
from quorate.kv.data.events.subscribers import NAMED
from quorate.kv.formats.subscriptions import CountNamedSubscribers, DropSubscribers, NamedChange
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK


class Table(Server):
    def __init__(self, **options):
        super().__init__(**options)
        self.machine.listen()
        self.since = {}

    def change(self, node, name, serial, channel, *, joins=True):
        change = NamedChange(name, serial, b"c" + channel, joins)
        return self.apply(CountNamedSubscribers(node, b"", False, {}, [change], []))

    def forget(self, name):
        self.apply(CountNamedSubscribers(1, b"", False, {}, [], [name]))

    def drop(self, node):
        """Acts as a leader does, on what the events have told it."""
        for event in self.machine.take_events():
            if isinstance(event, SubscribersCounted):
                self.since[event.node] = event.since
        self.apply(DropSubscribers(node, self.since.get(node, 0)))

    def counts(self):
        return self.read("PUBSUB", "NUMSUB", "a", "b")[1::2]


def test_only_the_latest_connection_changes_the_count():
    table = Table()
    table.change(1, b"x", 0, b"a")
    table.change(2, b"x", 1, b"a")
    table.change(1, b"x", 0, b"a", joins=False)
    table.change(1, b"x", 0, b"b")
    table.drop(1)
    table.drop(NAMED)
    assert table.counts() == [1, 0]


def test_subscriptions_count_until_their_move_is_given_up():
    table = Table()
    for channel in (b"a", b"b"):
        table.change(1, b"x", 0, channel)
    table.drop(1)
    table.change(2, b"x", 1, b"a")
    assert table.counts() == [1, 1]
    table.drop(NAMED)
    assert table.counts() == [1, 0]


def test_earlier_levels_reject_names():
    table = Table(level=Since.NAMED_SUBSCRIBERS - 1)
    assert table.change(1, b"x", 0, b"a") != OK
    assert table.counts() == [0, 0]


NODES, NAMES = st.integers(1, 2), st.sampled_from([b"x", b"y"])
CHANNELS = st.sampled_from([b"a", b"b", b"long" * 20_000])
STEPS = st.one_of(
    st.tuples(st.just(Table.change), NODES, NAMES, st.integers(0, 2), CHANNELS),
    st.tuples(st.just(Table.drop), st.integers(0, 2)),
    st.tuples(st.just(Table.forget), NAMES),
)


@pytest.mark.long
@given(st.lists(STEPS, max_size=12))
def test_snapshots_keep_the_state_and_drops_free_all_memory(steps):
    table, restarted = Table(), Table()
    empty = table.read("MEMORY", "STATS")
    for step, *arguments in steps:
        step(table, *arguments)
        step(restarted, *arguments)
        restarted.machine = restarted.restart().machine
        restarted.since = table.since  # a leader may have heard of these changes before
        assert [*restarted.machine.snapshot()] == [*table.machine.snapshot()]
        assert restarted.counts() == table.counts()
    for node in (1, 2, NAMED):
        table.drop(node)
    assert (table.counts(), table.read("MEMORY", "STATS")) == ([0, 0], empty)
