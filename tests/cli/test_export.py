"""`quorate export`, of a real cluster and of its backup."""

import asyncio
import contextlib
import gzip
import hashlib
import io
import json
import os
import signal
import socket
import stat
import subprocess

import pytest
import redis
from tests.support import running
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S
from tests.support.running import QUORATE, error_of
from tests.transfer.contents import keys_in, keys_of_server
from tests.transfer.sample_data import DATABASES, LIBRARY, fill

from quorate.client.connection.access import ANONYMOUS
from quorate.migration.target import Target
from quorate.transfer import rdb
from quorate.transfer.json_lines import read_records
from quorate.transfer.records import KeyRecord, LibraryRecord, ScriptRecord

pytestmark = [pytest.mark.processes, pytest.mark.long]


def executor(server):
    """Returns a function that executes a command, and gives the reply as RESP2 has it."""
    host, port = server.rsplit(":", 1)
    connection = redis.Connection(host=host, port=int(port), protocol=2, socket_timeout=HANG_S)

    def execute(*words):
        connection.send_command(*words)
        return connection.read_response()

    return execute


@pytest.fixture(scope="module")
def keys(cluster):
    """All keys of the cluster, which is filled for this."""
    execute = executor(cluster.servers[0])
    fill(execute)
    execute("SCRIPT", "LOAD", "return 1")
    with contextlib.closing(Target(cluster.servers, ANONYMOUS)) as importer:
        assert importer.date_ms()  # caches a script, which no export may mention
    execute("ACL", "SETUSER", "a-user", "on", ">secret")
    return keys_of_server(execute, DATABASES)


@pytest.fixture(scope="module")
def backup(quorate, cluster, keys, tmp_path_factory):  # noqa: ARG001 - the cluster has to be filled
    path = tmp_path_factory.mktemp("backup") / "backup.tar"
    assert quorate("backup", path, "--servers", ",".join(cluster.servers)).returncode == 0
    return path


def records_in(data):
    return list(read_records(io.BytesIO(data)))


def test_cluster_goes_to_standard_output(servers, keys, tmp_path):
    ended = running.quorate("export", servers, env={"TMPDIR": str(tmp_path)})
    assert (ended.returncode, ended.stderr) == (0, b"")
    records = records_in(ended.stdout)
    assert keys_in(records) == keys
    others = [record for record in records if not isinstance(record, KeyRecord)]
    assert others == [ScriptRecord(b"return 1"), LibraryRecord(LIBRARY)]
    assert b"a-user" not in ended.stdout
    assert not list(tmp_path.iterdir())


def test_file_is_private_compressed_and_replaced_only_by_force(quorate, backup, keys, tmp_path):
    path = tmp_path / "data.jsonl.gz"
    path.write_bytes(b"precious")
    assert "--force" in error_of(quorate("export", path, "--from", backup))
    assert path.read_bytes() == b"precious"

    ended = quorate("export", path, "--from", backup, "--force")

    summary = f"{path}: {len(keys)} keys, 1 library, 1 script; no users or sessions\n"
    assert (ended.returncode, ended.stdout.decode()) == (0, summary)
    assert keys_in(records_in(gzip.decompress(path.read_bytes()))) == keys
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert list(tmp_path.iterdir()) == [path]


def test_rdb_export_says_what_is_left_out_and_who_loads_it(quorate, backup, keys, tmp_path):
    piped = running.quorate("export", "--format", "rdb", "--from", backup)
    assert keys_in(rdb.read_records(io.BytesIO(piped.stdout))) == keys
    for warning in (b"scripts (1 left out)", b"--for valkey-9.1", b"16,378"):
        assert warning in piped.stderr

    path = tmp_path / "dump.rdb"
    ended = quorate("export", path, "--from", backup, "--db", 3)
    assert ended.stdout.endswith(b"RDB version 9, for Redis 5.0 or later, and Valkey\n")
    assert (ended.stderr, path.read_bytes()[:9]) == (b"", b"REDIS0009")
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--for valkey-8.1 --match expiring?many", "the hash 'expiring many' in database 0"),
        ("--for redis-7.2.4", "need Redis 7.4 or Valkey 9.0"),
    ],
)
def test_rdb_for_too_old_a_server_writes_nothing(quorate, backup, arguments, message):
    ended = quorate("export", "--format", "rdb", "--from", backup, *arguments.split())
    assert message in error_of(ended)
    assert (ended.returncode, ended.stdout) == (1, b"")


