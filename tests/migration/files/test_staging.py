"""`quorate import` of files as backup jobs leave them."""

import gzip

import pytest
from tests.support.in_process import quorate
from tests.support.packing import COMPRESSORS, tar_of, zip_of
from tests.support.running import error_of

from quorate.runtime.files.kinds import FileKind
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

DUMP = b"REDIS0009\xfe\0\0\1k\3old\xff" + bytes(8)
INCR = encode_command("SET", "k", "new")
APPEND_ONLY = {
    "appendonlydir/appendonly.aof.1.incr.aof": INCR,
    "appendonlydir/appendonly.aof.1.base.rdb": DUMP,
    "appendonlydir/appendonly.aof.manifest": b"file appendonly.aof.1.base.rdb seq 1 type b\n"
    b"file appendonly.aof.1.incr.aof seq 1 type i\n",
}
DIRECTORY = {
    f"var/lib/redis/{name}": data for name, data in ({"dump.rdb": DUMP} | APPEND_ONLY).items()
} | {"etc/redis.conf": b"appendonly yes\n", "var/lib/redis/._dump.rdb": b"\0\5\x16\7"}
ONE_BY_ONE = {f"{name}.gz": gzip.compress(data) for name, data in APPEND_ONLY.items()}
WITHOUT_BASE = {name: data for name, data in APPEND_ONLY.items() if "base" not in name}


@pytest.fixture
def run(target, tmp_path):
    """Imports a path among some files, and checks that no temporary file is left."""
    spool = tmp_path / "spool"
    spool.mkdir()

    def run(files, given, *options, stdin=b""):
        for name, data in files.items():
            (tmp_path / "in" / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "in" / name).write_bytes(data)
        source = given if given == "-" else tmp_path / "in" / given
        options = ("--servers", target.servers[0], "--spool-dir", spool, *options)
        ended = quorate("import", source, *options, stdin=stdin)
        assert not list(spool.iterdir())
        assert str(spool).encode() not in ended.stdout + ended.stderr
        return ended

    return run


@pytest.mark.parametrize(
    ("files", "given", "value"),
    [
        ({"dump.rdb.gz": gzip.compress(DUMP)}, ".", b"old"),
        ({"appendonly.aof.gz": gzip.compress(DUMP + INCR)}, "appendonly.aof.gz", b"new"),
        ({"job.tgz": gzip.compress(tar_of(DIRECTORY))}, "job.tgz", b"new"),
        ({"job.zip": zip_of(APPEND_ONLY)}, "job.zip", b"new"),
        ({"job.tar": tar_of({"/../../dump.rdb.gz": gzip.compress(DUMP)})}, "job.tar", b"old"),
        (ONE_BY_ONE, ".", b"new"),
        (ONE_BY_ONE, "appendonlydir/appendonly.aof.1.base.rdb.gz", b"new"),
        (APPEND_ONLY | {"old/appendonly.aof.1.incr.aof.gz": gzip.compress(b"")}, ".", b"new"),
    ],
    ids=["folder", "aof", "tar", "zip", "name", "gzip -r", "one of gzip -r", "old copy"],
)
def test_packed_files_are_read(run, target, files, given, value):
    ended = run(files, given)
    assert ended.returncode == 0, ended.stderr
    assert target.must("GET", "k") == value


def test_zip_is_read_from_a_pipe_through_a_program(run, target):
    ended = run({}, "-", stdin=COMPRESSORS[FileKind.ZSTD](zip_of(DIRECTORY)))
    assert ended.returncode == 0, ended.stderr
    assert target.must("GET", "k") == b"new"


@pytest.mark.parametrize(
    ("name", "data", "text"),
    [
        ("job.tar", tar_of(DIRECTORY)[:1024], "its tar data is damaged or cut off"),
        ("job.tgz", gzip.compress(tar_of(DIRECTORY))[:-3], "its gzip data is damaged or cut off"),
        ("job.tar", tar_of({"1/dump.rdb": DUMP, "2/dump.rdb": DUMP}), "(1/dump.rdb, 2/dump.rdb)"),
        ("job.tar", tar_of(WITHOUT_BASE), "job.tar/appendonlydir/appendonly.aof.1.base.rdb, which"),
        ("job.zip", zip_of({"a": b"a", "dump.age": b"\1\2"}), "'dump.age' is encrypted"),
        ("appendonly.aof.1.incr.aof.gz", gzip.compress(INCR), "only one of the append-only files"),
        ("job.tar", tar_of({"dump.rdb": DUMP * 100}), "raise --spool-limit"),
    ],
    ids=["cut tar", "cut gzip", "several", "no base", "encrypted", "part", "limit"],
)
def test_packed_file_without_the_whole_data_is_refused(run, name, data, text):
    error = error_of(run({name: data}, name, "--spool-limit", 1000))
    assert text in error
    assert error.endswith("Nothing was written")
