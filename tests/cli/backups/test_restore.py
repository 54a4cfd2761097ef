"""`quorate restore` and `quorate verify`."""

import contextlib
import gzip
import shlex
import subprocess
import time
from datetime import UTC, datetime

import click
import pytest
from tests.archive.histories import Archived
from tests.restore.stopped_nodes import log_of, store_log
from tests.support.cluster import Connection, ProcessCluster
from tests.support.configurations import configuration_of
from tests.support.eventually import eventually
from tests.support.running import QUORATE, error_of

from quorate.cli.backups.point_in_time import PointInTimeType
from quorate.protocol.replies import ErrorReply
from quorate.restore.new_cluster import write_snapshot
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.net.local_ports import free_ports

NEW = ("--cluster-id=new", "--client=127.0.0.1:7001", "--peer=127.0.0.1:8001")
NOON_MS = 1_798_200_000_000


@pytest.fixture
def in_berlin(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1")
        time.tzset()
        yield
    time.tzset()


@pytest.fixture
def archive(tmp_path):
    """A folder with the moments 1 to 10 and 25 to 30."""
    for name, data in Archived(pieces=[(1, 10), (21, 30)], snapshots=[25]).store.contents.items():
        (tmp_path / "archive" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "archive" / name).write_bytes(data)
    return tmp_path / "archive"


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("4711", PointInTime(index=4711)),
        ("2026-12-25T12:00:00.123Z", PointInTime(date_ms=NOON_MS + 123)),
        ("2026-12-25t12:00:00z", PointInTime(date_ms=NOON_MS)),
        (" 2026-12-25  12:00:00 UTC ", PointInTime(date_ms=NOON_MS)),
        ("2026-12-25 13:00", PointInTime(date_ms=NOON_MS)),
        ("2026-12-25 14:00:00 +0200", PointInTime(date_ms=NOON_MS)),
        ("2026-12-25T07:00:00,999999999-05:00", PointInTime(date_ms=NOON_MS + 999)),
        ("20261225T120000.001Z", PointInTime(date_ms=NOON_MS + 1)),
        ("@1798200000.5", PointInTime(date_ms=NOON_MS + 500)),
    ],
)
def test_moments_as_people_and_programs_write_them(text, moment):
    assert PointInTimeType().convert(text, None, None) == moment


@pytest.mark.parametrize("text", ["", "0", "-1", "yesterday", "14:03", "2026-13-01", "9" * 17, "@"])
def test_other_text_is_no_moment(text):
    with pytest.raises(click.BadParameter, match="write a time such as"):
        PointInTimeType().convert(text, None, None)


@pytest.mark.processes
def test_verify_names_the_gap(quorate, archive):
    ended = quorate("verify", archive)
    lines = ended.stdout.decode().splitlines()
    assert lines[0].startswith("archive of cluster c: 1 snapshot (")
    assert lines[1].startswith("restorable: index 1 (2020-09-13T12:26:40.000Z) to index 10 (")
    assert lines[2] == "gap: index 11 to 24 cannot be restored"
    assert lines[3].startswith("restorable: index 25 (")
    assert (ended.returncode, error_of(ended).partition(";")[0]) == (1, "the archive has 1 gap")


@pytest.mark.processes
@pytest.mark.long
def test_refused_restore_says_what_to_do_and_leaves_nothing(quorate, archive, tmp_path):
    new = tmp_path / "new"
    (tmp_path / "packed").write_bytes(gzip.compress(bytes(2000)))
    for source, options, advice in (
        (archive, ["--at=15"], "the nearest moments are index 10 and index 25"),
        (archive, ["--cluster-id=c"], "c is the id of the old cluster"),
        (tmp_path / "missing", [], "does not exist"),
        (archive / "c/log", [], "there is no archive in"),
        (tmp_path / "packed", [], "is not a Quorate backup; it is blank"),
        ("gs://bucket", [], "s3://BUCKET"),
    ):
        assert advice in error_of(quorate("restore", source, f"--data-dir={new}", *NEW, *options))
        assert not list(tmp_path.glob("new/[!.]*"))  # the lock file may stay
    assert quorate("restore", archive, f"--data-dir={new}", *NEW).returncode == 0
    files = {path: path.read_bytes() for path in new.iterdir()}
    again = quorate("restore", archive, f"--data-dir={new}", *NEW, "--at=3")
    assert "holds data of a node" in error_of(again)
    assert {path: path.read_bytes() for path in new.iterdir()} == files


