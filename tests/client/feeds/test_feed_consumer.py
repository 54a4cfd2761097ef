"""The results of a consumer have each change once, however many processes run it."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from tests.client.feeds.machine_driver import PREFIX, MachineDriver
from tests.kv.examples import few_examples

from quorate import PositionTooOldError
from quorate.client.core.feeds.consumer import Consumer


def new_consumer(start=None):
    return Consumer(PREFIX, "billing", start, page_entries=3)


def step(driver, consumer):
    """Tries to handle one change; returns whether there may be more."""
    change = driver.run(consumer.next_change(0))
    if change is None:
        return not consumer.is_current
    found = driver.server.read("GET", consumer.key)
    if found == consumer.stored:
        result = ("APPEND", "results", change.value or "F")
        driver.server.transact(result, ("SET", consumer.key, change.position))
    consumer.note_transaction(found)
    return True


def results(driver, consumer):
    while step(driver, consumer):
        pass
    return driver.server.read("GET", "results") or b""


@pytest.mark.long
@few_examples
@given(st.lists(st.sampled_from([0, 0, 1, 1, "write", "write", "restart", "flush"]), min_size=15))
@example([0, "write", "flush"])
def test_two_processes_through_restarts_and_flushes(events):
    driver, consumers, expected = MachineDriver(), [new_consumer(), new_consumer()], ""
    for number, event in enumerate(events):
        if event == "write":
            driver.put(f"{number};")
            expected += f"{number};"
        elif event == "flush":
            driver.server.write("FLUSHALL")
            expected = "F"
        elif event == "restart":
            consumers[0] = new_consumer()
        else:
            step(driver, consumers[event])
    assert [results(driver, each) for each in consumers] == [expected.encode()] * 2


def test_new_consumer_begins_at_its_start():
    driver = MachineDriver()
    driver.put("1")
    start = driver.last()
    driver.put("2")
    assert results(driver, new_consumer(start)) == b"2"
    assert results(driver, new_consumer(start)) == b"2"


@pytest.mark.parametrize("is_restored", [False, True])
def test_consumer_without_a_position_does_not_skip_changes(is_restored):
    driver = MachineDriver(max_length=4)
    results(driver, new_consumer())
    driver.server.write("DEL", new_consumer().key)
    driver.put(*"12345")
    if is_restored:
        driver.server.machine.begin_history(date_ms=0, least_token=0)
    with pytest.raises(PositionTooOldError, match="has no position"):
        results(driver, new_consumer())
    start = driver.last()
    driver.put("5")
    assert results(driver, new_consumer(start)) == b"5"


@pytest.mark.parametrize("command", [("FLUSHALL",), ("FLUSHDB",), ("SWAPDB", 0, 1)])
def test_newer_start_skips_nothing_after_a_flush(command):
    driver = MachineDriver()
    results(driver, new_consumer())
    driver.put("1")
    driver.server.write(*command)
    driver.put("2")
    assert results(driver, new_consumer(driver.last())) == b"F2"


def test_consumer_finds_its_flush_in_a_full_feed_that_keeps_moving():
    driver = MachineDriver(max_length=20)
    driver.put(*"x" * 20)
    driver.server.write("FLUSHALL")
    driver.server.write("DEL", new_consumer().key)  # as a flush does before level 11
    driver.meanwhile = lambda: driver.put("y")
    consumer = Consumer(PREFIX, "billing", None)
    assert driver.run(consumer.next_change(0)).event == "flushall"


def test_consumer_of_quiet_keys_stays_within_a_busy_feed():
    driver = MachineDriver(max_length=8)
    driver.put("1")
    for _ in range(6):
        assert results(driver, new_consumer()) == b"1"
        driver.put("a", "b", "c", key="other")


def test_process_that_is_too_far_behind_follows_the_other():
    driver, slow, quick = MachineDriver(max_length=4), new_consumer(), new_consumer()
    results(driver, slow)
    for value in "12345":
        driver.put(value)
        results(driver, quick)
    driver.put("6")
    assert results(driver, slow) == b"123456"


def test_consumer_that_is_too_far_behind_continues_when_its_key_is_set():
    driver, consumer = MachineDriver(max_length=4), new_consumer()
    driver.put("1")
    results(driver, consumer)
    driver.put(*"23456")
    for each in (consumer, new_consumer()):
        with pytest.raises(PositionTooOldError, match="quorate:consumer:billing:app:"):
            results(driver, each)
    driver.put(driver.last(), key=consumer.key)
    driver.put("7")
    assert results(driver, consumer) == b"17"
