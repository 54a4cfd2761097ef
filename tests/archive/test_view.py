"""What a node concludes from listings of the archive."""

from tests.archive.histories import WRITER, Archived

from quorate.archive.names import Piece
from quorate.archive.view import MAX_PIECES_PER_SNAPSHOT, ArchiveView, list_end


def view_of(archived, *, log_start=0):
    return ArchiveView().with_listing(list_end(archived.archive, None, log_start=log_start))


def listed_again(archived, view, *, log_start=0):
    bookmark = view.bookmark(log_start=log_start)
    return list_end(archived.archive, bookmark, log_start=log_start)


def test_log_from_the_first_entry_needs_no_snapshot():
    view = view_of(Archived(pieces=[(1, 5), (4, 9)]), log_start=7)
    assert view.restorable_index == view.logged_index(log_start=7) == 9
    assert not view.is_broken(log_start=7)


def test_node_with_the_entries_of_a_gap_fills_it_and_another_adds_a_snapshot():
    archived = Archived(pieces=[(1, 5), (11, 20)])
    older, newer = view_of(archived, log_start=3), view_of(archived, log_start=10)
    assert (older.logged_index(log_start=3), older.is_broken(log_start=3)) == (5, False)
    assert (newer.logged_index(log_start=10), newer.is_broken(log_start=10)) == (20, True)
    assert newer.takes_snapshot(index=12, size=2**40, log_start=10)
    archived.add_piece(6, 10)
    newer = newer.with_listing(listed_again(archived, newer, log_start=10))
    assert (newer.restorable_index, newer.is_broken(log_start=10)) == (20, False)


def test_removed_beginning_is_not_written_again():
    view = view_of(Archived(pieces=[(21, 30)], snapshots=[25]))
    assert view.logged_index(log_start=0) == 30


def test_later_listings_are_short():
    archived = Archived(pieces=[(1, 5), (6, 9)], snapshots=[3])
    view = view_of(archived)
    new = archived.add_piece(10, 12)
    listing = listed_again(archived, view)
    assert (listing.is_whole, listing.pieces) == (False, [archived.pieces[1], new])


def test_loss_of_the_snapshot_or_of_the_last_piece_is_noticed():
    for lost in (0, 1):
        archived = Archived(pieces=[(4, 5), (6, 9)], snapshots=[3])
        view = view_of(archived, log_start=7)
        archived.archive.remove([(archived.snapshots[0], archived.pieces[1])[lost]])
        view = view.with_listing(listed_again(archived, view, log_start=7))
        assert view.is_broken(log_start=7)


def test_latest_object_tells_the_cluster():
    assert not view_of(Archived()).is_of_another_cluster({"ffffffff"})
    for archived in (Archived(pieces=[(1, 5)]), Archived(snapshots=[5])):
        assert view_of(archived, log_start=30).is_of_another_cluster({"ffffffff"})
        assert not view_of(archived, log_start=30).is_of_another_cluster({WRITER})


def test_snapshots_get_no_more_room_than_the_log_unless_pieces_are_many():
    view = view_of(Archived(snapshots=[5]))
    view.add_piece(Piece(6, 9, WRITER, 1000))
    assert view.takes_snapshot(index=8, size=1000, log_start=0)
    assert not view.takes_snapshot(index=8, size=1001, log_start=0)
    assert not view.takes_snapshot(index=5, size=1, log_start=0)
    for index in range(10, 9 + MAX_PIECES_PER_SNAPSHOT):
        assert not view.has_many_pieces
        view.add_piece(Piece(index, index, WRITER, 1))
    assert view.takes_snapshot(index=8, size=2**40, log_start=0)
