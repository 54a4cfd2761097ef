"""Old and rare encodings of RDB, and damage."""

import contextlib
import io
import struct
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.transfer import rdb_bytes
from tests.transfer.contents import Key, Trickle, keys_in
from tests.transfer.rdb_bytes import (
    CONSUMER,
    GROUP,
    HISTORY,
    NODES,
    VALUES,
    checked,
    file,
    item,
    length,
    listpack,
    string,
)

from quorate.rdb.values import PART_BYTES, PART_MEMBERS
from quorate.transfer.rdb import MAX_AUXILIARY_FIELDS, MAX_HELD_BYTES, read_dump, read_records
from quorate.transfer.records import OversizedRecord, ScriptRecord, SourceError

SIMPLE = item(0, b"\x01v")
KEY_METADATA = b"\xf3\x01meta" + rdb_bytes.MODULE_ITEMS
ALL = file(*(item(code, value, name.encode()) for name, (code, value, _) in VALUES.items()))


def read(data):
    return list(read_records(io.BytesIO(data)))


def unsummed(*items):
    """Returns a file without a checksum, which `file` would take long to compute."""
    return b"REDIS0011%b\xff%b" % (b"".join(items), bytes(8))


def error_of(data):
    with pytest.raises(SourceError, match=r"byte \d+") as raised:
        read(data)
    return str(raised.value)


@pytest.mark.long
@pytest.mark.parametrize("name", VALUES)
def test_encoding(name):
    code, value, expected = VALUES[name]
    keys = keys_in(read(file(item(code, value), item(0, b"\x01v", b"next"))))
    assert keys == {(0, b"k"): expected, (0, b"next"): Key("string", b"v")}


def test_valkey_gives_its_own_meanings_to_numbers():
    fields = b"\x02\x01a\x011" + rdb_bytes.time(rdb_bytes.AT_MS) + b"\x01b\x012" + b"\xff" * 8
    paths = item(23, b"\x01\x01p\x01\x01f\x01v", b"paths")
    keys = keys_in(read(file(item(22, fields), paths, header=b"VALKEY081")))
    assert keys == {(0, b"k"): rdb_bytes.EXPIRING, (0, b"paths"): Key("path hash")}
    assert "slots were being moved" in error_of(file(b"\xf3", header=b"VALKEY080"))


def test_deadline_belongs_to_the_next_key_alone():
    in_seconds = b"\xfd" + struct.pack("<i", 1_800_000_000)
    between = b"\xf8\x40\xff" + b"\xf9\xff" + KEY_METADATA
    data = file(b"\xfe\x40\x64", in_seconds, between, SIMPLE, item(0, b"\x00", b"other"))
    assert keys_in(read(data)) == {
        (100, b"k"): Key("string", b"v", 1_800_000_000_000),
        (100, b"other"): Key("string", b""),
    }


def test_hints_and_data_of_modules_and_empty_collections_give_no_records():
    module = b"\xf7" + rdb_bytes.MODULE_ID + b"\x02\x02" + rdb_bytes.MODULE_ITEMS
    assert read(file(b"\xfb\x01\x00", b"\xf4\x7f\xff\x01\x00", module, item(2, b"\x00"))) == []


def test_auxiliary_fields_come_before_the_first_record():
    fields = b"\xfa" + string(b"repl-stream-db") + b"\xc0\x03" + b"\xfa\x03lua\x08return 1"
    many = [b"\xfa" + string(b"%d" % number) + b"\x00" for number in range(300)]
    auxiliary = {}
    records = read_records(io.BytesIO(file(fields, *many)), auxiliary)
    assert next(records) == ScriptRecord(b"return 1")
    assert auxiliary == {b"repl-stream-db": b"3"}
    assert list(records) == []
    assert len(auxiliary) == MAX_AUXILIARY_FIELDS


@pytest.mark.parametrize(
    "data", [b"REDIS0004" + SIMPLE + b"\xff", b"REDIS0005" + SIMPLE + b"\xff" + bytes(8), ALL]
)
def test_short_reads_and_no_byte_too_many(data):
    stream = io.BytesIO(data + b"changes")
    assert list(read_records(Trickle(stream))) == read(data)
    assert stream.read() == b"changes"


@pytest.mark.parametrize("size", [b"\x7f\xff", b"\x00\xff\xff"])
def test_both_ways_to_write_the_size_16383_in_a_listpack(size):
    body = b"\xff\xff\xf0" + struct.pack("<I", 16_378) + b"x" * 16_378 + size + b"\x01\x01\xff"
    data = b"REDIS0011" + item(20, string(struct.pack("<I", 4 + len(body)) + body)) + b"\xff"
    assert read(data + bytes(8))[0].members == [b"x" * 16_378, b"1"]


