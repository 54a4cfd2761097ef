"""Findings about the archive on real nodes, each from its beginning to its end."""

import os
import shutil
from pathlib import Path

import pytest
from tests.archive import short_retention
from tests.archive.stores.s3_server import bucket, minio
from tests.archive.test_archiving import (
    SMALL_LOG,
    check_is_whole,
    outage,
    restored_digest,
    wait_until_archived,
    write,
)
from tests.integration.findings.observer import Observer
from tests.support.eventually import eventually
from tests.support.fixtures import machines, start_cluster
from tests.support.running import quorate
from tests.support.steady import steady

from quorate import Clerk

__all__ = ["bucket", "machines", "minio", "start_cluster"]

pytestmark = [pytest.mark.processes, pytest.mark.long]


def restart(cluster, node=1):
    cluster.local.begin_stop(node)
    eventually(cluster.local.take_exits, "the node ends")
    cluster.restart(node)


def swap(cluster, folder, *, away, back=None):
    """Unmounts a share, or mounts it over what was written meanwhile."""
    with cluster.paused(*cluster.local.running):
        folder.rename(away)
        if back is None:
            folder.mkdir()
        else:
            back.rename(folder)


def first_of(piece):
    return int(piece.name.split("-")[1])


def test_share_that_comes_back_gets_what_was_written_meanwhile(start_cluster, tmp_path):
    folder, share = tmp_path / "mount", tmp_path / "share"
    cluster = start_cluster(nodes=1, serve_options=(*SMALL_LOG, f"--archive={folder}"))
    observer = Observer.of(cluster, 1)
    wait_until_archived(cluster, write(cluster)[0])
    assert "finding archive" not in cluster.log(1)
    swap(cluster, folder, away=share)
    restart(cluster)
    assert "mount the share" in observer.sees("archive-begun-anew")
    index, digest = write(cluster)
    wait_until_archived(cluster, write(cluster)[0])
    cluster.kill(1)
    cluster.restart(1)
    observer.sees("archive-begun-anew")
    swap(cluster, folder, away=tmp_path / "below", back=share)
    assert "archive" not in observer.sees_end("archive-begun-anew")
    wait_until_archived(cluster, write(cluster, 1)[0])
    assert "restorable: index 1 " in check_is_whole(folder)
    assert restored_digest(folder, index, tmp_path) == digest


@pytest.mark.soak
def test_gap_from_a_long_absence_ends_when_the_files_are_copied(start_cluster, tmp_path):
    folder, share, below = tmp_path / "mount", tmp_path / "share", tmp_path / "below"
    options = (*SMALL_LOG, f"--archive={folder}", "--archive-hold=256KiB")
    cluster = start_cluster(nodes=1, serve_options=options)
    observer = Observer.of(cluster, 1)
    wait_until_archived(cluster, write(cluster, 1)[0])
    swap(cluster, folder, away=share)
    restart(cluster)
    observer.sees("archive-begun-anew")
    for _ in range(6):
        wait_until_archived(cluster, write(cluster)[0])
    swap(cluster, folder, away=below, back=share)
    observer.sees("archive-gap")
    shutil.copytree(below, folder, dirs_exist_ok=True)
    assert "archive" not in observer.sees_end("archive-gap")
    check_is_whole(folder)


@pytest.mark.soak
def test_snapshot_from_the_leader_makes_a_gap_with_one_archiving_node(machines, tmp_path):
    nodes = [machines.new(node) for node in (1, 2, 3)]
    options = [
        "--initialize=c",
        *SMALL_LOG,
        *(f"--member={m.node}={m.peer},{m.client}" for m in nodes),
    ]
    archiving, archive = nodes[2], f"--archive={tmp_path / 'archive'}"
    for node in nodes:
        node.start(*options, *([archive] if node is archiving else []))
    observer = Observer(archiving.client, lambda: archiving.log)
    eventually(lambda: (s := archiving.status()) and s.archive.restorable_index, "it archives")
    archiving.stop()
    for _ in range(3):
        commands = f"SET key {'x' * 50_000}\n".encode() * 20
        quorate("shell", f"--servers={nodes[0].client}", stdin=commands)
    archiving.start(*options, archive)
    assert "cannot be restored" in observer.sees("archive-gap")
    assert "node 3: acknowledged" in observer.run("acknowledge", "archive-gap").stdout
    observer.sees_end("archive-gap")

    archiving.stop()
    archiving.start(*options, f"--archive={tmp_path / 'elsewhere'}")
    eventually(lambda: (s := archiving.status()) and s.archive.restorable_index, "it archives")
    assert "archive" not in observer.run("explain").stdout

    archiving.stop()
    archiving.start(*options)
    assert "elsewhere" in observer.sees("archive-stopped")
    observer.run("acknowledge", "archive-stopped")
    observer.sees_end("archive-stopped")
    archiving.stop()
    archiving.start(*options)
    assert not eventually(archiving.status, "it answers").former_archive


