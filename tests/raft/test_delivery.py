"""What the layer above is given: entries in portions, and snapshots before what follows them."""

import pytest
from tests.support.configurations import configuration_of

from quorate.raft.delivery import Delivery
from quorate.raft.entry import ENTRY_HEADER_BYTES, Entry, EntryKind
from quorate.raft.log import RaftLog
from quorate.raft.snapshot import LogStart, SnapshotMetadata


def metadata(index):
    return SnapshotMetadata(index, 1, 0, configuration_of([1, 2, 3]))


def log_after(index):
    entries = [Entry(place, 1, 0, EntryKind.DATA, b"") for place in range(index + 1, index + 6)]
    return RaftLog(LogStart(index, 1), metadata(index), entries)


def indices(delivery, commit_index):
    return [entry.index for entry in delivery.take_entries(commit_index)]


def test_entries_come_in_portions():
    delivery = Delivery(log_after(10), max_bytes=2 * ENTRY_HEADER_BYTES, max_waiting_bytes=1_000)
    assert not delivery.is_due(10)
    assert delivery.is_due(13)
    assert [indices(delivery, 13) for _ in range(3)] == [[11, 12], [13], []]
    assert delivery.index == 13


def test_entries_wait_for_restore():
    delivery = Delivery(log_after(10), max_bytes=1000, max_waiting_bytes=1_000)
    delivery.install(metadata(12))
    assert delivery.take_snapshot() == metadata(12)
    assert delivery.take_snapshot() is None
    assert not delivery.is_due(13)
    assert indices(delivery, 13) == []
    delivery.restored(11)
    assert not delivery.is_due(13)
    delivery.restored(12)
    assert indices(delivery, 13) == [13]


def test_newer_snapshot_counts():
    delivery = Delivery(log_after(10), max_bytes=1000, max_waiting_bytes=1_000)
    delivery.install(metadata(11))
    delivery.install(metadata(13))
    assert delivery.take_snapshot() == metadata(13)
    delivery.restored(11)
    assert indices(delivery, 15) == []
    delivery.restored(13)
    assert indices(delivery, 15) == [14, 15]


def test_snapshot_that_was_restored_early_is_not_handed_out():
    """The disk yields its newest snapshot. Restoring it again would undo the entries after it."""
    delivery = Delivery(log_after(10), max_bytes=1000, max_waiting_bytes=1_000)
    delivery.install(metadata(11))
    assert delivery.take_snapshot() == metadata(11)
    delivery.install(metadata(13))
    delivery.restored(13)
    assert (delivery.take_snapshot(), indices(delivery, 15)) == (None, [14, 15])


def test_older_snapshot_is_asserted():
    delivery = Delivery(log_after(10), max_bytes=1000, max_waiting_bytes=1_000)
    delivery.take_entries(13)
    with pytest.raises(AssertionError):
        delivery.install(metadata(12))


@pytest.mark.parametrize(("replayed_entries", "is_congested"), [(0, True), (2, True), (99, False)])
def test_the_log_found_at_startup_may_exceed_the_backlog(replayed_entries, is_congested):
    log = log_after(10)
    delivery = Delivery(
        log,
        max_bytes=1000,
        max_waiting_bytes=ENTRY_HEADER_BYTES,
        max_replayed_bytes=replayed_entries * ENTRY_HEADER_BYTES,
    )
    assert delivery.is_congested(15) is is_congested
    log.append(Entry(16, 1, 0, EntryKind.DATA, b"new"))
    assert delivery.is_congested(16)
