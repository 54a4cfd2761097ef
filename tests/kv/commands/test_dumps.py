"""`DUMP`, `RESTORE` and `QUORATE.XLOAD` in the machine; tests/transfer adds real servers."""

import math
import struct

import msgspec
import pytest
from tests.kv.server import START_MS, Server
from tests.transfer.rdb_bytes import NODES, VALUES, checked, string
from tests.transfer.sample_data import fill
from tests.transfer.test_snapshot_records import Connection, keys_of

from quorate.kv.commands.dumps.plain import with_plain_value
from quorate.protocol.replies import OK, ErrorReply
from quorate.protocol.stream_ids import make_id
from quorate.rdb.scanner import MAX_STRING_BYTES
from quorate.rdb.values import EntryItem, HistoryItem
from quorate.rdb.writer import dump_hash, dump_list, dump_string

VALUE = dump_string(b"v")
BAD_DATA = ErrorReply("ERR", "Bad data format")


def logged(*words):
    """Returns a `RESTORE` as the receiving node logs it."""
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return with_plain_value([b"RESTORE", *encoded], MAX_STRING_BYTES, lambda _: None)


def restore(server, *words):
    return server.write(*logged(*words))


@pytest.mark.long
def test_every_value_survives_and_has_the_same_bytes_after_a_restart():
    server, copy = Server(), Server()
    fill(Connection(server.write).execute)
    restarted, keys = server.restart(), keys_of(server.machine, [0])
    for (_, key), content in keys.items():
        payload = server.read("DUMP", key)
        assert restarted.read("DUMP", key) == payload
        assert restore(copy, key, content.deadline_ms or 0, payload, "ABSTTL") is OK
    assert keys_of(copy.machine, [0]) == keys
    assert copy.restart().machine.digest() == copy.machine.digest()
    assert server.read("DUMP", "missing") is None


def test_bytes_of_a_dump_are_fixed():
    """A script can store them, so they belong to the level."""
    server = Server()
    server.write("ZADD", "z", 2, "b", 1, "a")
    scores = b"\x01a" + struct.pack("<d", 1) + b"\x01b" + struct.pack("<d", 2)
    assert server.read("DUMP", "z") == checked(b"\x05\x02" + scores + b"\x09\x00")


@pytest.mark.long
@pytest.mark.parametrize("name", VALUES)
def test_every_encoding_is_restored(name):
    code, value, expected = VALUES[name]
    server = Server()
    reply = restore(server, "k", 0, checked(bytes([code]) + value + b"\x0e\x00"))
    if expected.value is None:
        assert reply == BAD_DATA
    else:
        assert keys_of(server.machine, [0]) == {(0, b"k"): expected}


@pytest.mark.parametrize(
    ("last_read", "count"), [((5, 5), 0), ((5, 6), 1), ((7, 4), None), ((9, 0), 2), ((9, 1), None)]
)
def test_group_from_before_redis_7_gets_the_count_that_its_position_implies(last_read, count):
    """Its `entries-read` was always unknown. The stream has 5-6 and 7-4, and once had 9-0."""
    group = b"\x01\x01g" + bytes(last_read) + bytes(2)
    server = Server()
    assert restore(server, "k", 0, checked(b"\x0f" + NODES + group + b"\x09\x00")) is OK
    assert keys_of(server.machine, [0])[0, b"k"].value["group", b"g"][1] == count


def test_time_to_live():
    server = Server()
    assert restore(server, "k", 500, VALUE, "IDLETIME", 7) is OK
    assert server.read("PEXPIRETIME", "k") == START_MS + 500
    assert restore(server, "k", 0, VALUE, "replace", "FREQ", 255) is OK
    assert server.read("PTTL", "k") == -1
    assert restore(server, "k", START_MS, VALUE, "ABSTTL", "REPLACE") is OK
    assert server.read("EXISTS", "k") == 0


