"""`quorate import` of append-only files, compared with what real servers load from them."""

import gzip
import os
import shutil

import pytest
from tests.migration.random_writes import RandomWrites
from tests.migration.sources import before_each, running_source
from tests.support.eventually import eventually
from tests.support.in_process import quorate
from tests.support.packing import COMPRESSORS
from tests.support.running import error_of
from tests.transfer import rdb_bytes
from tests.transfer.rdb_bytes import auxiliary

from quorate.runtime.files.kinds import FileKind
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

SERVE_OPTIONS = ("--max-key-bytes", "1000")
# With any other policy, Redis may answer a write that is not in the file yet.
APPEND_ONLY = ("--appendonly", "yes", "--appendfsync", "always", "--aof-timestamp-enabled", "yes")
BASE = b"REDIS0011\xfa\x08aof-base\xc0\x01\xfe\0\0\x07balance\x03100\xff" + bytes(8)
FAR_MS = 4_000_000_000_000
SAVED_S = 1_700_000_000


def run(target, source, *options, stdin=b""):
    return quorate("import", source, "--servers", target.servers[0], *options, stdin=stdin)


def succeeds(target, source, *options):
    """Returns the warnings."""
    ended = run(target, source, *options)
    assert ended.returncode == 0, ended.stderr
    return ended.stderr.decode()


def commands(text):
    return b"".join(encode_command(*each.split()) for each in text.split(";"))


def folder_with(tmp_path, *increments):
    folder = tmp_path / "appendonlydir"
    folder.mkdir(exist_ok=True)
    (folder / "a.aof.1.base.rdb").write_bytes(BASE)
    manifest = "file a.aof.1.base.rdb seq 1 type b\n"
    for number, data in enumerate(increments, 1):
        (folder / f"a.aof.{number}.incr.aof").write_bytes(data)
        manifest += f"file a.aof.{number}.incr.aof seq {number} type i\n"
    (folder / "a.aof.manifest").write_text(manifest)
    return folder


def library(name):
    return f"#!lua name={name}\nredis.register_function('{name}', function() return 1 end)"


def rewrite(source):
    source.must("BGREWRITEAOF")
    eventually(lambda: source.info("aof_rewrite_in_progress") == "0", "the rewrite ends")


def comparable(client):
    """Returns all keys, with counts for HyperLogLogs, because their bytes may differ."""
    keys = client.contents()
    for (database, name), key in keys.items():
        if isinstance(key.value, bytes) and key.value.startswith(b"HYLL"):
            client.must("SELECT", database)
            keys[database, name] = client.call("PFCOUNT", name), client.must("PEXPIRETIME", name)
    client.must("SELECT", 0)
    return keys


@pytest.mark.parametrize(
    ("kind", "preamble", "seed"),
    [
        pytest.param("redis", "yes", 1, marks=pytest.mark.soak),
        pytest.param("redis", "no", 2, marks=pytest.mark.soak),
        ("valkey", "yes", 3),
        pytest.param("redis8", "yes", 5, marks=pytest.mark.soak),
        pytest.param("debian", "no", 4, marks=pytest.mark.soak),
    ],
)
def test_cluster_has_what_the_server_loads(target, tmp_path, kind, preamble, seed):
    options = (*APPEND_ONLY, "--aof-use-rdb-preamble", preamble, "--appendfilename", 'é "a".aof')
    with running_source(*options, kind=kind) as source:
        # The sorted sets $z have different scores, so the import refuses a range by bytes on them.
        writes = RandomWrites(source, seed, without=("STOREDIST", "ZREMRANGEBYLEX $z"))
        source.must("FUNCTION", "LOAD", library("old"))
        writes.send(1500)
        rewrite(source)
        writes.send(4000)
        source.must("FUNCTION", "LOAD", library("new"))
        payload = source.must("FUNCTION", "DUMP")
        source.must("FUNCTION", "FLUSH")
        source.must("FUNCTION", "RESTORE", payload)
        source.must("FUNCTION", "DELETE", "old")
        source.must("SADD", "wide", *range(100_000) if seed == 1 else [1])
        source.must("SET", "long", bytes(range(256)) * 9000, "PXAT", FAR_MS)
        shutil.copytree(source.directory, tmp_path / "data")
    assert succeeds(target, tmp_path / "data") == ""
    with running_source(*options, "--dir", tmp_path / "data", kind=kind) as loaded:
        eventually(lambda: loaded.info("loading") == "0", "the server has loaded")
        expected = comparable(loaded)
    assert len(expected) > 30
    assert comparable(target) == expected
    assert target.must("FCALL", "new", 0) == 1
    assert "not found" in str(target.call("FCALL", "old", 0))


