"""Files are recognised by their content, and unpacked."""

import gzip
import io
import random

import pytest
from tests.support.packing import COMPRESSORS, tar_of, zip_of

from quorate.runtime.files.kinds import FileKind, kind_of
from quorate.runtime.files.unpacking import UnpackError, describe_file, members_of, unpacked
from quorate.storage.wal import empty_segment

RDB = b"REDIS0011" + random.Random(1).randbytes(300_000)


class Pipe(io.BytesIO):
    def seekable(self):
        return False


def files_in(file):
    with unpacked(file) as content:
        return {member.name: member.stream.read() for member in members_of(content)}


HEADS = [
    (b"", FileKind.EMPTY),
    (bytes(600), FileKind.ZEROS),
    (b"VALKEY080", FileKind.RDB),
    (b"#TS:17\r\n*2\r\n$6\r\nSELECT", FileKind.AOF),
    (b"file appendonly.aof.1.base.rdb seq 1 type b\n", FileKind.AOF_MANIFEST),
    ('{"export":"begin","version":1}\r\n'.encode("utf-16"), FileKind.EXPORT),
    (tar_of({"0000000000000007-00000001.snapshot": b""}), FileKind.BACKUP),
    (tar_of({"REDIS0011": b""}), FileKind.TAR),
    (empty_segment(), FileKind.LOG),
    ("id = 1".encode("utf-16"), FileKind.TEXT),
    ("[café]\n".encode("latin-1"), FileKind.TEXT),
    (b"REDIS_URL=redis://cache\n", FileKind.TEXT),
    (b"\x7fELF\x02\x01", FileKind.BINARY),
]


@pytest.mark.parametrize(("head", "kind"), HEADS, ids=[kind.name for _, kind in HEADS])
def test_file_is_recognised_by_its_first_bytes(head, kind):
    assert kind_of(head) is kind


@pytest.mark.long
@pytest.mark.parametrize("kind", COMPRESSORS)
def test_compressed_pipe_is_read_and_a_cut_is_noticed(kind):
    data = COMPRESSORS[kind](RDB)
    with unpacked(Pipe(data)) as content:
        assert (content.kind, content.compressions) == (FileKind.RDB, (kind,))
        assert content.stream.read() == RDB
    with (
        pytest.raises(UnpackError, match=f"its {kind.name.lower()} data is damaged or cut off"),
        unpacked(io.BytesIO(data[:-3])) as content,
    ):
        content.stream.read()


def test_missing_program_is_named(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UnpackError, match="`lz4` is not"), unpacked(Pipe(b"\x04\x22\x4d\x18")):
        pass


def test_description_names_the_content_and_the_command(tmp_path):
    (tmp_path / "file").write_bytes(gzip.compress(b"REDIS0011"))
    assert describe_file(tmp_path / "file") == (
        "an RDB file of Redis, compressed with gzip: `quorate import` reads it"
    )


def test_files_in_tar_and_zip_are_read():
    files = {"data/dump.rdb": RDB, "empty": b""}
    assert files_in(Pipe(gzip.compress(tar_of(files), 1))) == files
    assert files_in(io.BytesIO(zip_of(files))) == files


@pytest.mark.parametrize("size", [514, 1024, 1100, 1537])
def test_tar_that_is_cut_off_anywhere_is_refused(size):
    with pytest.raises(UnpackError, match="its tar data is damaged or cut off"):
        files_in(Pipe(tar_of({"one": b"111", "two": b"222"})[:size]))


def test_zip_that_is_cut_off_is_refused():
    with pytest.raises(UnpackError, match="its zip data is damaged or cut off"):
        files_in(io.BytesIO(zip_of({"one": b"111"})[:-9]))