def test_databases_and_patterns_choose_keys(cluster, backup):
    choice = ("--db", 0, "--db", 3, "--match", "list s*", "--match", os.fsdecode(b"\xff*"))
    variables = {"QUORATE_SERVERS": cluster.servers[0]}
    ended = running.quorate("export", "/dev/stdout", "--from", backup, *choice, env=variables)
    assert sorted((record.database, record.key) for record in records_in(ended.stdout)) == [
        (0, b"list small"),
        (0, b"\xff\x00\r\n"),
        (3, b"list small"),
    ]


def test_closed_pipe_ends_it_quietly(backup):
    command = [*QUORATE, "export", "--from", backup]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert json.loads(process.stdout.readline())["export"] == "begin"
        process.stdout.close()  # the rest is far more than a pipe holds
        assert (process.stderr.read(), process.wait(HANG_S)) == (b"", 1)


def test_damaged_backup_leaves_the_old_file(quorate, backup, tmp_path):
    data = bytearray(backup.read_bytes())
    data[len(data) // 2] ^= 1
    damaged, path = tmp_path / "damaged.tar", tmp_path / "data.jsonl"
    damaged.write_bytes(data)
    path.write_bytes(b"precious")
    ended = quorate("export", path, "--from", damaged, "--force")
    assert error_of(ended).startswith(f"the snapshot in {damaged} is damaged")
    assert path.read_bytes() == b"precious"
    assert sorted(tmp_path.iterdir()) == [damaged, path]


def test_only_standard_output_needs_a_temporary_folder(quorate, servers, tmp_path, monkeypatch):
    def no_folder():  # root can write anywhere, so the absence of a folder cannot be set up
        raise FileNotFoundError

    monkeypatch.setattr("tempfile.gettempdir", no_folder)
    assert "set TMPDIR" in error_of(quorate("export", servers))
    assert quorate("export", tmp_path / "data.jsonl", servers).returncode == 0
    assert [path.name for path in tmp_path.iterdir()] == ["data.jsonl"]


def test_termination_leaves_no_file(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(HANG_S)
        server = f"127.0.0.1:{silent.getsockname()[1]}"
        command = [*QUORATE, "export", tmp_path / "data.jsonl", "--servers", server]
        environment = os.environ | {"TMPDIR": str(tmp_path)}
        with subprocess.Popen(command, env=environment) as process, silent.accept()[0]:
            process.send_signal(signal.SIGTERM)
            assert process.wait(HANG_S) != 0
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        ("--from {}/other --servers 127.0.0.1:1", 2, "either --servers or --from"),
        ("{}/other --from {}/other --force", 2, "FILE is the backup itself"),
        ("{} --from {}/other", 2, "is a directory"),
        ("{}/backup.tar", 2, "to read a backup, use --from"),
        ("--from {}/other --db 16", 2, "--db"),
        ("{}/dump.rdb --format jsonl --from {}/other", 2, "ends with .jsonl"),
        ("{}/data.jsonl --format rdb --from {}/other", 2, "ends with .rdb"),
        ("--for valkey-9.1 --from {}/other", 2, "add --format rdb"),
        ("--from {}/other --format rdb --for valkey", 2, "major and minor version"),
        ("--from {}/other --format rdb --for redis-4.0", 2, "The oldest are redis-5.0"),
        ("--from -", 1, "standard input is empty"),
        ("--from {}/missing", 1, "does not exist"),
        ("--servers 127.0.0.1:1 --at 5", 2, "give the archive with --from"),
        ("--from {}/other", 1, "is not a Quorate backup"),
        ("{}/missing/data.jsonl --from {}/other", 1, "there is no directory"),
    ],
)
def test_mistakes(quorate, tmp_path, arguments, status, message):
    (tmp_path / "other").write_text("something else")
    ended = quorate("export", *[word.format(tmp_path) for word in arguments.split()])
    assert message in error_of(ended)
    assert (ended.returncode, ended.stdout) == (status, b"")
    assert (tmp_path / "other").read_text() == "something else"


def test_import_gives_another_cluster_the_same_data(quorate, servers, keys, tmp_path):
    path = tmp_path / "data.jsonl.gz"
    assert quorate("export", path, servers).returncode == 0
    with SteadyCluster.create(tmp_path / "other", nodes=1) as other:
        other.start()
        asyncio.run(other.wait_until_serving())
        imported = quorate("import", path, "--servers", other.servers[0])
        assert imported.returncode == 0, imported.stderr
        execute = executor(other.servers[0])
        copied = keys_of_server(execute, DATABASES)
        assert copied == keys
        assert list(copied[0, b"hash small"].value) == list(keys[0, b"hash small"].value)
        assert execute("FCALL", "hello", 0) == b"h\xe9"
        assert execute("EVALSHA", hashlib.sha1(b"return 1").hexdigest(), 0) == 1