@pytest.mark.parametrize(
    ("command", "written"), [("ZREMRANGEBYLEX z [1 [2", "z"), ("ZRANGESTORE d z [1 [2 bylex", "d")]
)
def test_range_by_bytes_among_different_scores_is_refused(target, command, written):
    """Redis found the member 1 and the cluster did not, and the status was 0."""
    with running_source(*APPEND_ONLY) as source:
        source.must("ZADD", "z", 1, "1", 2, "6", 3, "0", 4, "00", 5, "7")
        assert source.must(*command.split()) == 1
        assert source.must("ZRANGESTORE", "all", "z", "-", "+", "BYLEX") >= 4
        error = error_of(run(target, source.directory))
        assert f"'{written}' cannot be imported" in error
        assert "different scores" in error
        assert target.must("EXISTS", written) == 0
        assert target.must("ZCARD", "all") == (0 if written == "z" else 5)
        rewrite(source)
        assert succeeds(target, source.directory, "--replace") == ""
        assert target.contents() == source.contents()


def test_nothing_expires_before_the_last_command(target, tmp_path):
    """One file as Redis 6 writes it, with RDB data first."""
    path = tmp_path / "any name"
    path.write_bytes(
        b"REDIS0009\xfc\x01\0\0\0\0\0\0\0\0\x04base\x01a\xff"
        + bytes(8)
        + commands(
            "append base b; persist base; RPUSH list a; PEXPIREAT list 5; RPUSH list b;"
            f"RENAME list moved; PEXPIREAT moved {FAR_MS}; SET gone 1 PXAT 5; INCR gone;"
            "HSET h a 1 b 2; HPEXPIREAT h 5 FIELDS 2 a b; HPERSIST h FIELDS 1 a; SETEX s 900 v"
        )
    )
    assert succeeds(target, path) == ""
    assert target.must("MGET", "base", "gone") == [b"ab", None]
    assert target.must("LRANGE", "moved", 0, -1) == [b"a", b"b"]
    assert target.must("PEXPIRETIME", "moved") == FAR_MS
    assert target.must("HKEYS", "h") == [b"a"]
    assert 0 < target.must("TTL", "s") <= 900


def test_any_of_the_files_stands_for_all(target, tmp_path):
    """The base file was imported as the present data, with status 0."""
    folder = folder_with(tmp_path, commands("DECRBY balance 90"), commands("DECRBY balance 5"))
    for path in (folder, *folder.iterdir()):
        assert succeeds(target, path, "--replace") == ""
        assert target.must("GET", "balance") == b"5"


def test_base_file_alone_needs_the_option(target, tmp_path):
    for name in ("a.aof.1.base.rdb", "dump.rdb"):
        (tmp_path / name).write_bytes(BASE)
        assert "--single-file" in error_of(run(target, tmp_path / name))
    assert error_of(run(target, "-", stdin=BASE)).endswith("Nothing was written")
    folder = folder_with(tmp_path, commands("DEL balance"))
    succeeds(target, folder / "a.aof.1.base.rdb", "--single-file")
    assert target.must("GET", "balance") == b"100"


def test_unfinished_transaction_is_left_out_with_a_warning(target, tmp_path):
    folder = folder_with(tmp_path, commands("INCR balance; MULTI; INCR balance; EXEC")[:-3])
    assert "ends within a command or transaction" in succeeds(target, folder)
    assert target.must("GET", "balance") == b"101"


@pytest.mark.parametrize(
    ("first", "text"),
    [
        (commands("SET a 1")[:-1], "is not the last"),
        (commands("SET a 1") + b"\0\0" + commands("SET b 1"), "damaged after byte 27"),
        (commands("XADD s DELREF 1-1 a b; RENAME s t"), "'t' cannot be imported"),
        (commands("JSON.SET j . 1"), "the command 'JSON.SET' cannot be imported"),
        (commands(f"SET {'k' * 1001} 1"), "--max-key-bytes"),
        (commands("EVAL return 0"), "scripts instead of what they write"),
    ],
    ids=["cut", "damage", "stream", "module", "key", "script"],
)
def test_files_are_checked_before_anything_is_written(target, tmp_path, first, text):
    error = error_of(run(target, folder_with(tmp_path, first, commands("SET z 1"))))
    assert text in error
    assert error.endswith("Nothing was written")


