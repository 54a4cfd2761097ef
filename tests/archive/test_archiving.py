"""Real nodes with `--archive`: through their deaths, outages of the store, and mistakes."""

import contextlib
import re
import shutil
import socket

import pytest
from tests.archive.stores.s3_server import bucket, minio, set_variables, variables_for
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually
from tests.support.fixtures import start_cluster
from tests.support.running import error_of, quorate

from quorate import Clerk

__all__ = ["bucket", "minio", "start_cluster"]

pytestmark = [pytest.mark.processes, pytest.mark.long]

SMALL_LOG = ("--max-raft-state=16KiB", "--enable-debug-command")


def write(cluster, count=40):
    """Writes several times the size of the log; returns the index and digest after that."""
    with Clerk(cluster.servers) as clerk:
        for number in range(count):
            clerk.put(f"key-{number % 7}", str(number) * 1000)
            clerk.append("count", ".")
    with cluster.connect(cluster.leader()) as connection:
        connection.call("GET", "count")
        index, digest = connection.call("DEBUG", "STATE")
    return index, digest.decode()


def wait_until_archived(cluster, index):
    def is_archived():
        archives = [status.archive for status in cluster.statuses().values()]
        return any(each.restorable_index >= index and not each.trouble for each in archives)

    eventually(is_archived, f"the archive has index {index}")


def writers(cluster):
    return [node for node, status in cluster.statuses().items() if status.archive.is_writer]


def restored_digest(location, index, tmp_path):
    shutil.rmtree(tmp_path / "restored", ignore_errors=True)
    ended = quorate(
        *("restore", location, f"--at={index}", f"--data-dir={tmp_path / 'restored'}"),
        *("--cluster-id=new", "--client=127.0.0.1:7001", "--peer=127.0.0.1:8001"),
    )
    assert ended.returncode == 0, ended.stderr
    return re.search(r"digest: (\w+)", ended.stdout.decode())[1]


def check_is_whole(location):
    ended = quorate("verify", location)
    assert ended.returncode == 0, (ended.stdout, ended.stderr)
    return ended.stdout.decode()


@contextlib.contextmanager
def outage(cluster, folder):
    """Puts a file in the place of the archive's folder, as a mount that fails."""
    away = folder.with_name("away")
    with cluster.paused(*cluster.local.running):
        folder.rename(away)
        folder.touch()
    yield
    with cluster.paused(*cluster.local.running):
        folder.unlink()
        away.rename(folder)


@pytest.mark.soak
def test_another_node_takes_over_from_a_dead_writer(start_cluster, bucket, tmp_path):
    cluster = start_cluster(serve_options=(*SMALL_LOG, f"--archive={bucket.location}"))
    before = write(cluster)
    wait_until_archived(cluster, before[0])
    eventually(lambda: write(cluster, 1) and len(writers(cluster)) == 1, "one node writes")
    unarchived = write(cluster)
    cluster.kill(eventually(lambda: writers(cluster), "a node writes")[0])
    after = write(cluster)
    wait_until_archived(cluster, after[0])
    assert "restorable: index 1 " in check_is_whole(bucket.location)
    for index, digest in (before, unarchived, after):
        assert restored_digest(bucket.location, index, tmp_path) == digest


@pytest.mark.soak
def test_takeover_of_a_full_piece_does_not_wait_for_a_long_period(start_cluster, tmp_path):
    folder = tmp_path / "archive"
    cluster = start_cluster(serve_options=(f"--archive={folder}", "--archive-period-s=3600"))
    cluster.kill(eventually(lambda: writers(cluster), "a node writes")[0])
    with Clerk(cluster.servers) as clerk:
        for _ in range(5):
            clerk.put("key", "x" * 1_000_000)
    wait_until_archived(cluster, cluster.status(cluster.leader()).commit_index)
    assert "restorable: index 1 " in check_is_whole(folder)


def test_log_is_held_through_an_outage_and_a_restart(start_cluster, tmp_path):
    folder = tmp_path / "archive"
    cluster = start_cluster(nodes=1, serve_options=(*SMALL_LOG, f"--archive={folder}"))
    wait_until_archived(cluster, write(cluster, 1)[0])
    with outage(cluster, folder):
        index, digest = write(cluster)
        write(cluster)
        eventually(lambda: cluster.status(1).archive.trouble, "the node reports the outage")
        status = cluster.status(1)
        assert status.snapshot_index > index
        assert status.archive.lag_ms > 0
        assert (
            "quorate_archive_failed 1"
            in cluster.redis(1).execute_command("QUORATE.METRICS").decode()
        )
        for command in ("status", "explain"):
            shown = quorate(command, f"--servers={cluster.servers[0]}").stdout.decode()
            assert "cannot archive: cannot " in shown
        cluster.kill(1)
        cluster.restart(1)
        last, _ = write(cluster)
    wait_until_archived(cluster, last)
    check_is_whole(folder)
    assert restored_digest(folder, index, tmp_path) == digest
    eventually(
        lambda: write(cluster, 2) and cluster.status(1).raft_state_bytes < 100_000,
        "the log is released",
    )


