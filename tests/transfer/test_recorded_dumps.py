"""Data that Redis 8.12.2 saved and dumped. The tests cannot install that release.

To record it again, run these commands with `LONG` as 70 times `v`, and `NAME` as 70 times `f`:

    HIMPORT PREPARE short name age
    HIMPORT PREPARE long name NAME
    HIMPORT SET packed short ann 7
    HIMPORT SET plain short LONG 8
    HIMPORT SET packed-long-name long bob 9
    HIMPORT SET plain-long-name long LONG 10
    PEXPIREAT packed 4102444800000
    SET blessed 1 PXAT 4102444800000
    BLESS SET blessed NO-EVICT
    SADD small a b
    SADD persisted a 1
    SADD large a LONG
    SADD large-persisted a LONG
    SPEXPIREAT set 4102444800000 MEMBERS 1 a    (for each set)
    SPERSIST set MEMBERS 1 a                    (for both persisted sets)
    CONFIG SET bitmap-default-roaring yes
    SETBIT bits 1000 1
"""

import contextlib
import io
from pathlib import Path

import pytest
from tests.kv.commands.test_dumps import restore
from tests.kv.server import Server as Machine
from tests.transfer.contents import Key, keys_in
from tests.transfer.rdb_bytes import AT_MS, checked

from quorate.transfer.rdb import NO_EVICTION, read_dump, read_records
from quorate.transfer.records import SourceError

FILE = (Path(__file__).parent / "samples/redis-8.12.2.rdb").read_bytes()
LONG, NAME = b"v" * 70, b"f" * 70
KEYS = {
    b"packed": Key("hash", {b"age": (b"7", None), b"name": (b"ann", None)}, AT_MS),
    b"plain": Key("hash", {b"age": (b"8", None), b"name": (LONG, None)}),
    b"packed-long-name": Key("hash", {b"name": (b"bob", None), NAME: (b"9", None)}),
    b"plain-long-name": Key("hash", {b"name": (LONG, None), NAME: (b"10", None)}),
    b"blessed": Key("string", b"1", AT_MS),
    b"small": Key("set with expiring members"),
    b"large": Key("set with expiring members"),
    b"persisted": Key("set", {b"a", b"1"}),
    b"large-persisted": Key("set", {b"a", LONG}),
    b"bits": Key("bitmap"),
}
VALUES = {
    b"packed": "1d00121200000002008361676504846e616d6505ff101000000003000001070183616e6e04ff",
    b"plain": "1f00121200000002008361676504846e616d6505ffc008c3094046017676e03900017676",
    b"packed-long-name": "1d0102046e616d65c3094046016666e03900016666"
    "10100000000300010183626f62040901ff",
    b"plain-long-name": "1f0102046e616d65c3094046016666e03900016666c3094046017676e03900017676c00a",
    b"persisted": "22000000000000000010100000000400010100018161020001ff",
}
"""The replies to `DUMP`, without the version and the checksum."""


def payload_of(key, version=17):
    return checked(bytes.fromhex(VALUES[key]) + version.to_bytes(2, "little"))


def test_each_key_of_the_file_is_read_or_named():
    auxiliary = {}
    keys = keys_in(read_records(io.BytesIO(FILE), auxiliary))
    assert keys == {(0, name): key for name, key in KEYS.items()}
    assert NO_EVICTION in auxiliary


@pytest.mark.parametrize("key", VALUES)
def test_payload_is_read_like_the_file(key):
    records = read_dump(payload_of(key), database=0, key=key, deadline_ms=KEYS[key].deadline_ms)
    assert keys_in(records) == {(0, key): KEYS[key]}


@pytest.mark.parametrize(
    ("version", "error"), [(14, "Bad data format"), (15, "version or checksum"), (17, "version")]
)
def test_restore_rejects_the_new_types_as_released_levels_do(version, error):
    for key in VALUES:
        assert error in str(restore(Machine(), key, 0, payload_of(key, version)))


@pytest.mark.long
def test_damage_without_a_checksum_raises_nothing_else():
    for position in range(9, len(FILE) - 8):
        for byte in (0, 0x7F, FILE[position] ^ 1):
            data = FILE[:position] + bytes([byte]) + FILE[position + 1 : -8] + bytes(8)
            with contextlib.suppress(SourceError):
                list(read_records(io.BytesIO(data)))
