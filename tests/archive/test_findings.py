"""Findings about the archive on real nodes, each from its beginning to its end."""

import shutil

import pytest
from tests.archive.s3_server import bucket, minio
from tests.archive.test_archiving import (
    SMALL_LOG,
    check_is_whole,
    outage,
    restored_digest,
    wait_until_archived,
    write,
)
from tests.cli.running import quorate
from tests.integration.conftest import machines, start_cluster
from tests.integration.eventually import eventually
from tests.integration.findings import Observer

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
    cluster = start_cluster(serve_options=(*SMALL_LOG, f"--archive={bucket.location}"))
    index, _ = write(cluster)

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
    observer = Observer.of(cluster, 1)
    observer.sees("archive-begun-anew")
    assert observer.run("acknowledge", "archive-begun-anew").stdout.count("acknowledged") == 3
    observer.sees_end("archive-begun-anew")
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
