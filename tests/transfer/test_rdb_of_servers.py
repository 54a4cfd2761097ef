"""What real servers save and dump is read as they answer it, and they load what we dump."""

import contextlib
import io
import os
import random
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import hiredis
import pytest
from tests.kv.commands.test_dumps import VALUE, restore
from tests.kv.redis_server import Redis
from tests.kv.server import Server as Machine
from tests.support.eventually import eventually
from tests.transfer.contents import Key, keys_in, keys_of_server
from tests.transfer.rdb_bytes import VALUES, checked
from tests.transfer.sample_data import DATABASES, LIBRARY, fill
from tests.transfer.test_snapshot_records import keys_of

from quorate.protocol.replies import OK
from quorate.transfer.rdb import read_dump, read_records
from quorate.transfer.records import LibraryRecord

pytestmark = [pytest.mark.processes, pytest.mark.long]

BUILD = Path(__file__).parents[2] / "build"
PROGRAMS = {
    "debian": "redis-check-rdb",  # a whole Redis if it is called `redis-server`
    "redis": os.environ.get("REDIS_FOR_TESTS") or BUILD / "redis/bin/redis-server",
    "valkey": BUILD / "valkey/bin/valkey-server",
}


class Server:
    def __init__(self, directory):
        self._directory = directory
        self.connection = Redis(directory / "socket")
        self.has_field_deadlines = self.has("HPEXPIREAT")

    def execute(self, *words):
        reply = self.connection.execute(*words)
        assert not isinstance(reply, hiredis.ReplyError), words[:2]
        return reply

    def has(self, command):
        return self.execute("COMMAND", "INFO", command) != [None]

    def keys(self, databases=DATABASES):
        return keys_of_server(self.execute, databases, has_field_deadlines=self.has_field_deadlines)

    def saved(self):
        self.execute("SAVE")
        return (self._directory / "dump.rdb").read_bytes()


@pytest.fixture(params=PROGRAMS)
def start(request):
    """Starts a server with some options; it ends with the test."""
    program = shutil.which(str(PROGRAMS[request.param]))
    if program is None:
        pytest.skip(f"needs {PROGRAMS[request.param]}")
    with contextlib.ExitStack() as stack:
        yield lambda *options: stack.enter_context(running(program, options))


@contextlib.contextmanager
def running(program, options):
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        words = ["--port", "0", "--unixsocket", f"{name}/socket", "--save", "", "--dir", name]
        with subprocess.Popen(
            ["redis-server", *words, *options], executable=program, stdout=subprocess.DEVNULL
        ) as process:
            try:
                server = eventually(lambda: connected(directory), "the server listens")
                with contextlib.closing(server.connection):
                    yield server
            finally:
                process.kill()


def connected(directory):
    try:
        with contextlib.closing(Redis(directory / "socket")) as probe:
            is_loading = probe.execute("PING") != b"PONG"
        return None if is_loading else Server(directory)
    except OSError:
        return None


def add_later_types(server):
    if server.has("XCFGSET"):
        server.execute("XADD", "stream", "IDMP", "producer", "id", "*", "a", "d")
    if server.has("ARSET"):
        server.execute("ARSET", "array", 1000, "text", 1, 3.5, "long text " * 10)
        server.execute("ARINSERT", "array", "inserted")


PACKED_HOWEVER_LONG = ("--hash-max-ziplist-value", "1000000", "--zset-max-ziplist-value", "1000000")
SETTINGS = {
    "default": (),
    "plain": ("--rdbcompression", "no", "--rdbchecksum", "no", "--maxmemory-policy", "allkeys-lru"),
    "packed": (
        *PACKED_HOWEVER_LONG,
        "--list-compress-depth",
        "1",
        "--list-max-ziplist-size",
        "100",
    ),
}


@pytest.mark.parametrize("settings", SETTINGS)
def test_file_has_what_the_server_answers(start, settings):
    server = start(*SETTINGS[settings])
    fill(server.execute, has_field_deadlines=server.has_field_deadlines)
    add_later_types(server)
    stream, auxiliary = io.BytesIO(server.saved() + b"changes"), {}

    records = list(read_records(stream, auxiliary))

    keys, expected = keys_in(records), server.keys()
    assert keys == expected
    assert list(keys[0, b"hash 16 bits"].value) == list(expected[0, b"hash 16 bits"].value)
    assert [each for each in records if isinstance(each, LibraryRecord)] == [LibraryRecord(LIBRARY)]
    assert auxiliary[b"redis-bits"] == b"64"
    assert stream.read() == b"changes"


