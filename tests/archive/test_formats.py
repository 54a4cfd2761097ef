"""The names and the pieces of an archive."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.archive.histories import WRITER, Archived, history_of
from tests.archive.memory_store import MemoryStore

from quorate.archive.archive import Archive, find_archive
from quorate.archive.contents import (
    DamageError,
    LaterReleaseError,
    PieceContents,
    decode_piece,
    encode_piece,
)
from quorate.archive.names import ArchivedSnapshot, Piece, parse_piece, parse_snapshot
from quorate.archive.object_store import ArchiveError, StoredObject
from quorate.archive.view import Runs
from quorate.runtime.stores.location import open_store
from quorate.storage.readables import ReadableBytes

INDICES = st.integers(1, 10**16 - 1)
CONTENTS = PieceContents(history_of(1).entries[:3], {1: -5})
PIECE = Piece(1, 3, WRITER, 0)


@pytest.mark.long
@given(st.lists(st.tuples(INDICES, INDICES).map(sorted), min_size=1))
def test_names_of_pieces_sort_by_the_last_entry(ranges):
    pieces = [Piece(first, last, WRITER, 7) for first, last in ranges]
    parsed = [parse_piece(StoredObject(name, 7)) for name in sorted(p.name for p in pieces)]
    assert parsed == sorted(pieces, key=lambda piece: (piece.last, piece.first))


@given(INDICES, st.integers(0, 2**42))
@pytest.mark.long
def test_name_of_a_snapshot_has_its_date(index, date_ms):
    snapshot = ArchivedSnapshot(index, date_ms, WRITER, 7)
    assert parse_snapshot(StoredObject(snapshot.name, 7)) == snapshot


def test_other_files_are_ignored():
    archived = Archived(pieces=[(1, 3)], snapshots=[2])
    for name in (
        "log/notes.txt",
        f"{archived.pieces[0].name}.bak",
        f"log/00000000/0001/{3:016d}-{1:016d}-{WRITER}.log",
        f"log/00000000/0000/{3:016d}-{4:016d}-{WRITER}.log",
        f"snapshots/{3:016d}-20261325T000000.000Z-{WRITER}.snapshot",
    ):
        archived.store.contents[f"c/{name}"] = b"?"
    assert list(archived.archive.pieces()) == archived.pieces
    assert archived.archive.snapshots() == archived.snapshots


@pytest.mark.parametrize(
    "cluster_id", ["my-cluster", "..", "../up", "a/b", "größe 1", "log", "%41"]
)
def test_any_cluster_id_gets_one_folder(cluster_id, tmp_path):
    Archive(open_store(str(tmp_path / "archive")), cluster_id).add_label()
    (folder,) = (tmp_path / "archive").iterdir()
    for location in (folder, folder.parent):
        assert find_archive(open_store(str(location))).cluster_id == cluster_id


def test_one_of_several_archives_has_to_be_chosen():
    store = MemoryStore()
    with pytest.raises(ArchiveError, match="there is no archive in memory://store"):
        find_archive(store)
    for cluster_id in "ab":
        Archive(store, cluster_id).add_label()
    with pytest.raises(ArchiveError, match="give one of memory://store/a, memory://store/b"):
        find_archive(store)


def test_every_change_of_a_piece_is_noticed():
    data = encode_piece(CONTENTS)
    assert decode_piece(data, PIECE, "there") == CONTENTS
    flipped = [data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :] for at in range(len(data))]
    for wrong in (*flipped, *(data[:length] for length in range(len(data))), data + b"\0"):
        with pytest.raises(DamageError, match="there is damaged"):
            decode_piece(wrong, PIECE, "there")


@pytest.mark.parametrize(("first", "last"), [(2, 4), (1, 4), (1, 2)])
def test_renamed_piece_is_noticed(first, last):
    with pytest.raises(DamageError, match="does not hold what its name says"):
        decode_piece(encode_piece(CONTENTS), Piece(first, last, WRITER, 0), "there")


def test_piece_of_a_later_release_is_no_damage(monkeypatch):
    with monkeypatch.context() as later:
        later.setattr("quorate.archive.contents.FORMAT_VERSION", 2)
        data = encode_piece(CONTENTS)
    with pytest.raises(LaterReleaseError, match="use that release"):
        decode_piece(data, PIECE, "there")


def test_damaged_snapshot_of_a_node_is_not_copied():
    archived = Archived()
    file = archived.history.snapshot(20)
    cut = ReadableBytes(file.read_at(0, file.size - 1))
    with pytest.raises(DamageError, match="own is damaged"):
        archived.archive.add_snapshot(cut, "own", WRITER, {1: 0})
    assert archived.archive.snapshots() == []


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(1, 30), st.integers(0, 5))))
def test_runs_equal_a_set(added):
    runs, indices = Runs(), set()
    for first, more in added:
        runs.add(first, first + more)
        indices |= set(range(first, first + more + 1))
    assert runs.last == max(indices, default=0)
    for index in range(40):
        assert runs.reach(index) == next(at for at in range(index, 50) if at + 1 not in indices)


def test_header_may_end_anywhere_in_a_sector():
    for terms in range(30, 60):
        contents = CONTENTS._replace(clock_offsets=dict.fromkeys(range(terms), 2**40))
        assert decode_piece(encode_piece(contents), PIECE, "there") == contents
