"""The file of a backup: how it is made, and what its reader says of files that are not quite it."""

import gzip
import io
import random
import subprocess
import tarfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.kv.acl.users import Users
from quorate.raft.configuration import Configuration, Member
from quorate.raft.snapshot import SnapshotMetadata
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.backup import Backup, cluster_in_file_name
from quorate.storage.backup_reader import MAX_FILES, NoBackupError, check_backup
from quorate.storage.readables import ReadableBytes
from quorate.storage.snapshots import SnapshotPart
from quorate.storage.store import Store

MEMBERS = (Member(1, "peer:1", "client:1"),)
COVERED = SnapshotMetadata(index=7, term=2, time_ms=0, configuration=Configuration(voters=MEMBERS))


def open_store():
    disk = MemoryDisk()
    Store.initialize(disk, cluster_id="c", node=1, data_id="d", members=MEMBERS, segment_size=4096)
    store = Store.open(disk, segment_size=4096)
    store.remember_users(Users())
    store.snapshots.write(SnapshotPart(COVERED, (b"a" * 300, b"b"), is_first=True, is_last=True))
    return disk, store


BACKUP = Backup(open_store()[1], date_s=1_700_000_000)
WHOLE = BACKUP.read_at(0, BACKUP.size)
with tarfile.open(fileobj=io.BytesIO(WHOLE)) as _archive:
    FILES = {member.name: _archive.extractfile(member).read() for member in _archive}


def check(data):
    return check_backup(ReadableBytes(data), "FILE")


def refusal(data):
    with pytest.raises(NoBackupError) as raised:
        check(data)
    return str(raised.value)


def packed(files):
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return output.getvalue()


@given(st.integers(0, len(WHOLE) + 9), st.integers(0, len(WHOLE) + 9))
@pytest.mark.long
def test_any_part_is_that_part_of_the_whole(offset, length):
    assert BACKUP.read_at(offset, length) == WHOLE[offset : offset + length]


@pytest.mark.long
def test_every_cut_is_noticed_until_only_the_closing_zeros_are_missing():
    assert "is empty" in refusal(b"")
    complete = len(WHOLE) - 2 * tarfile.BLOCKSIZE
    for length in range(1, complete):
        expected = "is not a Quorate backup" if length < tarfile.BLOCKSIZE else "ends too early"
        assert expected in refusal(WHOLE[:length]), length
    for length in (complete, complete + 1, len(WHOLE)):
        assert check(WHOLE[:length]) == ("c", COVERED)


def test_changed_byte_is_noticed_in_snapshot_users_and_identity():
    for name, data in FILES.items():
        start = WHOLE.index(data)
        for position in () if name.endswith(".wal") else range(start, start + len(data), 3):
            changed = bytearray(WHOLE)
            changed[position] ^= 0x10
            assert "FILE is damaged" in refusal(bytes(changed)), (name, position - start)


@pytest.mark.parametrize(
    "options",
    [
        ("-C", "data", "."),
        ("data",),
        ("--format=pax", "data"),
        ("--format=ustar", "-C", "data", *sorted(FILES, reverse=True)),
    ],
)
@pytest.mark.long
def test_unpacked_and_packed_again_with_tar(tmp_path, options):
    (tmp_path / "data").mkdir()
    subprocess.run(["tar", "-xf", "-", "-C", "data"], input=WHOLE, cwd=tmp_path, check=True)
    again = subprocess.check_output(["tar", "-cf", "-", *options], cwd=tmp_path)
    assert check(again) == ("c", COVERED)


def test_other_files_beside_it_do_no_harm():
    attributes = {f"._{name}": b"of macOS" for name in FILES}
    assert check(packed(attributes | FILES | {"README": b"notes"})) == ("c", COVERED)


def test_data_directory_is_no_backup_even_if_it_is_outdated():
    disk, _ = open_store()
    files = {name: disk.open(name).read_all() for name in disk.names()}
    assert "use `quorate recover`" in refusal(packed(files))
    outdated = FILES | {name: data for name, data in files.items() if name.endswith(".wal")}
    assert "use `quorate recover`" in refusal(packed(outdated))


def header(**fields):
    member = tarfile.TarInfo("x")
    for name, value in fields.items():
        setattr(member, name, value)
    return member.tobuf(tarfile.GNU_FORMAT)


OTHER_FILES = {
    "gzip": (gzip.compress(WHOLE), "is not a Quorate backup"),
    "random": (random.Random(1).randbytes(5000), "is not a Quorate backup"),
    "zeros": (bytes(5000), "is not a Quorate backup"),
    "rdb": (b"REDIS0011" * 100, "is not a Quorate backup"),
    "other archive": (packed({"notes": b"text"}), "is not a Quorate backup"),
    "many files": (header() * (MAX_FILES + 1), "is not a Quorate backup"),
    "negative size": (header() + header(size=-512) + bytes(1024), "is not a Quorate backup"),
    "huge file": (header(size=2**80) + bytes(1024), "is not a Quorate backup"),
    "huge header": (
        header(type=tarfile.XHDTYPE, size=2**50) + bytes(1024),
        "is not a Quorate backup",
    ),
    "endless names": (header(type=tarfile.GNUTYPE_LONGNAME) * 2000, "is not a Quorate backup"),
    "two backups": (
        packed({f"{day}/{name}": data for day in "ab" for name, data in FILES.items()}),
        "several backups",
    ),
    "no snapshot": (
        packed({name: data for name, data in FILES.items() if "snapshot" not in name}),
        "ends too early",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", OTHER_FILES)
def test_other_file(kind):
    data, text = OTHER_FILES[kind]
    assert text in refusal(data)


@pytest.mark.parametrize(
    ("cluster_id", "name"), [("a-1.b", "a-1.b"), ('../x y"ä', "_._x_y__"), ("-f", "_f")]
)
def test_cluster_in_file_name(cluster_id, name):
    assert cluster_in_file_name(cluster_id) == name
