"""`quorate restore`: a new cluster from a backup, an archive, or a stopped node's data."""

import contextlib
import secrets
from collections.abc import Iterator
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.archive.memory import ArchiveMemory, save_memory
from quorate.cli.backups.new_cluster import (
    check_tokens,
    least_token_option,
    next_steps,
    read_new_cluster,
)
from quorate.cli.backups.point_in_time import PointInTimeType
from quorate.cli.backups.sources import (
    Source,
    archive_location_of,
    cluster_id_of,
    describe_state,
    machine_of_source,
    open_program_state,
    open_source,
    origin_of,
    replay_source,
)
from quorate.cli.common.output_file import interrupted_by_signals
from quorate.cli.common.parameters import Directory, NodeNumber
from quorate.raft.configuration import Member, NodeId
from quorate.replica.state_machine import NewHistory
from quorate.restore.new_cluster import check_is_unused, copy_into_new_cluster, write_new_cluster
from quorate.restore.points_in_time import PointInTime
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.files.data_directory import packed_files
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.errors import DiskFullError, StorageError
from quorate.storage.identity import FILE_NAME


@click.command()
@click.argument("source", metavar="BACKUP|ARCHIVE|DATA_DIR")
@click.option(
    "--at",
    "point",
    type=PointInTimeType(),
    help="The point in time to restore from an archive or a data directory: a time such as "
    "'2026-12-25 14:03:07' (local) or 2026-12-25T13:03:07Z, or a log index. Defaults to the latest "
    "state.",
)
@click.option(
    "--data-dir",
    type=Directory(),
    required=True,
    help="The new node's data directory, which must be empty or not exist yet.",
)
@click.option(
    "--cluster-id",
    metavar="ID",
    required=True,
    help="The id of the new cluster; it must differ from the old id.",
)
@click.option(
    "--id", "node", type=NodeNumber(), default=1, show_default=True, help="The new node's id."
)
@click.option(
    "--client", metavar="HOST:PORT", required=True, help="The new node's address for clients."
)
@click.option(
    "--peer", metavar="HOST:PORT", required=True, help="The new node's address for other nodes."
)
@least_token_option
def restore(
    source: str,
    *,
    point: PointInTime | None,
    data_dir: Path,
    cluster_id: str,
    node: int,
    client: str,
    peer: str,
    least_token: int | None,
) -> None:
    """Creates a new cluster from a backup, an archive or a data directory.

    BACKUP is a file written by `quorate backup`, its s3:// address, or - for standard input.
    ARCHIVE is the directory or s3:// address given to `quorate serve --archive`. DATA_DIR is the
    data directory of a stopped node. Each may be compressed, or packed with tar or zip.

    The command writes the data directory for the new cluster's first node, which other nodes can
    then join. Keys, scripts and users are restored, but sessions are not. Neither the source nor
    the old cluster is changed.

    An embedded node's state is copied without running its application. In that case, --client is
    the node's `admin` address.
    """
    client_address, peer_address = read_new_cluster(cluster_id, client, peer)
    assert client_address is not None
    assert peer_address is not None
    member = Member(NodeId(node), peer_address, client_address, secrets.token_hex(16))
    with interrupted_by_signals(), open_source(source) as opened:
        old_id = cluster_id_of(opened)
        if cluster_id == old_id:
            raise CommandFailure(
                f"{cluster_id} is the id of the old cluster: choose a different id, so that the "
                "new cluster rejects the old cluster's nodes and has its own archive",
                ExitStatus.USAGE,
            )
        if data_dir.exists() and Path(source).exists() and data_dir.samefile(source):
            raise click.UsageError("--data-dir is the source itself: give an empty directory")
        if packed := packed_files(data_dir):
            raise CommandFailure(
                f"{data_dir} holds data of a node ({packed[0].name}): give an empty directory"
            )
        with DirectoryDisk(data_dir, create=True) as disk:
            check_is_unused(disk)
            history = NewHistory(wall_clock_ms(), least_token or 0)
            write = _copy_program_state if machine_of_source(opened) else _replay_keys
            with _removing_new_files_at_failure(disk):
                lines = write(disk, opened, point, cluster_id, member, history)
            archive = archive_location_of(opened)
            lines.append(f"node {node} is the only member of the new cluster {cluster_id}")
            lines += next_steps(disk, cluster_id, member, data_dir)
    click.echo("\n".join(lines))
    if archive:
        click.echo("to archive:   add --archive on every node; you can reuse the old location")


def _replay_keys(
    disk: DirectoryDisk,
    source: Source,
    point: PointInTime | None,
    cluster_id: str,
    member: Member,
    history: NewHistory,
) -> list[str]:
    """Writes the directory from key/value data; returns lines that describe the data."""
    old_id = cluster_id_of(source)
    predecessors = origin_of(source).lineage(old_id)
    replay = replay_source(source, point)
    check_tokens(history, level=replay.state.level, last_token=replay.machine.last_token)
    lines = [f"restored {replay.position} of cluster {old_id}", *describe_state(replay)]
    if archive := archive_location_of(source):  # so the node reports a start without --archive
        save_memory(disk, ArchiveMemory(archive))
    write_new_cluster(
        disk,
        replay,
        cluster_id=cluster_id,
        member=member,
        history=history,
        predecessors=predecessors,
    )
    return lines


def _copy_program_state(
    disk: DirectoryDisk,
    source: Source,
    point: PointInTime | None,
    cluster_id: str,
    member: Member,
    history: NewHistory,
) -> list[str]:
    """Writes the directory from the data of an embedded node; returns lines that describe it."""
    if history.least_token:
        raise click.UsageError("--least-token is for key/value data: leave it out")
    with open_program_state(source, point) as state:
        copy_into_new_cluster(
            disk, state.files, state.identity, cluster_id=cluster_id, member=member, history=history
        )
        return [f"restored {state.position} of cluster {cluster_id_of(source)}", state.describe()]


@contextlib.contextmanager
def _removing_new_files_at_failure(disk: DirectoryDisk) -> Iterator[None]:
    """Removes the new files after a failure, so that the command can be run again."""
    before = set(disk.names())
    try:
        yield
    except BaseException as error:
        with contextlib.suppress(StorageError):
            # Remove the identity first: while it exists, the other files look like a node's data.
            for name in sorted(set(disk.names()) - before, key=lambda name: name != FILE_NAME):
                disk.remove(name)
        if isinstance(error, DiskFullError):
            raise CommandFailure(
                f"there is no room in {disk.location('')}: free some space, and restore again"
            ) from error
        raise
