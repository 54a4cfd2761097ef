"""What tells a node that its archive has lost objects, has a gap, or is another cluster's."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.archive.histories import WRITER, Archived
from tests.archive.memory_store import MemoryStore

from quorate.archive.archive import Archive, find_archive
from quorate.archive.gaps import find_gaps
from quorate.archive.memory import (
    ArchiveMemory,
    is_back,
    load_memory,
    missing_witnesses,
    save_memory,
)
from quorate.archive.names import ArchivedSnapshot
from quorate.archive.object_store import ArchiveError
from quorate.archive.verification import verify_archive
from quorate.archive.view import ArchiveView, list_end
from quorate.codec.origin import NO_ORIGIN, new_origin
from quorate.testing.simulator.memory_disk import MemoryDisk

DAY_MS = 86_400_000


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
    assert missing_witnesses(archived.archive, memory.witnesses, keep_ms=None) == ()
    archived.store.contents.clear()
    lost = memory.with_loss(missing_witnesses(archived.archive, memory.witnesses, keep_ms=None))
    disk = MemoryDisk()
    save_memory(disk, lost)
    assert load_memory(disk) == lost
    archived.add_snapshot(3)
    archived.add_piece(4, 12)
    assert not is_back(archived.archive, lost.loss, keep_ms=None)
    archived.add_piece(4, 9)
    assert is_back(archived.archive, lost.loss, keep_ms=None)
    assert lost.before_loss() == memory


@pytest.mark.parametrize(("span_ms", "is_lost"), [(DAY_MS, False), (DAY_MS - 1, True)])
def test_removal_of_old_objects_while_a_node_was_down_is_no_loss(span_ms, is_lost):
    archived = Archived(pieces=[(1, 5)])
    witnesses = ArchiveMemory("here").with_witnesses(archived.pieces).witnesses
    snapshots = (ArchivedSnapshot(10, 0, WRITER, 0), ArchivedSnapshot(20, span_ms, WRITER, 0))
    archived.store.contents = {f"c/{each.name}": b"" for each in snapshots}
    assert bool(missing_witnesses(archived.archive, witnesses, keep_ms=7 * DAY_MS)) == is_lost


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