def test_emptied_bucket_is_reported_until_it_is_acknowledged(start_cluster, bucket):
    """Each node takes one snapshot. With more, the deleted log between two might be a gap."""
    options = ("--enable-debug-command", f"--archive={bucket.location}")
    cluster = start_cluster(serve_options=options)
    observer = Observer.of(cluster, 1)
    write(cluster)
    assert observer.run("snapshot").returncode == 0
    index, _ = write(cluster, 1)

    def archives():
        write(cluster, 1)
        return [status.archive for status in cluster.statuses().values()]

    eventually(lambda: all(each.restorable_index >= index for each in archives()), "all know it")
    assert not any("finding archive" in cluster.log(node) for node in cluster.nodes)
    client = bucket.server.client
    with cluster.paused(*cluster.nodes):
        for found in client.list_objects_v2(Bucket=bucket.name)["Contents"]:
            client.delete_object(Bucket=bucket.name, Key=found["Key"])
    eventually(lambda: all(each.lost_index for each in archives()), "all nodes notice it")
    observer.sees("archive-begun-anew")
    assert observer.run("acknowledge", "archive-begun-anew").stdout.count("acknowledged") == 3
    observer.sees_end("archive-begun-anew")
    wait_until_archived(cluster, write(cluster, 1)[0])
    check_is_whole(bucket.location)


def test_store_that_fails_for_all_objects_or_for_snapshots(start_cluster, tmp_path):
    folder = tmp_path / "archive"
    cluster = start_cluster(nodes=1, serve_options=(*SMALL_LOG, f"--archive={folder}"))
    observer = Observer.of(cluster, 1)
    wait_until_archived(cluster, write(cluster, 1)[0])
    with outage(cluster, folder):
        write(cluster, 1)
        observer.sees("archive-failing")
    observer.sees_end("archive-failing")
    snapshots = next(folder.iterdir()) / "snapshots"
    snapshots.symlink_to(tmp_path / "missing")
    write(cluster)
    observer.sees("archive-without-snapshots")
    snapshots.unlink()
    observer.sees_end("archive-without-snapshots")


@pytest.mark.soak
def test_archive_that_lacks_the_last_minute(machines, tmp_path):
    """The node's log no longer begins with entry 1, and the store takes no snapshot."""
    node, snapshots = machines.new(1), tmp_path / "archive" / "c" / "snapshots"
    options = ("--initialize=c", f"--member=1={node.peer},{node.client}", *SMALL_LOG)
    observer = Observer(node.client, lambda: node.log)
    node.start(*options)
    eventually(lambda: (s := node.status()) and s.leader, "it leads")
    observer.run("shell", text=f"SET key {'x' * 50_000}\n" * 20)
    node.stop()
    snapshots.parent.mkdir(parents=True)
    snapshots.symlink_to(tmp_path / "missing")
    node.start(*options, f"--archive={tmp_path / 'archive'}")
    eventually(lambda: (s := node.status()) and s.archive.lag_ms > 30_000, "half a minute passes")
    observer.sees("archive-behind")
    snapshots.unlink()
    observer.sees_end("archive-behind")


def test_restored_cluster_without_an_archive(start_cluster, machines, tmp_path):
    folder = tmp_path / "archive"
    cluster = start_cluster(nodes=1, serve_options=(*SMALL_LOG, f"--archive={folder}"))
    wait_until_archived(cluster, write(cluster, 1)[0])
    node = machines.new(1)
    restored = quorate(
        *("restore", folder, f"--data-dir={node.data_dir}", "--cluster-id=new"),
        *(f"--client={node.client}", f"--peer={node.peer}"),
    )
    assert b"add --archive" in restored.stdout
    observer = Observer(node.client, lambda: node.log)
    node.start()
    observer.sees("archive-stopped")
    node.stop()
    node.start(f"--archive={folder}")
    eventually(lambda: (s := node.status()) and s.archive.restorable_index, "it archives")
    assert "archive" not in observer.sees_end("archive-stopped")


