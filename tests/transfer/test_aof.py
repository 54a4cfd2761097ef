"""Manifests and commands of append-only files."""

import io

import pytest

from quorate.transfer.aof import CommandReader, files_of
from quorate.transfer.aof_changes import changes_of
from quorate.transfer.records import SourceError
from quorate.wire.resp_client import encode_command

FIRST = b"#TS:1\r\n" + encode_command("select", 3) + encode_command("set", "k", "*1\r\n")
TRANSACTION = (
    encode_command("MULTI") + b"#TS:2\r\n" + encode_command("DEL", "k") + encode_command("EXEC")
)


def read(data, size=None):
    reader = CommandReader(io.BytesIO(data), len(data) if size is None else size)
    return list(reader.commands()), reader.offset


def test_manifest_gives_the_base_first_and_no_history():
    manifest = (
        b"# a comment\n"
        b'file "a b\\xc3\\xa9.4.incr.aof" seq 4 type i startoffset 7\n'
        b"file old seq 1 type h\n"
        b"type b seq 2 file base\n"
        b"file last seq 5 type i\r\n"
    )
    assert files_of(manifest) == [b"base", "a bé.4.incr.aof".encode(), b"last"]


@pytest.mark.parametrize(
    "manifest",
    [
        b"",
        b"file a seq 1 type b\nfile b seq 1 ty",
        b"file a seq 1 type b\nfile b seq 2 type b\n",
        b"file a seq 2 type i\nfile b seq 1 type i\n",
        b"file ../a seq 1 type b\n",
        b'file "a seq 1 type b\n',
        b"file a seq 1 type x\n",
    ],
)
def test_damaged_manifest_is_refused(manifest):
    with pytest.raises(SourceError, match="manifest is damaged"):
        files_of(manifest)


def test_transaction_counts_only_with_its_last_byte():
    data, written = FIRST + TRANSACTION, (3, [b"SET", b"k", b"*1\r\n"])
    assert read(data) == ([written, (3, [b"DEL", b"k"])], len(data))
    for size in range(len(FIRST), len(data)):
        assert read(data[:size]) == read(data, size) == ([written], len(FIRST))


@pytest.mark.parametrize(
    "data",
    [
        FIRST + bytes(100),
        FIRST.replace(b"$1\r\nk", b"$2\r\nk") + TRANSACTION,
        FIRST.replace(b"$1\r\nk", b"$9999\r\nk") + TRANSACTION,
        encode_command("MULTI") + TRANSACTION,
        b"*0\r\n" + FIRST,
    ],
    ids=["zeros", "length", "length beyond the end", "two MULTI", "no name"],
)
def test_damage_is_not_taken_for_the_end(data):
    with pytest.raises(SourceError, match="damaged after byte"):
        read(data)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("SET k v IFEQ px EX 2", "SET k v PXAT 3000"),
        ("EXPIREAT k 7", "PEXPIREAT k 7000"),
        ("MSETEX 2 a 1 b 2 NX PXAT 9", "SET a 1 PXAT 9; SET b 2 PXAT 9"),
        ("HPEXPIREAT h 9 GT FIELDS 2 timed plain", "HPEXPIREAT h 9 FIELDS 1 timed"),
        ("HPEXPIREAT h 9 NX FIELDS 2 timed plain", "HPEXPIREAT h 9 FIELDS 1 plain"),
        ("HSETEX h KEEPTTL FIELDS 1 timed 1", "HSET h timed 1; HPEXPIREAT h 5 FIELDS 1 timed"),
        ("PFADD p a", "PFADD p a"),
    ],
)
def test_commands_that_a_running_source_would_be_asked_about(command, expected):
    class Cluster:
        has_streams = True

        def field_deadlines(self, _key, fields):
            return [5 if field == b"timed" else None for field in fields]

    changes = changes_of(0, command.encode().split(), 1000, Cluster())
    assert b"; ".join(b" ".join(w) for c in changes for w in c.commands).decode() == expected
