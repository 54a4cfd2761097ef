"""A reader returns each change once and in order, or raises an error."""

import pytest
from tests.client.feeds.machine_driver import PREFIX, MachineDriver

from quorate import NoSuchFeedError, Position, PositionTooOldError
from quorate.client.core.feeds import commands
from quorate.client.core.feeds.reader import open_reader


def batches(driver, reader):
    """Returns the values of each read, up to the end of the feed."""
    found = [driver.run(reader.read(0))]
    while not reader.is_current:
        found.append(driver.run(reader.read(0)))
    return [[change.value for change in changes] for changes in found if changes]


def test_no_read_ends_within_a_transaction():
    driver = MachineDriver()
    reader = driver.run(open_reader(PREFIX, None, page_entries=2))
    driver.put("1")
    driver.server.transact(*[("SET", "app:a", value) for value in "23456"])
    assert batches(driver, reader) == [[b"1"], [b"2", b"3", b"4", b"5", b"6"]]


def test_reader_passes_other_keys_and_databases():
    driver = MachineDriver()
    reader = driver.run(open_reader(PREFIX, None))
    driver.put("1", key="other")
    driver.server.write("SET", "app:a", "1", database=1)
    driver.server.write("FLUSHDB", database=1)
    driver.server.write("SWAPDB", 1, 2)
    assert driver.run(reader.read(0)) == []
    assert reader.position == driver.last()
    for command in [("SWAPDB", 1, 0), ("FLUSHDB",), ("FLUSHALL",)]:
        driver.server.write(*command)
        (change,) = driver.run(reader.read(0))
        assert (change.key, change.event) == (None, command[0].lower())


def test_pages_shrink_until_they_fit_into_a_reply():
    driver = MachineDriver()
    reader = driver.run(open_reader(PREFIX, None))
    values = [b"%d" % number * 1000 for number in range(10)]
    driver.put(*values)
    driver.max_reply_bytes = 4000
    assert [value for batch in batches(driver, reader) for value in batch] == values


def test_oldest_position_can_be_resumed_until_the_next_write():
    driver = MachineDriver(max_length=2)
    start = driver.last()
    behind = driver.run(open_reader(PREFIX, None))
    driver.put("1", "2")
    assert batches(driver, driver.run(open_reader(PREFIX, start))) == [[b"1", b"2"]]
    driver.put("3")
    for plan in [open_reader(PREFIX, start), behind.read(0), behind.read(0)]:
        with pytest.raises(PositionTooOldError, match="dropped 1 of the changes"):
            driver.run(plan)


def test_position_beyond_the_end_is_refused():
    driver = MachineDriver()
    with pytest.raises(PositionTooOldError, match="beyond the end"):
        driver.run(open_reader(PREFIX, Position(driver.last().epoch, 1)))


@pytest.mark.parametrize("writes", ["", "1"])
def test_feed_that_is_deleted_and_created_again(writes):
    driver = MachineDriver()
    reader = driver.run(open_reader(PREFIX, None))
    driver.execute(commands.delete_feed(""))
    with pytest.raises(NoSuchFeedError, match="was deleted"):
        driver.run(reader.read(0))
    driver.execute(commands.create_feed("", 10))
    driver.put(*writes)
    for plan in [reader.read(0), open_reader(PREFIX, reader.position)]:
        with pytest.raises(PositionTooOldError, match="created again"):
            driver.run(plan)


def test_position_chooses_its_own_feed():
    driver = MachineDriver()
    broad = driver.last()
    driver.put("1")
    for prefix in (PREFIX, b"other:"):
        driver.execute(commands.create_feed(prefix, 10))
    assert driver.run(open_reader(PREFIX, None)).feed.prefix == PREFIX
    assert batches(driver, driver.run(open_reader(PREFIX, broad))) == [[b"1"]]
    other = driver.run(open_reader(b"other:", None)).position
    with pytest.raises(PositionTooOldError, match="another feed"):
        driver.run(open_reader(PREFIX, other))