def test_beyond_the_limit_the_archive_begins_again_and_verify_names_the_gap(
    start_cluster, tmp_path
):
    folder = tmp_path / "archive"
    options = (*SMALL_LOG, f"--archive={folder}", "--archive-hold=32KiB")
    cluster = start_cluster(nodes=1, serve_options=options)
    before = write(cluster, 1)
    wait_until_archived(cluster, before[0])
    with outage(cluster, folder):
        lost, _ = write(cluster, 5)
        eventually(lambda: write(cluster) and cluster.status(1).snapshot_index > 500, "snapshots")
        after = write(cluster, 1)
    wait_until_archived(cluster, after[0])
    ended = quorate("verify", folder)
    assert "the archive has 1 gap" in error_of(ended)
    first, last = map(int, re.search(r"gap: index (\d+) to (\d+)", ended.stdout.decode()).groups())
    assert before[0] < first <= lost <= last
    assert restored_digest(folder, before[0], tmp_path) == before[1]
    assert quorate("verify", folder, f"--since={last + 1}").returncode == 0
    eventually(lambda: "the archive starts over" in cluster.log(1), "the node logs it")


def test_archive_that_was_deleted_is_begun_again(start_cluster, tmp_path):
    folder = tmp_path / "archive"
    cluster = start_cluster(nodes=1, serve_options=(*SMALL_LOG, f"--archive={folder}"))
    wait_until_archived(cluster, write(cluster)[0])
    with cluster.paused(1):
        shutil.rmtree(folder)
    eventually(
        lambda: write(cluster, 1) and list(folder.glob("*/archive.json")), "the node notices it"
    )
    index, digest = write(cluster, 1)
    wait_until_archived(cluster, index)
    assert restored_digest(folder, index, tmp_path) == digest


def test_new_cluster_with_the_old_id_leaves_the_archive_alone(tmp_path):
    folder = tmp_path / "archive"
    options = (*SMALL_LOG, f"--archive={folder}", "--initialize=same")
    with ProcessCluster(tmp_path / "old", nodes=1, serve_options=options) as cluster:
        cluster.start()
        wait_until_archived(cluster, write(cluster, 3)[0])
    files = sorted(folder.rglob("*"))
    with ProcessCluster(tmp_path / "new", nodes=1, serve_options=options) as cluster:
        cluster.start()
        write(cluster)
        trouble = eventually(lambda: cluster.status(1).archive.trouble, "the node refuses")
        assert "another cluster with the id same has written" in trouble
        assert cluster.status(1).archive.restorable_index == 0
    assert sorted(folder.rglob("*")) == files


def test_store_that_hangs_holds_up_neither_clients_nor_the_end(start_cluster, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        set_variables(monkeypatch, variables_for(f"http://127.0.0.1:{silent.getsockname()[1]}"))
        cluster = start_cluster(nodes=1, serve_options=(*SMALL_LOG, "--archive=s3://bucket"))
        with silent.accept()[0]:
            write(cluster)
            cluster.local.begin_stop(1)
            eventually(cluster.local.take_exits, "the node ends")
    assert re.search("stopping before the archive has .*\n.*node 1 has stopped", cluster.log(1))


def test_node_on_an_old_copy_of_its_data_leaves_the_archive_alone(tmp_path):
    """Its entries were appended to those of the other history, and a restore mixed the two."""
    folder, copy = tmp_path / "archive", tmp_path / "copy"
    options = (*SMALL_LOG, f"--archive={folder}")
    with ProcessCluster(tmp_path / "cluster", nodes=1, serve_options=options) as cluster:
        cluster.start()
        write(cluster, 2)
        with cluster.paused(1):
            shutil.copytree(cluster.local.data_dir(1), copy)
        index, digest = write(cluster, 10)
        wait_until_archived(cluster, index)
        cluster.kill(1)
        shutil.rmtree(cluster.local.data_dir(1))
        copy.rename(cluster.local.data_dir(1))
        files = sorted(folder.rglob("*.log"))
        cluster.restart(1)
        last, _ = write(cluster)

        def verdict():
            archive = cluster.status(1).archive
            return (archive.trouble or archive.restorable_index >= last) and archive

        archive = eventually(verdict, "the node has looked at the archive")
        assert "has other entries than this node" in archive.trouble
        assert archive.restorable_index == 0
    assert sorted(folder.rglob("*.log")) == files
    check_is_whole(folder)
    assert restored_digest(folder, index, tmp_path) == digest