@pytest.mark.parametrize(
    "command",
    [
        "BITOP DIFF k a b",
        "ZUNIONSTORE k 1 z AGGREGATE COUNT",
        "GEOSEARCHSTORE k z BYPOLYGON 3 0 0 0 1 1 1",
        "MOVE balance 1 REPLACE",
        "COPY balance k NEW",
        "SET k v NEW",
        "SET k v IFEQ",
        "MSETEX 2 k v",
        "PEXPIREAT balance 5 NEW",
        "HSETEX k FIELDS 1 f v NEW",
        "HPEXPIREAT k 5 FIELDS 1 f NEW",
        "HPEXPIREAT k 5 NX XX FIELDS 1 f",
        "HGETDEL k FIELDS 1 f NEW",
        "ZADD k NEW 1 a",
        "RESTORE k 0 payload NEW",
        "XGROUP CREATE k g 0 MKSTREAM; XCLAIM k g c 0 1-1 NEW",
        "XGROUP CREATE k g 0 MKSTREAM; XGROUP SETID k g 0 NEW",
        "XDELEX k IDS 1 1-1",
        "LPUSH k",
        "FLUSHALL NEW",
        "SWAPDB 0 -1",
        "FUNCTION LOAD NEW code",
    ],
)
def test_check_finds_arguments_that_a_node_rejects(target, tmp_path, command):
    """The import ignored such an option, or failed after it had written the other keys."""
    error = error_of(run(target, folder_with(tmp_path, commands(command))))
    assert "BGREWRITEAOF" in error
    assert error.endswith("Nothing was written")


def test_field_must_meet_both_conditions_of_valkey(target, tmp_path):
    far = 4_000_000_000_000
    script = (
        f"HSET h early 1 late 1 never 1; HPEXPIREAT h {far} FIELDS 1 early;"
        f"HPEXPIREAT h {far + 2} FIELDS 1 late;"
        f"HPEXPIREAT h {far + 1} XX lt FIELDS 3 early late never"
    )
    succeeds(target, folder_with(tmp_path, commands(script)))
    deadlines = target.must("HPEXPIRETIME", "h", "FIELDS", 3, "early", "late", "never")
    assert deadlines == [far, far + 1, -1]


def test_key_of_a_rejected_command_can_be_skipped(target, tmp_path):
    folder = folder_with(tmp_path, commands("BITOP DIFF k balance b; SET j 1 NEW"))
    assert succeeds(target, folder, "--skip-unsupported").count("BGREWRITEAOF") == 2
    assert target.must("KEYS", "*") == [b"balance"]


def test_library_is_loaded_before_the_keys(target, tmp_path):
    folder = folder_with(tmp_path, encode_command("FUNCTION", "LOAD", "#!js name=a\n"))
    assert error_of(run(target, folder)).endswith("Nothing was written")


def test_only_what_is_unsupported_at_the_end_counts(target, tmp_path):
    gone = f"XADD s DELREF 1-1 a b; DEL s; SET s 1; SET {'k' * 1001} 1; DEL {'k' * 1001}"
    gone += "; SELECT 17; SET far 1; FLUSHDB"
    assert succeeds(target, folder_with(tmp_path, commands(gone))) == ""
    kept = "XADD x DELREF 1-1 a b; COPY x balance REPLACE; SET m 1; MOVE m 17"
    folder = folder_with(tmp_path, commands(gone), commands(kept))
    assert succeeds(target, folder, "--replace", "--skip-unsupported").count("skipped") == 3
    assert target.must("KEYS", "*") == [b"s"]


def test_replace_keeps_other_keys_apart_from_the_commands(target, tmp_path):
    target.must("MSET", "kept", 1, "counter", 100)
    folder = folder_with(tmp_path, commands("SET a 1; FLUSHALL; INCR counter; DEL kept counter2"))
    succeeds(target, folder, "--replace")
    assert target.must("MGET", "kept", "counter", "a", "balance") == [b"1", b"1", None, None]
    succeeds(
        target, folder_with(tmp_path, commands("RPUSH l 1; SORT l STORE no*pattern")), "--replace"
    )


