"""Listings and mirrors show only states that have existed, whatever is written meanwhile."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.client.feeds.machine_driver import PREFIX, MachineDriver
from tests.kv.examples import few_examples

from quorate import PositionTooOldError
from quorate.client.core.feeds.listing import list_values
from quorate.client.core.feeds.mirror import MirrorState

LONG = 20_000
"""A feed leaves out a value of this length."""
KEYS = [b"app:a", b"app:b", b"app:c"]

keys = st.sampled_from([*KEYS, b"other"])
single_writes = st.one_of(
    st.tuples(st.just("SET"), keys, st.sampled_from([1, LONG, LONG])),
    st.tuples(st.just("SET"), keys, st.just(LONG)),
    st.tuples(st.sampled_from(["APPEND", "RPUSH", "RENAME"]), keys, keys),
    st.sampled_from([("DEL", KEYS[0]), ("DEL", KEYS[1]), ("FLUSHALL",), ("SWAPDB", 0, 1)]),
)


class History:
    """Writes transactions, and records the strings after each. No two `SET` have one value."""

    def __init__(self, driver):
        self._driver = driver
        self._numbers = itertools.count()
        self._states = {driver.last(): ({}, set())}

    def write(self, calls):
        server = self._driver.server
        server.transact(*[self._with_value(*call) if call[0] == "SET" else call for call in calls])
        values = {key: server.read("GET", key) for key in KEYS}
        strings = {key: value for key, value in values.items() if isinstance(value, bytes)}
        self._states[self._driver.last()] = strings, {*filter(values.get, KEYS)} - {*strings}

    def at(self, position):
        return self.with_other_keys_at(position)[0]

    def with_other_keys_at(self, position):
        return self._states[max(each for each in self._states if each <= position)]

    def _with_value(self, name, key, length):
        return name, key, str(next(self._numbers)).ljust(length)


@pytest.mark.long
@few_examples
@given(
    st.lists(st.lists(single_writes, max_size=3), min_size=8, max_size=25), st.sampled_from([4, 99])
)
def test_mirror_equals_the_data_at_its_position(transactions, max_length):
    driver = MachineDriver(max_length)
    history, mirror = History(driver), MirrorState(PREFIX, page_entries=2)
    driver.max_reply_bytes = 2 * LONG
    driver.meanwhile = lambda: history.write(transactions.pop()) if transactions else None
    ends = []
    while transactions or mirror.position < driver.last():
        ends.append(driver.last())
        try:
            mirror.apply(driver.run(mirror.fetch(len(ends), 0)))
        except PositionTooOldError:
            continue
        expected = history.with_other_keys_at(mirror.position)
        assert (mirror.values, mirror.values.other_keys) == expected
        assert mirror.confirmed_at == 0 or mirror.position >= ends[mirror.confirmed_at - 1]


def test_mirror_advances_while_long_strings_change_before_every_read():
    driver = MachineDriver()
    history, mirror, numbers = History(driver), MirrorState(PREFIX), itertools.count()
    driver.meanwhile = lambda: history.write(
        [("SET", KEYS[0], LONG), ("SET", f"app:new:{next(numbers)}", LONG)]
    )
    for now in range(1, 6):
        mirror.apply(driver.run(mirror.fetch(now, 0)))
        assert mirror.values[KEYS[0]] == history.at(mirror.position)[KEYS[0]]
    assert mirror.confirmed_at > 1


@pytest.mark.long
def test_listing_outlasts_more_writes_than_its_feed_keeps():
    driver, counts = MachineDriver(max_length=5), itertools.count()
    driver.server.write("MSET", *[word for n in range(2500) for word in (f"app:{n}", "old")])
    start = driver.last()
    driver.meanwhile = lambda: driver.put("new", key=f"app:{next(counts)}")
    values, reader = driver.run(list_values(PREFIX))
    written = reader.position.counter - start.counter
    assert written > 10
    assert values == {b"app:%d" % n: b"new" if n < written else b"old" for n in range(2500)}


def test_listing_that_cannot_keep_up_says_so():
    driver = MachineDriver(max_length=1)
    driver.meanwhile = lambda: driver.put("1", "2")
    with pytest.raises(PositionTooOldError, match="greater `max_length`"):
        driver.run(list_values(PREFIX))


def test_listing_leaves_out_the_keys_that_no_feed_reports():
    driver = MachineDriver()
    driver.put("1", key="quorate:consumer:a:")
    driver.put("1", key="")
    assert driver.run(list_values(b""))[0] == {b"": b"1"}


def test_changes_of_other_keys_do_not_change_a_mirror():
    driver, mirror = MachineDriver(), MirrorState(PREFIX)
    mirror.apply(driver.run(mirror.fetch(1, 0)))
    since = mirror.position
    for key, has_changed in [("other", False), ("app:a", True)]:
        driver.put("1", key=key)
        mirror.apply(driver.run(mirror.fetch(2, 0)))
        assert mirror.has_changed(since) == has_changed