@contextlib.contextmanager
def started_as_printed(output, port):
    (line,) = [line for line in output.decode().splitlines() if line.startswith("start it:")]
    command = [*QUORATE, *shlex.split(line)[3:], "--stop-with-stdin"]

    def connect():
        with contextlib.suppress(ConnectionError):
            return Connection(("127.0.0.1", port))

    with (
        subprocess.Popen(command, stdin=subprocess.PIPE),
        eventually(connect, "the node listens") as connection,
    ):
        yield connection


@pytest.mark.processes
@pytest.mark.long
def test_moment_before_a_mistake_is_restored_without_its_sessions(quorate, tmp_path):
    """Without the jump of the index, the new cluster would open a session with the id `later`."""
    folder = tmp_path / "my archive"
    with ProcessCluster(
        tmp_path / "old", nodes=1, serve_options=[f"--archive={folder}"]
    ) as cluster:
        cluster.start()
        with cluster.connect(1) as old:
            earlier = old.call("QUORATE.SESSION")
            assert old.call("ONCE", earlier, 1, 0, "INCR", "n") == 1
            old.call("ACL", "SETUSER", "ann", "on", ">secret", "+@all", "~*")
            old.call("QUORATE.FEED", "ADD", "quorate:feed:t", "t", 10)
            old.call("SET", "tick", "", "PX", 10**9)
            date_ms = old.call("PEXPIRETIME", "tick") - 10**9 + 10
            old.call("SET", "tock", "", "PX", 50)
            eventually(lambda: old.call("GET", "tock") is None, "the cluster's date has gone on")
            old.call("FLUSHALL")
            later = old.call("QUORATE.SESSION")
            token = int(old.call("QUORATE.TOKEN"))
            last = cluster.status(1).commit_index
        eventually(lambda: cluster.status(1).archive.restorable_index >= last, "it is archived")
    date = datetime.fromtimestamp(date_ms / 1000, UTC)
    client, peer = free_ports(2)
    ended = quorate(
        *("restore", folder, f"--at={date}", f"--data-dir={tmp_path / 'new data'}"),
        *("--cluster-id=new", f"--client=127.0.0.1:{client}", f"--peer=127.0.0.1:{peer}"),
    )
    assert ended.returncode == 0, ended.stderr
    with started_as_printed(ended.stdout, client) as new:
        eventually(lambda: new.call("GET", "n") == b"1", "the node serves")
        assert min(new.call("QUORATE.SESSION") for _ in range(later)) > later
        for session in (earlier, later):
            refusal = new.call("ONCE", session, 2, 0, "INCR", "n")
            assert isinstance(refusal, ErrorReply)
            assert refusal.code == "SESSIONEXPIRED"
        last_id = new.call("QUORATE.FEED", "POSITION", "quorate:feed:t")[0]
        assert token < int(last_id.split(b"-")[0]) < int(new.call("QUORATE.TOKEN"))
        assert not isinstance(new.call("AUTH", "ann", "secret"), ErrorReply)


@pytest.mark.processes
def test_export_takes_a_moment_of_an_archive(quorate, archive):
    ended = quorate("export", "--from", archive, "--at=4", "--match=a")
    assert b'{"db":0,"key":"a","type":"string","value":"2"}' in ended.stdout.splitlines()


@pytest.mark.processes
def test_time_at_level_1_gets_a_warning(quorate, archive):
    ended = quorate("export", "--from", archive, "--at=2020-09-13T12:26:40Z")
    assert b"warning: the cluster had level 1" in ended.stderr


@pytest.mark.processes
@pytest.mark.parametrize("voters", [1, 3])
def test_a_directory_that_ends_with_its_snapshot_may_be_behind(quorate, tmp_path, voters):
    """There was no warning, because all of its entries are committed."""
    with DirectoryDisk(tmp_path / "data", create=True) as disk:
        replay = NodeData(store_log(disk, log_of(), voters)).replay()
        write_snapshot(disk, replay, configuration_of(range(1, voters + 1)))
    ended = quorate("export", "--from", tmp_path / "data")
    assert ended.returncode == 0, ended.stderr
    assert (b"other nodes may have later writes" in ended.stderr) == (voters > 1)