@pytest.mark.parametrize(
    ("moment", "state"),
    [(b"SISMEMBER", "Nothing was written"), (b"jobs\r\n$1", "run FLUSHALL and FUNCTION FLUSH")],
    ids=["checking", "loading"],
)
def test_files_that_redis_still_writes_are_refused(one_node, target, moment, state):
    """The cluster lacked the later writes, and the status was 0."""
    with running_source(*APPEND_ONLY) as source:
        source.must("RPUSH", "jobs", 1, 2)
        source.must("PING")  # the write is in the file

        def go_on():
            if source.must("RPUSH", "jobs", 3) == 3:
                rewrite(source)

        with before_each(moment, one_node.address(1)[1], go_on) as port:
            error = error_of(quorate("import", source.directory, "--servers", f"127.0.0.1:{port}"))
    assert "Redis still writes" in error
    assert state in error
    assert target.must("DBSIZE") == ("FLUSHALL" in state)


def test_data_directory_stands_for_its_latest_files(target):
    """After `appendonly no`, the files that Redis had left behind were imported."""
    with running_source(*APPEND_ONLY) as source:
        source.must("SET", "k", "old")
        source.must("CONFIG", "SET", "appendonly", "no")
        source.must("SET", "k", "new")
        dump = source.save()
        now_s = dump.stat().st_mtime

        def imported(path, *, written_s, files="*/*"):
            for file in source.directory.glob(files):
                os.utime(file, (0, written_s))
            ended = run(target, path, "--replace")
            assert (ended.returncode, ended.stderr) == (0, b"")
            return target.must("GET", "k"), b"newer than" in ended.stdout

        assert imported(source.directory, written_s=now_s - 10) == (b"new", True)
        assert imported(source.directory / "appendonlydir", written_s=now_s - 10) == (b"old", True)
        os.utime(dump, (0, now_s + 20))  # as a copy that was made last
        later = imported(source.directory, written_s=now_s + 10, files="*/*.incr.aof")
        assert later == (b"old", False)


def test_keydb_deadlines_are_kept_or_named(target, tmp_path):
    def deadline(member, ms):
        return auxiliary(b"keydb-subexpire-key", member) + auxiliary(b"keydb-subexpire-when", ms)

    fields = rdb_bytes.item(4, b"\x03" + rdb_bytes.strings(*b"a 1 b 2 c 3".split()), b"codes")
    members = rdb_bytes.item(2, b"\x01\x01a", b"members")
    items = (
        fields,
        deadline(b"a", b"%d" % FAR_MS),
        deadline(b"b", b"1"),
        members,
        deadline(b"a", b"1"),
    )
    path = tmp_path / "appendonly.aof"
    path.write_bytes(rdb_bytes.file(*items, header=b"REDIS0009") + commands("HSET codes d 4"))
    assert "expiring members (KeyDB)" in error_of(run(target, path))
    assert "members" in succeeds(target, path, "--skip-unsupported")
    assert target.call("HPEXPIRETIME", "codes", "FIELDS", 4, *"abcd") == [FAR_MS, -2, -1, -1]
    assert target.call("EXISTS", "members") == 0


def test_data_outside_a_file_or_its_keys_is_reported(target, tmp_path):
    path = tmp_path / "dump.rdb"
    path.write_bytes(rdb_bytes.file(auxiliary(b"shard-count", b"4"), header=b"REDIS0009"))
    assert "one of the files of a Dragonfly snapshot" in error_of(run(target, path))
    path.write_bytes(rdb_bytes.file(b"\xf7\x01" + rdb_bytes.MODULE_ITEMS))
    assert "such as search indexes" in succeeds(target, path)


def test_dump_beside_later_writes_is_rejected(target):
    with running_source(*APPEND_ONLY) as source:
        source.must("SET", "k", 1)
        dump = source.save()
        (incr,) = source.directory.glob("*/*.incr.aof")
        os.utime(incr, (0, dump.stat().st_mtime - 10))
        assert succeeds(target, dump) == ""
        os.utime(incr, (0, dump.stat().st_mtime + 10))
        packed = dump.with_name("dump.rdb.gz")
        packed.write_bytes(gzip.compress(dump.read_bytes()))
        for path in (dump, packed):
            assert "older than the append-only files" in error_of(run(target, path, "--replace"))
        assert succeeds(target, dump, "--replace", "--single-file") == ""


