"""Requests wait for those of other clients that are still sending."""

from quorate.server.batcher import FEW_CLIENTS, MAX_WAIT_US, Batcher

MANY = FEW_CLIENTS + 1


def batcher_after(replies):
    """Returns the state after a turn with this many replies."""
    batcher = Batcher()
    batcher.replies_sent(replies)
    return batcher


def test_few_clients_never_wait():
    for replies in range(FEW_CLIENTS + 1):
        batcher = batcher_after(replies)
        batcher.data_arrived()
        assert not batcher.should_wait(0)
        assert not batcher.needs_check


def test_waits_while_data_arrives():
    batcher = batcher_after(MANY)
    for now in range(5):
        batcher.data_arrived()
        assert batcher.should_wait(now)
        assert batcher.needs_check
    assert not batcher.should_wait(5), "no data since the last check"
    assert not batcher.needs_check


def test_waits_once_after_replies():
    batcher = batcher_after(MANY)
    assert batcher.needs_check, "a check shows whether the clients send again"
    assert batcher.should_wait(0)
    assert not batcher.should_wait(1)


def test_wait_is_bounded():
    batcher = batcher_after(MANY)
    for now in (0, MAX_WAIT_US - 1):
        batcher.data_arrived()
        assert batcher.should_wait(now)
    batcher.data_arrived()
    assert not batcher.should_wait(MAX_WAIT_US)
    batcher.data_arrived()
    assert batcher.should_wait(MAX_WAIT_US), "the next wait has a time of its own"


def test_turn_without_replies_changes_nothing():
    batcher = batcher_after(MANY)
    assert batcher.should_wait(0)
    batcher.replies_sent(0)
    batcher.data_arrived()
    assert batcher.should_wait(1)