@pytest.mark.soak
def test_objects_that_are_written_again_do_not_end_a_loss(machines, tmp_path):
    """The node copied its snapshot below the mount point, and took that for the share's return."""
    node, folder, share = machines.new(1), tmp_path / "mount", tmp_path / "share"
    options = ("--initialize=c", f"--member=1={node.peer},{node.client}", *SMALL_LOG)
    observer = Observer(node.client, lambda: node.log)
    node.start(*options, f"--archive={folder}")
    eventually(lambda: (s := node.status()) and s.leader, "it leads")
    observer.run("shell", text=f"SET key {'x' * 50_000}\n" * 20)
    eventually(lambda: list(folder.glob("c/snapshots/*")), "the archive has a snapshot")
    node.stop()
    folder.rename(share)
    node.start(*options, f"--archive={folder}")
    observer.sees("archive-begun-anew")
    node.stop()
    for part in ("log", "snapshots"):  # all that a node could write again
        shutil.copytree(share / "c" / part, folder / "c" / part, dirs_exist_ok=True)
    node.start(*options, f"--archive={folder}")
    eventually(lambda: (s := node.status()) and s.archive.restorable_index, "it has listed")
    assert node.status().archive.lost_index
    observer.sees("archive-begun-anew")
    shutil.copytree(share, folder, dirs_exist_ok=True)
    observer.sees_end("archive-begun-anew")


@pytest.mark.soak
def test_piece_that_the_present_needs_is_removed(machines, tmp_path):
    """No later moment could be restored, and the node reported the archive as up to date."""
    folder = tmp_path / "archive"
    machines.serve_options = (f"--archive={folder}",)
    (node,) = machines.found(1)
    observer = Observer(node.client, lambda: node.log)

    def archive(*values):
        with Clerk(machines.servers) as clerk:
            for key, value in values:
                clerk.put(key, value)
        index = node.status().commit_index
        eventually(lambda: node.status().archive.restorable_index >= index, "it is archived")
        return max(folder.rglob("*.log"))

    archive(*[("large", os.urandom(300_000))] * 2)  # later writes are not worth another snapshot
    observer.run("snapshot")
    eventually(lambda: list(folder.glob("c/snapshots/*")), "the archive has a snapshot")
    hole, _ = archive(("a", "1")), archive(("b", "2"))
    hole.unlink()
    eventually(lambda: list(folder.rglob(f"*-{first_of(hole):016d}-*")), "the log fills it")
    check_is_whole(folder)
    assert "finding archive" not in node.log

    hole, _ = archive(("a", "3")), archive(("b", "4"))
    node.stop()
    node.start(*SMALL_LOG)
    machines.wait_until_serving([node])
    archive(*[("c", "x" * 10_000)] * 3)
    observer.run("snapshot")  # the log drops the entries of that piece
    node.stop()
    hole.unlink()
    node.start()
    assert f"index {first_of(hole)} to " in observer.sees("archive-gap")
    assert f"gap: index {first_of(hole)} to " in quorate("verify", folder).stdout.decode()


def test_removal_of_old_objects_fails_and_is_no_loss_when_it_works(machines, tmp_path):
    folder = tmp_path / "archive"
    folder.mkdir()
    (folder / "locked").touch()
    machines.program = steady(short_retention.__file__)
    machines.serve_options = (*SMALL_LOG, f"--archive={folder}")
    nodes = machines.found(3)

    def write_some():
        with Clerk(machines.servers) as clerk:
            clerk.put("key", "x" * 20_000)

    def failing():
        write_some()
        return next((m for m in nodes if "finding archive-failing" in m.log), None)

    writer = eventually(failing, "a removal fails")
    observer = Observer(writer.client, lambda: writer.log)
    assert "cannot remove old objects" in observer.sees("archive-failing")
    absent = next(m for m in nodes if m is not writer)
    absent.stop()
    (folder / "locked").unlink()
    known = {*folder.glob("c/snapshots/*"), *folder.rglob("*.log")}
    observer.sees_end("archive-failing", write_some)
    eventually(lambda: write_some() or not any(map(Path.exists, known)), "all of them are removed")
    absent.start()
    index = writer.status().commit_index

    def archives():
        return [status.archive for status in machines.statuses(nodes)]

    eventually(lambda: sum(a.restorable_index >= index for a in archives()) == 3, "all have listed")
    assert not any(each.lost_index or each.gaps for each in archives())
    assert not any("begun-anew" in m.log or "archive-gap" in m.log for m in nodes)
