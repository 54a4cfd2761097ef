"""A moment is restored exactly, or refused; `verify` says the same of each moment."""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.archive.histories import CLOCK_OFFSETS, Archived, history_of

from quorate.archive.archive import remove_old
from quorate.archive.contents import LaterReleaseError, NoSuchPointInTimeError, PieceContents
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import encode_level
from quorate.restore.points_in_time import (
    LATEST,
    PointInTime,
    replay_to_point_in_time,
    verify_archive,
)
from quorate.restore.replay import ArchiveReader, Replay
from quorate.runtime.background import map_ahead
from quorate.wire.announcement import LEVELS


def in_tens(last):
    return [(first, min(first + 9, last)) for first in range(1, last + 1, 10)]


def restorable(archived, last):
    """Tries each index; returns those that are restored, each with the right state."""
    found = set()
    for index in range(1, last + 1):
        try:
            replay = replay_to_point_in_time(archived.reader(), PointInTime(index=index))
        except NoSuchPointInTimeError:
            continue
        assert archived.history.is_state_at(index, replay)
        found.add(index)
    return found


def spans_of(findings):
    return [(span.first.index, span.last.index) for span in findings.spans]


@pytest.mark.long
@pytest.mark.parametrize("level", range(1, LEVELS.offered + 1))
def test_log_of_each_level_is_restored_and_verified(level):
    last = history_of(level).last
    archived = Archived(level, pieces=in_tens(last), snapshots=[last // 3, last // 2])
    reader = ArchiveReader(archived.archive, read_all=map_ahead)
    for index in (1, last // 3, last // 3 + 7, last // 2 - 1):
        assert archived.history.is_state_at(
            index, replay_to_point_in_time(reader, PointInTime(index=index))
        )
    assert archived.history.is_state_at(last, replay_to_point_in_time(reader, LATEST))
    findings = verify_archive(reader)
    assert (spans_of(findings), findings.gaps, reader.damage) == ([(1, last)], [], [])


@pytest.mark.long
@settings(max_examples=40)
@given(
    pieces=st.sets(st.tuples(st.integers(1, 16), st.integers(0, 6), st.booleans()), max_size=9),
    snapshots=st.dictionaries(st.integers(1, 22), st.booleans(), max_size=4),
)
def test_exactly_the_moments_behind_intact_files_are_restored(pieces, snapshots):
    archived = Archived()
    logged, expected = set(), set()
    for number, (first, more, is_intact) in enumerate(sorted(pieces)):
        piece = archived.add_piece(first, first + more, f"{number:08d}")
        if is_intact:
            logged |= set(range(first, first + more + 1))
        else:
            archived.damage(piece)
    for index, is_intact in snapshots.items():
        snapshot = archived.add_snapshot(index)
        if not is_intact:
            archived.damage(snapshot)
    for index in range(1, 24):
        if snapshots.get(index) or (index in logged and (index == 1 or index - 1 in expected)):
            expected.add(index)
    assert restorable(archived, 23) == expected
    findings = verify_archive(archived.reader())
    assert {at for first, last in spans_of(findings) for at in range(first, last + 1)} == expected
    latest = max([*(first + more for first, more, _ in pieces), *snapshots], default=0)
    in_gaps = {at for first, last in findings.gaps for at in range(first, last + 1)}
    assert in_gaps == set(range(min(expected, default=99), latest + 1)) - expected
    if latest in expected:
        assert replay_to_point_in_time(archived.reader(), LATEST).index == latest
    else:
        with pytest.raises(NoSuchPointInTimeError):
            replay_to_point_in_time(archived.reader(), LATEST)


@pytest.mark.long
@pytest.mark.parametrize("level", [1, 2])
def test_date_gives_the_last_entry_that_is_not_later(level):
    history = history_of(level)
    archived = Archived(level, pieces=in_tens(history.last), snapshots=range(5, history.last, 20))
    replay, last_at = Replay(), {}
    for entry in history.entries:
        replay.apply(entry, replay.date_of(entry, CLOCK_OFFSETS), "the log")
        last_at[replay.date_ms] = entry.index
        assert replay.state.level == 1 or replay.date_ms == replay.state.date_ms
    dates = list(last_at)
    assert dates == sorted(dates)
    assert len(dates) > 5
    for date, following in zip(dates, [*dates[1:], dates[-1] + 1], strict=True):
        for wanted in {date, following - 1}:
            replay = replay_to_point_in_time(archived.reader(), PointInTime(date_ms=wanted))
            assert history.is_state_at(last_at[date], replay)
    with pytest.raises(NoSuchPointInTimeError, match="`quorate verify` shows the moments"):
        replay_to_point_in_time(archived.reader(), PointInTime(date_ms=dates[0] - 1))
    with pytest.raises(
        NoSuchPointInTimeError, match=f"it ends with index {history.last} .*leave out"
    ):
        replay_to_point_in_time(archived.reader(), PointInTime(date_ms=dates[-1] + 1))


def test_log_that_was_written_again_behind_a_later_piece_is_verified():
    """The piece with entry 1 was not the first by name, and `verify` found no moment at all."""
    archived = Archived(pieces=[(11, 12), (1, 15)])
    assert spans_of(verify_archive(archived.reader())) == [(1, 15)]


def test_refusals_name_the_nearest_moments():
    archived = Archived(pieces=[(1, 10), (21, 30), (41, 50)], snapshots=[25])
    with pytest.raises(
        NoSuchPointInTimeError, match=r"nearest moments are index 10 and index 25 \(2"
    ):
        replay_to_point_in_time(archived.reader(), PointInTime(index=22))
    with pytest.raises(
        NoSuchPointInTimeError, match=r"its latest moment; nothing after .* --at 30$"
    ):
        replay_to_point_in_time(archived.reader(), LATEST)
    findings = verify_archive(archived.reader())
    assert (spans_of(findings), findings.gaps) == ([(1, 10), (25, 30)], [(11, 24), (31, 50)])
    assert spans_of(verify_archive(archived.reader(), since=PointInTime(index=27))) == [(25, 30)]


def test_damage_is_named_even_if_other_files_have_the_data():
    archived = Archived(pieces=[(1, 10), (8, 20), (11, 20)], snapshots=[15])
    archived.damage(archived.pieces[1])
    archived.damage(archived.snapshots[0])
    for read in (verify_archive, lambda reader: replay_to_point_in_time(reader, LATEST)):
        reader = archived.reader()
        read(reader)
        assert sorted(text.partition(" is damaged")[0] for text in reader.damage) == [
            archived.archive.location_of(part)
            for part in (archived.pieces[1], archived.snapshots[0])
        ]


def test_verifying_since_a_damaged_snapshot_begins_with_the_one_before():
    """It said that no moment can be restored."""
    archived = Archived(pieces=[(3, 30)], snapshots=[5, 10, 20])
    archived.damage(archived.snapshots[2])
    reader = archived.reader()
    assert spans_of(verify_archive(reader, since=PointInTime(index=25))) == [(10, 30)]
    assert len(reader.damage) == 1


def test_objects_of_another_cluster_are_noticed():
    archived = Archived(pieces=[(1, 10)])
    entries = archived.history.entries
    other = (*entries[7:9], msgspec.structs.replace(entries[9], term=9), *entries[10:12])
    archived.archive.add_piece(PieceContents(other, {1: 0}), "ffffffff")
    snapshot = history_of(4).snapshot(5)
    archived.archive.add_snapshot(snapshot, "other", "ffffffff", {1: 0})
    reader = archived.reader()
    verify_archive(reader)
    assert "differs from the state that the log before it gives" in reader.damage[0]
    assert "contradicts the piece before it" in reader.damage[1]


def test_later_level_needs_a_later_release():
    archived = Archived(pieces=[(1, 1)])
    entry = Entry(2, 1, 10**9, EntryKind.LEVEL, encode_level(LevelChange(99, 0)))
    archived.archive.add_piece(PieceContents((entry,), {1: 0}), "ffffffff")
    with pytest.raises(LaterReleaseError):
        replay_to_point_in_time(archived.reader(), LATEST)
    assert replay_to_point_in_time(archived.reader(), PointInTime(index=1)).index == 1


def test_removing_old_objects_keeps_the_moments_that_are_young_enough():
    last = history_of(1).last
    archived = Archived(pieces=in_tens(last), snapshots=[5, 25, last])
    _, middle, newest = archived.snapshots
    age_ms = newest.date_ms - middle.date_ms
    assert remove_old(archived.archive, keep_ms=10**12) is None
    assert remove_old(archived.archive, keep_ms=age_ms) == middle
    assert remove_old(archived.archive, keep_ms=age_ms) is None, "nothing more"
    assert archived.archive.snapshots() == [middle, newest]
    assert list(archived.archive.pieces()) == archived.pieces[2:]
    assert restorable(archived, last) == set(range(25, last + 1))
    assert verify_archive(archived.reader()).gaps == []


def test_entries_of_level_1_that_are_archived_after_an_outage_keep_their_dates():
    """The chaos run found them dated too late, by the length of the outage."""
    archived = Archived()
    first, before_outage, after_outage = (
        Entry(index, term, 100 * index, EntryKind.NO_OP) for index, term in ((1, 1), (2, 1), (3, 2))
    )
    archived.archive.add_piece(PieceContents((first,), {1: 5000}), "ffffffff")
    archived.archive.add_piece(PieceContents((before_outage, after_outage), {2: 9000}), "ffffffff")
    for date_ms, index in ((5199, 1), (5200, 2), (9299, 2), (9300, 3)):
        assert (
            replay_to_point_in_time(archived.reader(), PointInTime(date_ms=date_ms)).index == index
        )