def test_dump_has_what_the_server_answers(start):
    server = start()
    fill(server.execute, has_field_deadlines=server.has_field_deadlines)
    add_later_types(server)
    for (_, key), expected in server.keys([0]).items():
        payload = server.execute("DUMP", key)
        records = read_dump(payload, database=7, key=key, deadline_ms=expected.deadline_ms)
        assert keys_in(records) == {(7, key): expected}


def test_dumps_go_to_the_machine_and_back(start):
    """Only Redis 7.4 loads our hashes with deadlines, and Redis 7.0 not our streams."""
    server, machine = start("--sanitize-dump-payload", "yes"), Machine()
    fill(server.execute, has_field_deadlines=server.has_field_deadlines)
    info = server.execute("INFO")
    if b"valkey" in info:  # see `dialects.DISPUTED_SIZES`
        entries = server.execute("XRANGE", "stream small", "-", "+")
        odd = [entry_id for entry_id, fields in entries if 16_378 in map(len, fields)]
        server.execute("XDEL", "stream small", *odd)
    expected = server.keys([0])
    for (_, key), content in expected.items():
        payload = server.execute("DUMP", key)
        assert restore(machine, key, content.deadline_ms or 0, payload, "ABSTTL") is OK
    assert keys_of(machine.machine, [0]) == expected
    refused = (
        b"stream" if b"redis_version:7.0" in info else b"expiring" if b"valkey" in info else b"?"
    )
    for (_, key), content in expected.items():
        if not key.startswith(refused):
            payload = machine.read("DUMP", key)
            server.execute("RESTORE", key, content.deadline_ms or 0, payload, "ABSTTL", "REPLACE")
    assert server.keys([0]) == expected
    assert server.execute("XREVRANGE", "stream small", "+", "-") == [
        [name[1], fields]
        for name, fields in reversed(expected[0, b"stream small"].value.items())
        if name[0] == "entry"
    ]


def test_errors_of_restore_come_in_the_same_order(start):
    server, machine, rng = start(), Machine(), random.Random(1)
    payloads = [VALUE, VALUE, b"", VALUE[:-8] + bytes(8), checked(b"\x00\x01v\x63\x00")]
    payloads += [checked(b"\x01\x00\x09\x00"), checked(b"\x02\x02\x01a\x01a\x09\x00")]
    options = ["REPLACE", "absttl", "IDLETIME", "FREQ", "FREQ", 1, 1, -1, 256, "x"]
    for number in range(600):
        words = [number // 4, rng.choice([0, 0, 9_000_000, -1, "x"]), rng.choice(payloads)]
        words += rng.choices(options, k=rng.randrange(5))
        reply = restore(machine, *words)
        theirs = server.connection.execute("RESTORE", *words)
        assert (b"OK" if reply is OK else str(reply)) == (
            str(theirs) if isinstance(theirs, Exception) else theirs
        ), words


def test_bytes_made_by_hand_mean_the_same_to_the_server(start):
    server = start()
    has_all = server.has_field_deadlines and b"valkey_version" not in server.execute("INFO")
    expected = {}
    for name, (code, value, key) in VALUES.items():
        if key.value is not None and code <= (25 if has_all else 18) and code != 15:
            version = b"\x0c\x00" if has_all else b"\x0a\x00"
            server.execute("RESTORE", name, 0, checked(bytes([code]) + value + version))
            expected[0, name.encode()] = key
    assert server.keys([0]) == expected


def test_frequencies_and_large_elements_of_lists(start):
    server = start("--maxmemory-policy", "allkeys-lfu", "--enable-debug-command", "yes")
    server.execute("DEBUG", "QUICKLIST-PACKED-THRESHOLD", 100)
    elements = [b"small", b"large" * 3000, b"small again"]
    server.execute("RPUSH", "list", *elements)
    data = server.saved()
    assert re.search(rb"\xf9.\x12\x04list", data, re.DOTALL)
    assert keys_in(read_records(io.BytesIO(data))) == {(0, b"list"): Key("list", elements)}