def test_expired_fields_are_neither_restored_nor_dumped():
    server = Server()
    fields = [(b"old", b"1", START_MS), (b"soon", b"2", START_MS + 5), (b"kept", b"3", None)]
    assert restore(server, "gone", 0, dump_hash(1, fields[:1], START_MS)) is OK
    assert restore(server, "k", 0, dump_hash(3, fields, START_MS)) is OK
    assert server.read("DBSIZE") == 1
    assert server.read("DUMP", "k") == dump_hash(2, fields[1:], START_MS + 5)
    server.now_ms += 5
    server.enter()
    assert server.read("DUMP", "k") == dump_hash(1, fields[2:], None)


@pytest.mark.parametrize(
    "payload",
    [b"\x02\x02\x01a\x01a", b"\x04\x02" + string(b"a") * 4, b"\x01\x00", b"\x00\x01vw", b"\x4d"],
    ids=["member twice", "field twice", "empty", "too long", "unknown type"],
)
def test_bad_value_leaves_the_old_one(payload):
    server = Server()
    server.write("SET", "k", "old")
    assert restore(server, "k", 0, checked(payload + b"\x0b\x00"), "REPLACE") == BAD_DATA
    assert server.read("GET", "k") == b"old"


@pytest.mark.parametrize(
    "rest",
    [
        ["list"],
        ["list", 2, b"\x91\xc4\x01a"],
        ["list", 1, b"\xc1"],
        ["string", 0],
        ["zset", 1, msgspec.msgpack.encode([(b"a", math.nan)])],
        ["stream", 1, msgspec.msgpack.encode([EntryItem(make_id(1, 1), [b"odd"])])],
        ["stream", 1, msgspec.msgpack.encode([HistoryItem(b"short", 0, make_id(0, 0))])],
    ],
)
def test_log_is_not_trusted(rest):
    assert Server().write("RESTORE", "k", 0, *rest) == BAD_DATA


@pytest.mark.long
def test_work_and_memory_are_limited():
    server, payload = Server(), dump_list(60_000, [b"x"] * 60_000)
    assert restore(server, "k", 0, payload) is OK
    server.configure("max-work-ms", 10)
    assert "work exceeds" in server.read("DUMP", "k").text
    assert "work exceeds" in restore(server, "other", 0, payload).text
    server.configure("max-work-ms", 2000)
    server.write("DEL", "k")
    server.configure("maxmemory", 100_000)
    assert restore(server, "other", 0, dump_list(20, [bytes(10**6)] * 20)).code == "OOM"
    assert server.read("DBSIZE") == 0


def test_undone_transaction_brings_the_old_value_back():
    server = Server()
    server.write("RPUSH", "k", *range(60_000))
    server.write("SET", "old", 1)
    server.configure("max-work-ms", 10)
    reply = server.transact(logged("old", 0, VALUE, "REPLACE"), ["DUMP", "k"])
    assert (reply.code, server.read("GET", "old")) == ("EXECABORT", b"1")


@pytest.mark.parametrize(("level", "text"), [(6, "Unknown Redis command"), (7, "not allowed")])
def test_script_cannot_restore(level, text):
    script = "return redis.pcall('RESTORE', 'k', 0, 'string', 1, 'v')"
    assert text in Server(level).write("EVAL", script, 0).text


def test_xload_creates_what_is_missing_and_checks_before_it_changes():
    server = Server()
    assert server.write("QUORATE.XLOAD", "s", "CONSUMER", "g", "c", 5, -1, "9-0", 4, 3) is OK
    server.write("XADD", "s", "2-0", "a", "b")
    before = keys_of(server.machine, [0])
    assert before[0, b"s"].value["pending", b"g", b"9-0"] == (b"c", 3, 4)
    for wrong in (["HISTORY", "1-0", 1, "0-0"], ["GROUP", "g" * 5000, "0-0", 0], ["GROUP", "g"]):
        assert isinstance(server.write("QUORATE.XLOAD", "s", *wrong), ErrorReply)
    assert keys_of(server.machine, [0]) == before
