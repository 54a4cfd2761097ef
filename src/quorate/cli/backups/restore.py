"""`quorate restore`: a new cluster from a backup, an archive, or a stopped node's data."""

import contextlib
import secrets
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.archive.memory import ArchiveMemory, save_memory
from quorate.archive.new_cluster import check_is_unused, write_new_cluster
from quorate.archive.points_in_time import PointInTime
from quorate.archive.replay import Replay
from quorate.cli.backups.new_cluster import (
    check_tokens,
    least_token_option,
    next_steps,
    read_new_cluster,
)
from quorate.cli.backups.sources import (
    PointInTimeType,
    archive_location_of,
    cluster_id_of,
    describe_state,
    open_source,
    origin_of,
    replay_source,
)
from quorate.cli.common.interruption import interrupted_by_signals
from quorate.cli.common.parameters import Directory, NodeNumber
from quorate.protocol.predecessor import Predecessor
from quorate.raft.configuration import Member, NodeId
from quorate.replica.new_history import NewHistory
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
    help="The point in time of an archive or a data directory, such as '2026-12-25 14:03:07' "
    "(local) or 2026-12-25T13:03:07Z, or the index of an entry. By default the latest one.",
)
@click.option("--data-dir", type=Directory(), required=True, help="An empty or new directory.")
@click.option(
    "--cluster-id",
    metavar="ID",
    required=True,
    help="The id of the new cluster; it must differ from the old id.",
)
@click.option(
    "--id", "node", type=NodeNumber(), default=1, show_default=True, help="The node's number."
)
@click.option("--client", metavar="HOST:PORT", required=True, help="Its address for clients.")
@click.option("--peer", metavar="HOST:PORT", required=True, help="Its address for other nodes.")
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
    """Makes a new cluster from a backup, an archive or a data directory.

    BACKUP is a file of `quorate backup`, its s3:// address, or - for standard input; ARCHIVE is the
    folder or the s3:// address of `quorate serve --archive`; DATA_DIR is that of a stopped node.
    Each may be compressed, or packed with tar or zip.

    The command writes the data directory of the new cluster's first node, with the keys, scripts
    and users of that time, and without sessions. Other nodes then join it. Neither the source nor
    the old cluster is changed.
    """
    client_address, peer_address = read_new_cluster(cluster_id, client, peer)
    assert client_address is not None
    assert peer_address is not None
    member = Member(NodeId(node), peer_address, client_address, secrets.token_hex(16))
    with interrupted_by_signals(), open_source(source) as opened:
        old_id = cluster_id_of(opened)
        if cluster_id == old_id:
            raise CommandFailure(
                f"{cluster_id} is the id of the old cluster: give the new one another, so that it "
                "lets no node of the old one in, and has an archive of its own",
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
            predecessors = origin_of(opened).lineage(old_id)
            replay = replay_source(opened, point)
            history = NewHistory(wall_clock_ms(), least_token or 0)
            check_tokens(history, level=replay.state.level, last_token=replay.machine.last_token)
            lines = [f"restored {replay.position} of cluster {old_id}", *describe_state(replay)]
            archive = archive_location_of(opened)
            _write(
                disk,
                replay,
                cluster_id,
                member,
                archive=archive,
                predecessors=predecessors,
                history=history,
            )
            lines.append(f"node {node} is the only member of the new cluster {cluster_id}")
            lines += next_steps(disk, cluster_id, member, data_dir)
    click.echo("\n".join(lines))
    if archive:
        click.echo("to archive:   add --archive on every node; the old location will do")


def _write(
    disk: DirectoryDisk,
    replay: Replay,
    cluster_id: str,
    member: Member,
    *,
    archive: str,
    predecessors: tuple[Predecessor, ...],
    history: NewHistory,
) -> None:
    """Writes the directory. A failure removes the new files, so the command can be repeated."""
    before = set(disk.names())
    try:
        if archive:  # so the node reports it if it is started without --archive
            save_memory(disk, ArchiveMemory(archive))
        write_new_cluster(
            disk,
            replay,
            cluster_id=cluster_id,
            member=member,
            history=history,
            predecessors=predecessors,
        )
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
