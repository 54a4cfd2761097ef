"""`quorate import` of files, into a real node."""

import gzip
import json
import os
import signal

import pytest
from tests.integration.lossy_proxy import losing_reply
from tests.migration.random_writes import RandomWrites
from tests.migration.sources import Import
from tests.support.eventually import eventually
from tests.support.in_process import quorate
from tests.support.packing import tar_of
from tests.support.running import error_of

pytestmark = [pytest.mark.processes, pytest.mark.smoke]

SERVE_OPTIONS = ("--max-key-bytes", "1000", "--max-value-bytes", "2000000")
LIBRARY = "#!lua name=mine\nredis.register_function('one', function() return 1 end)"
LATE_FIELD = {
    "key": "late",
    "type": "hash",
    "value": dict.fromkeys(map(str, range(2500)), ""),
    "fields_expire_at_ms": {"2499": 2**46},
}


def run(target, source, *options, stdin=b""):
    return quorate("import", source, "--servers", target.servers[0], *options, stdin=stdin)


def lines(*objects):
    return "".join(f"{json.dumps(each)}\n" for each in objects).encode()


@pytest.mark.long
def test_rdb_file_arrives_with_types_deadlines_databases_and_libraries(source, target, tmp_path):
    RandomWrites(source, 7).send(1000)
    source.must("RPUSH", b"\xff\0", *range(2500))
    source.must("PEXPIRE", b"\xff\0", 3_600_000)
    source.must("ZADD", "scores", "-inf", "a", "1e-320", "b", "0.1", "c")
    source.must("SET", "above the limit of an argument", bytes(range(256)) * 12_000)
    source.must("FUNCTION", "LOAD", LIBRARY)
    path = tmp_path / "no telling name"
    path.write_bytes(gzip.compress(source.save().read_bytes()))
    ended = run(target, path)
    assert ended.returncode == 0, ended.stderr
    assert b"1 library" in ended.stdout
    assert target.contents(is_exact=True) == source.contents(is_exact=True)
    assert target.must("FCALL", "one", 0) == 1


@pytest.mark.long
def test_lost_reply_adds_no_element_twice(one_node, target):
    data = lines({"key": "jobs", "type": "list", "value": list(map(str, range(60_000)))})
    with losing_reply(one_node.address(1), b"$5\r\n400") as port:
        ended = quorate("import", "-", "--servers", f"127.0.0.1:{port}", stdin=data)
    assert ended.returncode == 0, ended.stderr
    assert target.must("LRANGE", "jobs", 0, -1) == [b"%d" % n for n in range(60_000)]


def test_cluster_with_keys_needs_replace(target):
    target.must("MSET", "kept", 1, "jobs", 2)
    data = lines(
        {"key": "jobs", "type": "list", "value": ["a"]},
        {"key": "old", "value": "x", "expires_at_ms": 10**12},
    )
    assert "has 2 keys" in error_of(run(target, "-", stdin=data))
    assert b"1 key had expired" in run(target, "-", "--replace", stdin=data).stdout
    assert (target.must("GET", "kept"), target.must("LRANGE", "jobs", 0, -1)) == (b"1", [b"a"])


@pytest.mark.long
def test_flushall_is_advised_only_for_a_source_that_passes_the_checks(target, tmp_path):
    """An operator emptied the cluster as advised, and only then was the file refused."""
    target.must("SET", "kept", 1)
    backup, log = tmp_path / "backup.tar", tmp_path / "appendonly.aof"
    assert quorate("backup", backup, "--servers", *target.servers).returncode == 0
    assert "it is a backup" in error_of(run(target, backup))
    damaged = lines({"key": "a", "value": "1"}) + b"{\n"
    assert "line 2" in error_of(run(target, "-", stdin=damaged))
    log.write_bytes(b"*2\r\n$4\r\nNONE\r\n$1\r\nk\r\n")
    assert "Quorate does not have it" in error_of(run(target, log))
    log.write_bytes(b"*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n")
    export = tmp_path / "export.jsonl"
    export.write_bytes(lines({"key": "a", "value": "1"}))
    for source in (log, export):
        assert "has 1 key: empty it with FLUSHALL" in error_of(run(target, source))
    assert target.must("KEYS", "*") == [b"kept"]


