"""What tells a node that its archive has lost objects, has a gap, or is another cluster's."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.archive.histories import WRITER, Archived
from tests.archive.memory_store import MemoryStore

from quorate.archive.archive import Archive, find_archive
from quorate.archive.memory import (
    ArchiveMemory,
    find_loss,
    is_back,
    load_memory,
    save_memory,
)
from quorate.archive.names import ArchivedSnapshot
from quorate.archive.object_store import ArchiveError
from quorate.archive.view import ArchiveView, find_gaps, list_end
from quorate.codec.origin import NO_ORIGIN, new_origin
from quorate.restore.points_in_time import verify_archive
from quorate.simulator.machines.memory_disk import MemoryDisk

DAY_MS = 86_400_000


@pytest.mark.long
@settings(max_examples=60)
@given(
    pieces=st.sets(st.tuples(st.integers(1, 16), st.integers(0, 6)), max_size=6),
    snapshots=st.sets(st.integers(1, 22), max_size=3),
)
def test_names_show_the_gaps_that_verify_finds(pieces, snapshots):
    archived = Archived(pieces=[(a, a + more) for a, more in pieces], snapshots=[*snapshots, 25])
    verified = verify_archive(archived.reader())
    after = verified.spans[0].first.index
    assert find_gaps(archived.archive, after=after, until=25) == verified.gaps


def test_gap_ends_when_the_moments_before_it_are_removed():
    archived = Archived(pieces=[(1, 5)], snapshots=[3, 10])
    assert find_gaps(archived.archive, after=5, until=10) == [(6, 9)]
    archived.archive.remove([archived.pieces[0], archived.snapshots[0]])
    assert find_gaps(archived.archive, after=5, until=10) == []


def test_loss_lasts_until_all_that_was_missing_is_back():
    archived = Archived(pieces=[(4, 9)], snapshots=[3])
    memory = ArchiveMemory("here", reached=9).with_witnesses(archived.snapshots + archived.pieces)
    assert find_loss(archived.archive, memory, keep_ms=None) is None
    archived.store.contents.clear()
    lost = memory.with_loss(find_loss(archived.archive, memory, keep_ms=None))
    disk = MemoryDisk()
    save_memory(disk, lost)
    assert load_memory(disk) == lost
    archived.add_snapshot(3)
    archived.add_piece(4, 12)
    assert not is_back(archived.archive, lost.loss, keep_ms=None)
    archived.add_piece(4, 9)
    assert is_back(archived.archive, lost.loss, keep_ms=None)
    assert lost.before_loss() == memory


def test_only_the_marker_tells_a_returned_archive_from_one_that_is_begun_anew():
    """A snapshot that was copied again ended the loss, when the last piece was a day old."""
    archived = Archived(pieces=[(4, 9)], snapshots=[3])
    archived.archive.add_marker("markers/a")
    memory = ArchiveMemory("here", marker="markers/a")
    memory = memory.with_witnesses(archived.snapshots + archived.pieces)
    archived.store.contents.clear()
    loss = find_loss(archived.archive, memory, keep_ms=None)
    assert not memory.with_loss(loss).marker
    date_ms = archived.add_snapshot(3).date_ms
    for index, days in ((10, 1), (20, 2)):
        later = ArchivedSnapshot(index, date_ms + days * DAY_MS, WRITER, 0)
        archived.store.contents[f"c/{later.name}"] = b""
    assert not is_back(archived.archive, loss, keep_ms=None)
    archived.archive.remove(archived.snapshots)  # as the other nodes do in the share meanwhile
    archived.archive.add_marker("markers/a")
    assert is_back(archived.archive, loss, keep_ms=None)


@pytest.mark.parametrize("snapshots", [[], [3]])
def test_thorough_listing_notices_a_hole_before_the_last_piece(snapshots):
    archived = Archived(pieces=[(1, 5), (6, 9), (10, 12)], snapshots=snapshots)
    view = ArchiveView().with_listing(list_end(archived.archive, None, log_start=0))

    def listing(**options):
        return list_end(archived.archive, view.bookmark(log_start=0), log_start=0, **options)

    assert listing(is_thorough=True) == listing()
    archived.archive.remove(archived.pieces[1:2])
    assert view.with_listing(listing(is_thorough=True)).restorable_index == 5


@pytest.mark.parametrize(("span_ms", "is_lost"), [(DAY_MS, False), (DAY_MS - 1, True)])
def test_removal_of_old_objects_while_a_node_was_down_is_no_loss(span_ms, is_lost):
    archived = Archived(pieces=[(1, 5)])
    memory = ArchiveMemory("here").with_witnesses(archived.pieces)
    snapshots = (ArchivedSnapshot(10, 0, WRITER, 0), ArchivedSnapshot(20, span_ms, WRITER, 0))
    archived.store.contents = {f"c/{each.name}": b"" for each in snapshots}
    assert bool(find_loss(archived.archive, memory, keep_ms=7 * DAY_MS)) == is_lost


def test_loss_of_the_first_piece_is_noticed_while_there_is_no_snapshot():
    """An expiry rule took it. The node went on appending to a log that led nowhere."""
    archived = Archived(pieces=[(1, 5), (6, 9)])
    view = ArchiveView().with_listing(list_end(archived.archive, None, log_start=0))
    archived.archive.remove(archived.pieces[:1])
    listing = list_end(archived.archive, view.bookmark(log_start=0), log_start=0)
    assert view.with_listing(listing).restorable_index == 0


def test_archive_without_its_label_is_found_by_its_objects():
    archived = Archived(pieces=[(1, 5)])
    del archived.store.contents["c/archive.json"]
    archived.store.contents["notes/log/today"] = b""
    assert find_archive(archived.store).cluster_id == "c"
    Archive(archived.store, "other").add_label()
    with pytest.raises(ArchiveError, match="several clusters"):
        find_archive(archived.store)


def test_archive_belongs_to_the_first_founding_that_claims_it():
    archive, first, second = Archive(MemoryStore(), "c"), new_origin({1: "a"}), new_origin({1: "b"})
    assert archive.origin() == NO_ORIGIN
    assert [archive.claim(each) for each in (first, second, first)] == [True, False, True]
    assert archive.origin() == first


def test_founding_that_claims_between_the_steps_of_another_is_seen():
    class Racing(MemoryStore):
        def put(self, name, content):
            super().put("c/origins/other.json", content)
            super().put(name, content)

    assert not Archive(Racing(), "c").claim(new_origin({1: "a"}))
