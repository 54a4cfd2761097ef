"""Sources as backup jobs and people leave them: each is read, or named for what it is."""

import bz2
import gzip
import io
import lzma
import tarfile
import tempfile
import zipfile

import pytest
from tests.archive.histories import Archived
from tests.restore.stopped_nodes import ORDERED, log_of, store_log, writes
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate.raft.configuration import Member
from quorate.replica.state_machine import NewHistory
from quorate.restore.new_cluster import write_new_cluster
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import LATEST
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.backup import Backup
from quorate.storage.store import Store

KEY = b'"key":"k","type":"string","value":"v"'
RDB = b"REDIS0011\xfa"


def files_of(disk):
    return {name: disk.open(name).read_all() for name in disk.names()}


def make_backup(node):
    disk, member = MemoryDisk(), Member(1, "h:2", "h:1", "d")
    write_new_cluster(
        disk, NodeData(node).replay(LATEST), cluster_id="c", member=member, history=NewHistory(0)
    )
    backup = Backup(Store.open(disk, segment_size=4096), date_s=0)
    return backup.read_at(0, backup.size)


def tar(files, folder=""):
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as packed:
        for name, data in files.items():
            member = tarfile.TarInfo(folder + name)
            member.size = len(data)
            packed.addfile(member, io.BytesIO(data))
    return output.getvalue()


def zipped(files):
    output = io.BytesIO()
    with zipfile.ZipFile(output, "w") as packed:
        for name, data in files.items():
            packed.writestr(name, data)
    return output.getvalue()


def each_gzipped(files):
    return {f"{name}.gz": gzip.compress(data) for name, data in files.items()}


def below(folder, files):
    return {f"{folder}/{name}": data for name, data in files.items()}


def save(path, source):
    """Writes bytes as a file, and a dictionary as a folder."""
    for name, data in source.items() if isinstance(source, dict) else [("", source)]:
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_bytes(data)
    return path


_DISK = store_log(MemoryDisk(), log_of([writes(ORDERED, 1, "SET k v")]), voters=1)
NODE, BACKUP = files_of(_DISK), make_backup(_DISK)
with tarfile.open(fileobj=io.BytesIO(BACKUP)) as _tar:
    UNPACKED = {member.name: _tar.extractfile(member).read() for member in _tar}
ARCHIVE = Archived(pieces=[(1, 10)], snapshots=[]).store.contents
LITTER = {".DS_Store": b"\0\0\0\1Bud1", "._identity.json": b"\0\5\26\7", "lost+found/#12": b"?"}


@pytest.fixture(autouse=True)
def leaves_no_temporary_file(tmp_path, monkeypatch):
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    yield
    assert not list((tmp_path / "tmp").iterdir())


READABLE = {
    "gzip": gzip.compress(BACKUP),
    "bzip2 in xz": lzma.compress(bz2.compress(BACKUP), preset=0),
    "backup in a zip file": zipped({"b.tar": BACKUP, "__MACOSX/._b.tar": b"?"}),
    "backup in a tar file": tar({"nightly/b.tar.gz": gzip.compress(BACKUP)}),
    "unpacked backup": UNPACKED | LITTER,
    "backup packed again with zip": zipped(below("b", UNPACKED)),
    "tar of a node": gzip.compress(tar(NODE | LITTER, "/var/lib/quorate/")),
    "tar of a healed node": tar(NODE | below("old-1", NODE), "./"),
    "tar with paths that lead out": tar(NODE, "../../"),
    "node with compressed files": each_gzipped(NODE),
    "node with a compressed log": NODE | {"0000000001.wal": gzip.compress(NODE["0000000001.wal"])},
    "node with compressed files and its lock": each_gzipped(NODE) | {".lock": b""},
    "tar of compressed files": tar(each_gzipped(NODE)),
}


@pytest.mark.parametrize("kind", READABLE)
@pytest.mark.long
def test_what_can_be_unpacked_is_read(tmp_path, kind):
    ended = quorate("export", "--from", save(tmp_path / "source", READABLE[kind]))
    assert KEY in ended.stdout, ended.stderr


@pytest.mark.parametrize("source", [tar(ARCHIVE, "mnt/"), each_gzipped(ARCHIVE)], ids=type)
def test_packed_archive_is_read(tmp_path, source):
    assert b" to index 10 (" in quorate("verify", save(tmp_path / "source", source)).stdout


@pytest.mark.parametrize("data", [BACKUP, zipped(UNPACKED), gzip.compress(tar(NODE))], ids=len)
def test_pipe_is_read(data):
    assert KEY in quorate("export", "--from", "-", stdin=data).stdout


OTHERS = {
    "empty": (b"", "source is empty"),
    "rdb": (gzip.compress(RDB), "RDB file of Redis, compressed with gzip: `quorate import`"),
    "error page": (b"<?xml version='1.0'?><Error>", "is not a Quorate backup; it is text"),
    "encrypted": (b"age-encryption.org/v1\n\1\2", "it is encrypted, or"),
    "cut off": (gzip.compress(BACKUP)[:-9], "its gzip data is damaged or cut off"),
    "cut off, then compressed": (gzip.compress(BACKUP[:600]), "ends too early"),
    "tar of Redis": (tar({"redis/dump.rdb": RDB}), "source/redis/dump.rdb is an RDB file"),
    "tar of two nodes": (tar(below("a", NODE) | below("b", NODE)), "give one of a, b"),
    "folder of Redis": ({"dump.rdb": RDB} | LITTER, "dump.rdb is an RDB file"),
    "folder of backups": ({"b.tar": BACKUP}, "source/b.tar is a backup of Quorate"),
    "folder too high": (below("data", NODE), "further down: give "),
    "no identity": ({"0000000001.wal": NODE["0000000001.wal"]}, "but no identity.json"),
    "encrypted log": (NODE | {"0000000002.wal.age": b"\1\2"}, "2.wal.age is encrypted"),
    "damaged log in a tar file": (
        tar(NODE | {"0000000001.wal": b"x" * 999}),
        "source/0000000001.wal is damaged",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", OTHERS)
def test_other_source_is_named(tmp_path, kind):
    source, text = OTHERS[kind]
    assert text in error_of(quorate("verify", save(tmp_path / "source", source)))


NEW = ("--cluster-id=new", "--client=10.0.0.1:7001", "--peer=10.0.0.1:8001")


def test_restore_keeps_out_of_a_node_with_compressed_files(tmp_path):
    target = save(tmp_path / "data", each_gzipped(NODE))
    ended = quorate("restore", "-", f"--data-dir={target}", *NEW, stdin=BACKUP)
    assert "holds data of a node" in error_of(ended)


@pytest.mark.parametrize("source", [BACKUP, each_gzipped(NODE), below("a", NODE)], ids=len)
def test_recover_names_what_it_cannot_change_in_place(tmp_path, source):
    path = save(tmp_path / "source", source)
    text = error_of(quorate("recover", f"--data-dir={path}", "--id=1"))
    assert any(advice in text for advice in ("is a file", "`gunzip`", f"give {path}/a"))