def test_later_line_of_a_key_holds_even_if_it_has_expired(target):
    data = lines(
        {"key": "k", "value": "earlier"},
        {"key": "k", "value": "later", "expires_at_ms": 10**12},
        {"key": "k" * 1001, "value": "", "expires_at_ms": 10**12},
    )
    assert run(target, "-", stdin=data).returncode == 0
    assert target.must("DBSIZE") == 0


@pytest.mark.parametrize(
    ("last", "text"),
    [
        (b'{"key": ', "line 2001"),
        (lines({"db": 16, "key": "far", "value": ""}), "'far' of database 16"),
        (lines({"key": "k" * 1001, "value": ""}), "--max-key-bytes"),
        (lines({"key": "s", "type": "set", "value": ["m" * 2**22]}), "--max-value-bytes"),
        (lines(LATE_FIELD), "'late' cannot be imported: one of its fields expires after"),
    ],
    ids=["damage", "database", "key", "member", "field"],
)
def test_file_is_checked_before_anything_is_written(target, tmp_path, last, text):
    path = tmp_path / "data.jsonl"
    path.write_bytes(lines(*({"key": f"{n}", "value": ""} for n in range(2000))) + last)
    error = error_of(run(target, path))
    assert text in error
    assert error.endswith("Nothing was written")
    assert target.must("DBSIZE") == 0


@pytest.mark.long
def test_skipped_keys_are_named_and_leave_no_part(target):
    elements = [*"a" * 30_000, "m" * 2**22, *"b" * 30_000]
    data = lines(
        {"type": "library", "value": "#!lua name=broken\nno Lua"},
        {"key": "wide", "type": "list", "value": elements},
        LATE_FIELD,
        {"key": "fine", "value": "1"},
        {"db": 16, "key": "\x1b[2J", "value": ""},
    )
    ended = run(target, "-", "--skip-unsupported", stdin=data)
    assert ended.returncode == 0, ended.stderr
    assert b"imported 1 key" in ended.stdout
    assert b"skipped: 4" in ended.stdout
    for name in (b"name=broken", b"'wide'", b"'late'", rb"'\x1b[2J' of database 16"):
        assert ended.stderr.count(name) == 1
    assert target.must("KEYS", "*") == [b"fine"]


@pytest.mark.long
def test_maxmemory_is_never_skipped(target):
    target.must("CONFIG", "SET", "maxmemory", 1000)
    data = lines(*({"key": f"{n}", "value": "v" * 100} for n in range(100)))
    error = error_of(run(target, "-", "--skip-unsupported", stdin=data))
    assert "CONFIG SET maxmemory" in error
    assert "again with --replace" in error


@pytest.mark.long
def test_interrupted_import_says_how_to_begin_again(target):
    with Import("-", target.servers) as running:
        running.process.stdin.write(lines(*[{"key": "k", "value": "v" * 500}] * 9000).decode())
        running.process.stdin.flush()
        eventually(lambda: target.must("DBSIZE"), "a key arrives")
        os.write(running.process.stdin.fileno(), b"\n")  # a signal after a short read was lost
        running.process.send_signal(signal.SIGTERM)
        assert "a part of the data" in running.error(130)


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (b"", "no line"),
        (gzip.compress(lines({"key": "k", "value": ""}))[:-3], "cut off"),
        (b"*2\r\n$6\r\nSELECT\r\n", "append-only"),
        (b"REDIS0009\xff" + bytes(8) + b"*1\r\n$4\r\nPING\r\n", "append-only"),
        (tar_of({f"{7:016}-{1:08}.snapshot": b""}), "quorate restore"),
        (b"<html><h1>403 Forbidden", "line 1: JSON is malformed"),
        (b"\1\2\3", "give an RDB file"),
    ],
    ids=["empty", "gzip", "aof", "preamble", "backup", "page", "binary"],
)
@pytest.mark.long
def test_other_files_are_named(target, data, text):
    assert text in error_of(run(target, "-", stdin=data))
