"""Real servers load an exported RDB file, and then answer as Quorate does."""

import io
import re
import tempfile
import tracemalloc

import pytest
from tests.kv.server import Server as Machine
from tests.transfer.contents import keys_in, replicated_part
from tests.transfer.sample_data import DATABASES, LATER_MS, LIBRARY, add_streams, fill
from tests.transfer.test_rdb_of_servers import start  # noqa: F401 - a fixture
from tests.transfer.test_snapshot_records import Connection, keys_of, sections_of

from quorate.rdb.dialects import dialect_of
from quorate.transfer.rdb import read_records
from quorate.transfer.rdb_writer import OldServerError, RdbFile
from quorate.transfer.records import LibraryRecord
from quorate.transfer.snapshot import records_of


def blocks_of(sections, server):
    records = records_of(iter(sections), tempfile.TemporaryFile)
    return RdbFile(dialect_of(server), tempfile.TemporaryFile).blocks(records)


def exported(machine, server):
    return b"".join(blocks_of(sections_of(machine), server))


@pytest.fixture
def load(start, tmp_path):  # noqa: F811 - the fixture
    """Starts a server with an RDB file, of which the server checks every byte."""

    def run(data):
        (tmp_path / "dump.rdb").write_bytes(data)
        return start("--dir", tmp_path, "--sanitize-dump-payload", "yes")

    return run


@pytest.mark.long
@pytest.mark.processes
def test_server_loads_every_type(load):
    machine = Machine()
    empty = load(exported(machine, "redis-7.4"))
    name = "-".join(re.findall(r"(redis|valkey)_version:(\S+)", empty.execute("INFO").decode())[-1])
    execute = Connection(machine.write).execute
    fill(execute, has_field_deadlines=empty.has_field_deadlines)
    execute("XADD", "stream long", "1-1", "a", bytes(2_097_146))
    execute("PFADD", "crowd", *range(5000))
    execute("SET", "far", "v", "PXAT", 2**62)
    execute("HSET", "spooled", *range(20_000))
    if empty.has_field_deadlines:
        for field in range(0, 20_000, 4000):
            execute("HPEXPIREAT", "spooled", LATER_MS - field, "FIELDS", 1, field)
    expected = keys_of(machine.machine, DATABASES)
    if name.startswith("redis-7.0"):  # its consumers have no time of last activity
        for stream in (key.value for key in expected.values() if key.type == "stream"):
            stream |= {item: (ms[0], ms[0]) for item, ms in stream.items() if item[0] == "consumer"}

    data = exported(machine, name)

    server = load(data)
    assert server.keys() == expected == keys_in(read_records(io.BytesIO(data)))
    assert server.execute("FCALL", "hello", 0) == b"h\xe9"
    for words in (
        ("PFCOUNT", "visitors"),
        ("PFCOUNT", "crowd"),
        ("XREVRANGE", "stream small", "+", "-"),
        ("XREADGROUP", "GROUP", "workers", "new", "STREAMS", "stream many", ">"),
    ):
        assert server.execute(*words) == execute(*words)


@pytest.mark.long
@pytest.mark.processes
def test_streams_for_redis_5_keep_their_groups_and_pending_entries(load):
    machine = Machine()
    execute = Connection(machine.write).execute
    add_streams(execute)
    loaded = load(exported(machine, "redis-5.0")).keys()
    for name, key in keys_of(machine.machine, [0]).items():
        ours, theirs = replicated_part(key.value), replicated_part(loaded[name].value)
        assert ours.pop(("history",))[0] == theirs.pop(("history",))[0]
        assert ours == theirs


def test_header_has_the_oldest_version_that_covers_the_data():
    machine = Machine()
    for words, for_redis, for_valkey in (
        (("HSET", "hash", "a", 1), b"REDIS0009", b"REDIS0009"),
        (("FUNCTION", "LOAD", LIBRARY), b"REDIS0010", b"REDIS0010"),
        (("XADD", "stream", "*", "a", 1), b"REDIS0011", b"REDIS0011"),
        (("HEXPIRE", "hash", 100, "FIELDS", 1, "a"), b"REDIS0012", b"VALKEY080"),
    ):
        machine.write(*words)
        assert exported(machine, "redis-8.10")[:9] == for_redis
        assert exported(machine, "valkey-9.0")[:9] == for_valkey


@pytest.mark.parametrize(
    ("servers", "header", "size"),
    [
        ("redis-7.4 redis-8.6.10 redis-8.8.5 redis-8.10.4 redis-8.12 redis-9.0", 11, b"\0\xff\xff"),
        ("redis-8.8 redis-8.8.4 redis-8.10 redis-8.10.3", 14, b"\x7f\xff"),
        ("valkey-9.0.9 valkey-9.2", 11, b"\0\xff\xff"),
        ("valkey-9.1 valkey-9.1.5", 11, b"\x7f\xff"),
    ],
)
def test_disputed_size_is_written_as_the_server_reads_it(servers, header, size):
    """Redis 8.12 got the unpadded size in version 11, loaded it, and crashed at `XRANGE`."""
    machine = Machine()
    machine.write("XADD", "stream", "*", "f", "x" * 16_378)
    for server in servers.split():
        data = exported(machine, server)
        assert data.startswith(b"REDIS%04d" % header), server
        assert b"xx" + size in data, server


def test_impossible_count_of_read_entries_becomes_unknown():
    machine = Machine()
    machine.write("XGROUP", "CREATE", "stream", "group", 0, "MKSTREAM", "ENTRIESREAD", 5)
    keys = keys_in(read_records(io.BytesIO(exported(machine, "redis-7.4"))))
    assert keys[0, b"stream"].value["group", b"group"] == (b"0-0", None)


@pytest.mark.parametrize(
    ("server", "expected"), [("redis-7.2", [b"#!lua name=new"]), ("valkey-7.2", [])]
)
def test_libraries_that_need_valkey_are_named(server, expected):
    """`redis-check-rdb` accepts such a library, but Redis then exits at startup."""
    code = b"#!lua name=new\nserver.register_function('f', function() end)"
    file = RdbFile(dialect_of(server), io.BytesIO)
    assert code in b"".join(file.blocks([LibraryRecord(LIBRARY), LibraryRecord(code)]))
    assert file.valkey_libraries == expected


def test_libraries_are_not_dropped_for_redis_6():
    with pytest.raises(OldServerError, match="function libraries need"):
        next(RdbFile(dialect_of("redis-6.2"), io.BytesIO).blocks([LibraryRecord(LIBRARY)]))


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    ["SET {} v", "RPUSH k {}", "SADD k {}", "ZADD k 1 {}", "HSET k {} v", "XADD k * f {}"],
)
def test_memory_does_not_grow_with_the_data(command):
    machine = Machine()
    for number in range(4000):
        machine.write(*command.format(f"{number:04000}").split())
    sections = sections_of(machine)
    tracemalloc.start()
    try:
        size = sum(map(len, blocks_of(sections, "redis-7.4")))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 4_000_000 < size / 4