@pytest.mark.parametrize(
    ("element", "count"),
    [(b"a", PART_MEMBERS), (b"a" * (PART_BYTES // 4), 4)],
    ids=["many", "long"],
)
def test_part_comes_before_the_rest_is_read(element, count):
    stream = io.BytesIO(b"REDIS0009" + item(1, length(2**40) + string(element) * 2 * count))
    assert next(read_records(stream)).elements == [element] * count
    assert stream.read() == string(element) * count


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (item(32, b"\x06\x01v"), "has no template"),
        (item(30, listpack(b"\x05")), "lacks its last entry"),
        (item(30, listpack(b"\x05", b"\x01", b"\x02")), "more values than its template"),
    ],
)
def test_hash_must_fit_its_template(value, reason):
    assert reason in error_of(file(b"\xf2\x05\x01\x01f", value, header=b"REDIS0015"))


@pytest.mark.parametrize("command", [b"*0\r\n", b"*1\r\n$-1\r\n", b"PING\r\n", b"*" + b"1" * 30])
def test_malformed_inline_command_of_valkey(command):
    assert "malformed" in error_of(file(b"\xf2" + command, header=b"VALKEY081"))


def test_shard_of_redis_is_rejected_only_while_it_receives_slots():
    def shard(task):
        return file(rdb_bytes.auxiliary(b"cluster-asm-task", task), SIMPLE)

    assert "slots were being moved" in error_of(shard(b"1:a:b:import:accumulate-buffer:0-9"))
    assert read(shard(b"1:a:b:migrate:send-stream:0-9")) == read(shard(b"")) != []


def test_newer_version_is_read_until_it_has_a_new_type():
    assert len(read(file(SIMPLE, header=b"REDIS0042"))) == 1
    assert "install a later one" in error_of(file(item(77, b""), header=b"REDIS0042"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "ends too early, at byte 0"),
        (b'{"key": "a", "value": "b"}', "is not RDB"),
        (file(SIMPLE).replace(b"\x01v", b"\x01w"), "before byte 23: the checksum is wrong"),
        (file(item(77, b"")), "before byte 10: the type 77 is unknown"),
        (file(item(6, b"")), "release candidate of Redis 4.0"),
        (file(item(3, b"\x01\x01a\xfd")), "a score is not a number"),
        (file(item(17, listpack(b"\x81a", b"\x81b"))), "a score is not a number"),
        (file(item(16, listpack(b"\x81a"))), "lacks its last entry"),
        (file(item(20, listpack(b"\x85a"))), "reaches beyond its listpack"),
        (file(item(21, NODES[:-3] + b"\x03")), "another length than it says"),
        (file(item(21, b"\x02" + NODES[1:-3] * 2)), "entries of a stream are out of order"),
        (file(item(21, NODES + HISTORY + GROUP + b"\x00")), "a pending entry has no consumer"),
        (file(item(21, NODES + HISTORY + GROUP + CONSUMER[:-1] + b"!")), "is not pending for it"),
        (file(item(0, b"\xc3\x02\x05\xff\xff")), "cannot be unpacked"),
        (file(item(0, b"\xc3\x02\x05\x00a")), "cannot be unpacked"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_error_says_where_and_why(data, reason):
    assert reason in error_of(data)


@pytest.mark.parametrize("after", [b"", b"*1\r\n$4\r\nPING\r\n"])
@pytest.mark.parametrize("value", [item(77, b"\xff" * 20), item(0, length(1000)), b"\xff" * 3])
def test_checksum_tells_a_dialect_from_damage(value, after):
    data = file(SIMPLE, value, SIMPLE, SIMPLE, SIMPLE)
    if not after or value[0]:  # a value that runs past the end swallows the checksum
        assert "damaged" not in error_of(data + after)
        with pytest.raises(SourceError, match="in a dialect"):
            list(read_records(Trickle(io.BytesIO(data + after))))
    assert "dialect" not in error_of(data.replace(b"\x01v", b"\x01w") + after)


@pytest.mark.parametrize(
    ("code", "server"), [(22, "Dragonfly"), (31, "Dragonfly"), (202, "Dragonfly"), (64, "KeyDB")]
)
def test_types_of_other_servers_are_named(code, server):
    data = file(item(code, b"\x00"), header=b"REDIS0009")
    for intact in (data, data[:-8] + bytes(8)):
        assert server in error_of(intact)
        assert "damaged" not in error_of(intact)
    assert "damaged" in error_of(data[:-8] + b"12345678")


def test_dump_of_keydb_is_named():
    payload = checked(b"\x00\x01v" + rdb_bytes.auxiliary(b"mvcc-tstamp", b"1") + b"\x09\x00")
    with pytest.raises(SourceError, match="KeyDB"):
        list(read_dump(payload, database=0, key=b"k"))


@pytest.mark.parametrize(
    "value",
    [
        item(0, length(2**64 - 1)),
        item(0, length(2**29)),
        item(0, b"\xc3\x02" + length(2**29) + b"\x00a"),
        item(0, b"\xc3" + length(2**29) + length(2**29)),
        item(1, length(2**64 - 1)),
        item(7, b"\x01\x05" + length(2**64 - 1)),
        item(11, string(struct.pack("<II", 8, 2**32 - 1))),
    ],
    ids=bytes.hex,
)
def test_no_length_is_trusted(value, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(file(value))
    tracemalloc.start()
    try:
        with (tmp_path / "dump.rdb").open("rb") as stream, pytest.raises(SourceError):
            list(read_records(stream))
        assert tracemalloc.get_traced_memory()[1] < 2**20
    finally:
        tracemalloc.stop()


@pytest.mark.long
def test_every_cut_is_noticed():
    for size in range(len(ALL)):
        assert f"ends too early, at byte {size}:" in error_of(ALL[:size])


@pytest.mark.long
@pytest.mark.parametrize("name", VALUES)
def test_every_changed_byte_of_a_value_is_noticed(name):
    data = file(item(*VALUES[name][:2]))
    for position in range(9, len(data)):
        for byte in {0, 0x7F, 0xFE, data[position] ^ 1} - {data[position]}:
            error_of(data[:position] + bytes([byte]) + data[position + 1 :])


@pytest.mark.long
@given(
    st.sampled_from(list(VALUES.values())),
    st.lists(st.tuples(st.integers(0, 60), st.integers(0, 3), st.binary(max_size=3)), max_size=4),
    st.none() | st.integers(0, 255),
    st.sampled_from([12, 80]),
)
def test_damage_without_a_checksum_raises_nothing_else(sample, edits, other_code, version):
    code, value = sample[0] if other_code is None else other_code, bytearray(sample[1])
    for position, removed, inserted in edits:
        value[position : position + removed] = inserted
    with contextlib.suppress(SourceError):
        read(b"REDIS%04d" % version + item(code, value) + b"\xff" + bytes(8))
    payload = bytes([code]) + value + struct.pack("<H", version) + bytes(8)
    with contextlib.suppress(SourceError):
        list(read_dump(payload, database=0, key=b"k"))


def test_dump_may_have_metadata_and_no_checksum():
    payload = KEY_METADATA + b"\x00\x01v\x0d\x00" + bytes(8)
    assert keys_in(read_dump(payload, database=1, key=b"k")) == {(1, b"k"): Key("string", b"v")}


@pytest.mark.parametrize(
    ("payload", "reason"),
    [
        (b"", "ends too early"),
        (checked(b"\x00\x01v\x0b\x00").replace(b"v", b"w"), "the checksum is wrong"),
        (checked(b"\x00\x01vw\x0b\x00"), "does not end where the payload does"),
        (checked(b"\x00\x02v\x0b\x00"), "does not end where the payload does"),
    ],
    ids=["empty", "changed", "too long", "too short"],
)
def test_damaged_dump(payload, reason):
    with pytest.raises(SourceError, match=reason):
        list(read_dump(payload, database=0, key=b"k"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "before", "after", "is_first"),
    [
        (0, b"", b"", True),
        (2, length(2), string(b"a"), True),
        (1, length(PART_MEMBERS + 2) + string(b"a") * (PART_MEMBERS + 1), b"", False),
        (18, length(1) + length(2), b"", True),
        (16, b"", b"", True),
        (15, length(1) + string(bytes(16)), length(1) + length(1) + length(0) + length(0), True),
    ],
    ids=["string", "set", "late in a list", "packed list", "packed hash", "stream"],
)
def test_oversized_item_is_named_but_never_held(code, before, after, is_first):
    size = MAX_HELD_BYTES + 1
    data = io.BytesIO(unsummed(item(code, before + string(bytes(size)) + after), SIMPLE))
    tracemalloc.start()
    try:
        *parts, oversized, following = read_records(data)
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    finally:
        tracemalloc.stop()
    assert oversized == OversizedRecord(database=0, key=b"k", is_first=is_first, length=size)
    assert not any(b"" in part.elements for part in parts)
    assert following.value == b"v"


@pytest.mark.long
def test_oversized_name_is_reported():
    assert "has an item of" in error_of(unsummed(item(0, b"\x01v", bytes(MAX_HELD_BYTES + 1))))
