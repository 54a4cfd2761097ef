"""What one run of a transaction sends, and what the replies mean."""

import pytest

from quorate.client.core.clerk.replies import UnexpectedReplyError
from quorate.client.core.clerk.transactions import Reading, TransactionRun, read
from quorate.client.core.errors import CommandError


def sent(operation):
    return b" ".join(operation.arguments).decode()


@pytest.fixture
def run():
    """A run that has read one key that exists and one that does not."""
    run = TransactionRun()
    run.add_reading(b"a", Reading(5, b"1"))
    run.add_reading(b"b", Reading(7, None))
    return run


def test_read():
    operation = read(b"k")
    assert (sent(operation), operation.is_write) == ("QUORATE.READ k", False)
    assert operation.result_of([5, [b"v"]]) == Reading(5, b"v")
    assert operation.result_of([5, [None]]) == Reading(5, None)
    for reply in (None, b"v", [5, []], [b"5", [b"v"]], [5, [1]]):
        with pytest.raises(UnexpectedReplyError):
            operation.result_of(reply)


def test_reads_see_writes(run):
    assert (run.value_of(b"a"), run.value_of(b"b"), run.knows(b"c")) == (b"1", None, False)
    run.delete("a")
    run.put("b", "", None)
    run.put("c", "3", None)
    assert [run.value_of(key) for key in (b"a", b"b", b"c")] == [None, b"", b"3"]


def test_first_of_two_readings_counts(run):
    run.add_reading(b"a", Reading(9, b"2"))
    assert run.value_of(b"a") == b"1"
    run.put("a", "3", None)
    assert sent(run.commit()).startswith("QUORATE.EXEC 2 5 1 a 7 0 b ")


def test_commit(run):
    run.put("a", "2", None)
    run.put("a", "3", 1.5)
    run.put("c", "4", None)
    run.delete("c")
    operation = run.commit()
    assert operation.is_write
    assert sent(operation) == "QUORATE.EXEC 2 5 1 a 7 0 b 5 SET a 3 PX 1500 2 DEL c"
    assert operation.result_of([b"OK", 0]) is True
    assert operation.result_of(None) is False
    for reply in (b"OK", [b"OK"]):
        with pytest.raises(UnexpectedReplyError):
            operation.result_of(reply)


def test_writes_without_reads():
    run = TransactionRun()
    run.put("a", "1", None)
    assert run.check() is None
    assert sent(run.commit()) == "QUORATE.EXEC 0 3 SET a 1"


def test_reads_without_writes_are_compared(run):
    operation = run.commit()
    assert (sent(operation), operation.is_write) == ("QUORATE.READ a b", False)
    assert operation.result_of([9, [b"1", None]]) is True
    assert operation.result_of([9, [b"1", b""]]) is False
    with pytest.raises(UnexpectedReplyError):
        operation.result_of(None)


def test_reads_of_one_index_need_no_check():
    run = TransactionRun()
    assert run.commit() is None
    run.add_reading(b"a", Reading(5, b"1"))
    run.add_reading(b"b", Reading(5, b"2"))
    assert run.commit() is None


def test_too_large_transaction_is_refused():
    run = TransactionRun()
    value = bytes(2 * 1024 * 1024)
    for number in range(33):
        run.put(f"{number}", value, None)
    with pytest.raises(CommandError, match=r"^ERR transaction exceeds what servers read"):
        run.commit()