@pytest.mark.parametrize(
    "name",
    ["appendonly.aof", "appendonly.aof.gz", "log/a.aof.2.incr.aof", "log/a.aof.2.incr.aof.gz"],
)
def test_any_later_append_only_file_outdates_a_dump(target, tmp_path, name):
    """A dump was accepted if the later files were compressed, or their manifest was missing."""
    dump, later, link = tmp_path / "data/dump.rdb", tmp_path / "data" / name, tmp_path / "link"
    later.parent.mkdir(parents=True)
    dump.write_bytes(rdb_bytes.file())
    link.symlink_to(dump)
    later.write_bytes(commands("SET k 1"))
    os.utime(dump, (0, later.stat().st_mtime - 10))
    for path in (dump, link):
        assert "older than the append-only files" in error_of(run(target, path))
    later.write_bytes(b"")  # as after a start of Redis
    assert succeeds(target, dump) == ""


def saved_at(second, value):
    """Returns an RDB file with this time inside, and the key `k`."""
    key = rdb_bytes.item(0, rdb_bytes.strings(value), b"k")
    return rdb_bytes.file(auxiliary(b"ctime", b"%d" % second), key)


def data_directory(tmp_path, name, *, has_manifest, rewritten_s=SAVED_S - 60):
    """Writes new files, as `cp -r` does. Returns the dump, the base file and the last file."""
    base, incr = saved_at(rewritten_s, b"base"), commands("SET k appended")
    (tmp_path / name).write_bytes(saved_at(SAVED_S, b"dumped"))
    if not has_manifest:
        (tmp_path / "a.aof").write_bytes(base + incr)
        return tmp_path / name, tmp_path / "a.aof", tmp_path / "a.aof"
    folder = folder_with(tmp_path, incr)
    (folder / "a.aof.1.base.rdb").write_bytes(base)
    return tmp_path / name, folder / "a.aof.1.base.rdb", folder / "a.aof.1.incr.aof"


@pytest.mark.parametrize("has_manifest", [True, False])
@pytest.mark.parametrize("name", ["dump.rdb", "dump-6379.rdb"])
def test_copy_that_hides_the_newest_files_is_rejected(target, tmp_path, name, has_manifest):
    """After `cp -r`, files from before `appendonly no` were imported instead of the later dump."""
    dump, _, last = data_directory(tmp_path, name, has_manifest=has_manifest)
    error = error_of(run(target, tmp_path))
    assert f"{name} may be newer" in error
    assert error.endswith("Nothing was written")
    assert f"{name} is not imported" in run(target, last).stdout.decode()
    assert target.must("GET", "k") == b"appended"
    succeeds(target, dump, "--single-file", "--replace")
    assert target.must("GET", "k") == b"dumped"


@pytest.mark.parametrize("has_manifest", [True, False])
def test_copy_with_a_rewrite_after_the_dump_is_imported(target, tmp_path, has_manifest):
    data_directory(tmp_path, "dump.rdb", has_manifest=has_manifest, rewritten_s=SAVED_S + 60)
    succeeds(target, tmp_path)
    assert target.must("GET", "k") == b"appended"


@pytest.mark.parametrize("has_manifest", [True, False])
def test_original_modification_times_show_the_newest_files(target, tmp_path, has_manifest):
    """A later dump was left out if its name was not dump.rdb."""
    dump, base, last = data_directory(tmp_path, "dump-6379.rdb", has_manifest=has_manifest)
    for path, second in [(dump, SAVED_S + 0.5), (base, SAVED_S - 60), (last, SAVED_S - 30)]:
        os.utime(path, (0, second))
    assert "dump-6379.rdb may be newer" in error_of(run(target, tmp_path))
    os.utime(last, (0, SAVED_S + 30))
    succeeds(target, tmp_path)
    assert target.must("GET", "k") == b"appended"


def test_deduplication_state_is_dropped_with_a_warning(target, tmp_path):
    code, stream, _ = rdb_bytes.VALUES["stream of 8.6"]
    unused = stream.removesuffix(rdb_bytes.PRODUCERS) + bytes(5)
    for data, is_dropped in [
        (rdb_bytes.file(rdb_bytes.item(code, stream), header=b"REDIS0013"), True),
        (rdb_bytes.file(rdb_bytes.item(code, unused), header=b"REDIS0013"), False),
        (commands("XADD s MINID 1-0 IDMP producer 7 1-1 a b"), True),
        (commands("XADD s 1-1 a b; XIDMPRECORD s producer 7 1-1"), True),  # as after a rewrite
        (commands("XADD s 1-1 a b; XCFGSET s IDMP-DURATION 500"), True),
        (commands("XADD s KEEPREF 1-1 IDMP b"), False),
    ]:
        (tmp_path / "data").write_bytes(data)
        assert ("IDMP" in succeeds(target, tmp_path / "data", "--replace")) == is_dropped


def test_protection_from_eviction_is_dropped_with_a_warning(target, tmp_path):
    for data in [
        rdb_bytes.file(b"\xf1", rdb_bytes.item(0, b"\x01v"), header=b"REDIS0017"),
        commands("SET k v; BLESS SET k NO-EVICT"),
    ]:
        (tmp_path / "data").write_bytes(data)
        assert "BLESS" in succeeds(target, tmp_path / "data", "--replace")
        assert target.must("GETDEL", "k") == b"v"


@pytest.mark.parametrize(("codec", "kind"), [(1, FileKind.LZ4), (2, FileKind.ZSTD)])
def test_dump_and_base_file_that_valkey_has_compressed(target, tmp_path, codec, kind):
    data = b"VCS\1%c\0\1" % codec + COMPRESSORS[kind](BASE)
    folder = folder_with(tmp_path, commands("INCR balance"))
    base = folder / "a.aof.1.base.rdb"
    base.write_bytes(data[:-1])
    assert "cut off" in error_of(run(target, folder))
    base.write_bytes(data)
    assert succeeds(target, folder) == ""
    assert target.must("GETDEL", "balance") == b"101"
    assert succeeds(target, base, "--single-file") == ""
    assert target.must("GET", "balance") == b"100"


def test_commands_between_the_keys_of_a_valkey_dump_are_replayed(target, tmp_path):
    def inline(text):
        return b"".join(b"\xf2" + commands(each) for each in text.split(";"))

    data = rdb_bytes.file(
        rdb_bytes.item(0, b"\x011", b"a"),
        inline("MULTI; incr a; RENAME a b; EXEC; PHSET paths p FIELDS 1 f v"),
        b"\xfe\x01" + rdb_bytes.item(0, b"\x015", b"b"),
        inline("INCR b"),
        header=b"VALKEY081",
    )
    (tmp_path / "dump.rdb").write_bytes(data)
    assert "PHSET" in error_of(run(target, tmp_path))
    ended = run(target, tmp_path, "--skip-unsupported")
    assert b"paths" in ended.stderr
    assert b"is not imported" not in ended.stdout
    values = {name: key.value for name, key in target.contents().items()}
    assert values == {(0, b"b"): b"2", (1, b"b"): b"6"}
    assert "import it as a file" in error_of(run(target, "-", "--replace", stdin=data))


@pytest.mark.parametrize("command", ["BITROAROP OR b a", "BITCONVERT b"])
def test_key_that_becomes_a_roaring_bitmap_is_skipped(target, tmp_path, command):
    """`BITROAROP` was skipped with the key `OR`, and its destination kept the old value."""
    (tmp_path / "data").write_bytes(commands(f"SET a 1; SET b old; {command}"))
    assert "'b'" in succeeds(target, tmp_path / "data", "--skip-unsupported")
    assert list(target.contents()) == [(0, b"a")]


@pytest.mark.parametrize("name", ["LMOVEM", "ZMOVE"])
def test_skipped_command_with_two_keys_skips_both(target, tmp_path, name):
    """The destination was imported with its outdated value."""
    (tmp_path / "data").write_bytes(commands(f"SET a 1; SET b 2; SET c 3; {name} a b c"))
    assert "'b'" in succeeds(target, tmp_path / "data", "--skip-unsupported")
    assert list(target.contents()) == [(0, b"c")]


def test_command_that_deletes_slots_is_not_skipped(target, tmp_path):
    (tmp_path / "data").write_bytes(commands("SET a 1; TRIMSLOTS RANGES 1 0 16383"))
    assert "BGREWRITEAOF" in error_of(run(target, tmp_path / "data", "--skip-unsupported"))
    assert not target.contents()
