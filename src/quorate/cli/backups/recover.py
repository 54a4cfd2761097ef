"""`quorate recover`: a new cluster from one survivor's data, when the old one cannot continue."""

import secrets
import sys
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.failed_command import GUIDE
from quorate.archive.object_store import ArchiveError
from quorate.cli.backups.failure_search import timeout_option
from quorate.cli.backups.new_cluster import (
    check_tokens,
    least_token_option,
    next_steps,
    read_new_cluster,
)
from quorate.cli.backups.recover_skip import PlaceType, check_skips, recover_without
from quorate.cli.common.formatting import print_plain_table
from quorate.cli.common.parameters import Directory, NodeNumber
from quorate.cli.common.progress_line import print_warning
from quorate.raft.configuration import Configuration, Member, NodeId
from quorate.replica.state_machine import NewHistory, Place
from quorate.restore.node_data import NodeData
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.files.data_directory import naming_misplaced_data
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.disaster import Survivor, examine_survivor, make_new_cluster
from quorate.storage.errors import NoDataError, StorageError
from quorate.storage.identity import load_identity
from quorate.storage.quarantine import warning_of_quarantine

_WARNING = """\
With --force-new-cluster, this node becomes the only member of a new cluster, with all the data in
its directory. This cannot be undone:
  - Writes that only lost nodes had are lost, even if they were acknowledged.
  - Writes in this node's log become valid, even if they were never acknowledged.
Before that:
  - Make sure that a majority of cluster {cluster_id} is lost for ever. If the disks still exist,
    start those nodes instead.
  - Run this command on every survivor, and choose the one whose last entry has the greatest term;
    among equal terms, the greatest index.
Afterwards:
  - Never start another node of the old cluster on its data again. Wipe the data; then the node can
    join the new cluster.

Nothing was changed."""

_SKIP_WARNING = f"""\
With --force-new-cluster, --cluster-id, --client and --peer, this node becomes the only member of a
new cluster, with every write in its log but the commands above. The old files are kept.
Before that, stop all nodes, run this command on each, and choose the one with the greatest term in
its last entry; among equal terms, the greatest index. Another one may lack acknowledged writes.
Skip no command before the one that the nodes fail in: it may have been acknowledged, and only lack
memory or time here.
{GUIDE} has all steps.

Nothing was changed."""


@click.command()
@click.option(
    "--force-new-cluster",
    is_flag=True,
    help="Make the new cluster. Without this option, nothing is changed.",
)
@click.option("--data-dir", type=Directory(), required=True, help="The survivor's data directory.")
@click.option(
    "--id",
    "node",
    type=NodeNumber(),
    required=True,
    help="The survivor's node number, which it keeps.",
)
@click.option(
    "--cluster-id", metavar="ID", help="The id of the new cluster; it must differ from the old id."
)
@click.option("--client", metavar="HOST:PORT", help="The node's new address for clients.")
@click.option("--peer", metavar="HOST:PORT", help="The node's new address for other nodes.")
@click.option(
    "--skip",
    "places",
    type=PlaceType(),
    multiple=True,
    help="Leave out this command of the log, which stops the nodes; may be repeated. It is refused "
    "if the command applies here without an error.",
)
@least_token_option
@timeout_option
def recover(
    *,
    force_new_cluster: bool,
    data_dir: Path,
    node: int,
    cluster_id: str | None,
    client: str | None,
    peer: str | None,
    places: tuple[Place, ...],
    least_token: int | None,
    timeout_s: float,
) -> None:
    """Makes a new cluster from one survivor's data.

    Only for a cluster that has lost a majority of its nodes for ever, or, with --skip, that fails
    in a command at each start. Stop the node first. Without --force-new-cluster, this command only
    shows what the directory contains, so that you can compare the survivors, and what may be lost.
    If it was interrupted, run it again.
    """
    client, peer = read_new_cluster(cluster_id, client, peer)
    if force_new_cluster and (cluster_id is None or client is None or peer is None):
        raise click.UsageError(
            "--force-new-cluster needs --cluster-id, --client and --peer: the new cluster's id and "
            "the addresses of its only node"
        )
    try:
        with naming_misplaced_data(data_dir, print_warning), DirectoryDisk(data_dir) as disk:
            if text := warning_of_quarantine(disk):
                print_warning(text)
            member = None
            if cluster_id is not None and client is not None and peer is not None:
                member = Member(NodeId(node), peer, client, secrets.token_hex(16))
            survivor = examine_survivor(disk, NodeId(node), cluster_id=cluster_id, member=member)
            history = NewHistory(wall_clock_ms(), least_token or 0)
            level, date_ms = NodeData(disk).level_and_date()
            if not survivor.identity.machine_name:
                # Only a replay, which may fail, would give the last token. Tokens follow the date.
                check_tokens(history, level=level, last_token=date_ms * 1000)
            elif least_token:
                raise click.UsageError("--least-token is for key/value data: leave it out")
            if force_new_cluster:
                assert cluster_id is not None
                assert member is not None
                _recover(disk, cluster_id, member, places, history=history, timeout_s=timeout_s)
                click.echo("\n".join(next_steps(disk, cluster_id, member, data_dir)))
                return
            _show(survivor)
            if places:
                check_skips(NodeData(disk), places, timeout_s=timeout_s)
            warning = _WARNING.format(cluster_id=survivor.identity.cluster_id)
            click.echo(f"\n{_SKIP_WARNING if places else warning}")
    except NoDataError as error:
        raise CommandFailure(
            f"{data_dir} holds no data of a node: give the survivor's data directory"
        ) from error
    except (ArchiveError, StorageError) as error:
        raise CommandFailure(str(error)) from error


def _show(survivor: Survivor) -> None:
    identity = survivor.identity
    click.echo(f"node {identity.node} of cluster {identity.cluster_id}, data {identity.data_id}")
    if identity.machine_name:
        click.echo(f"the state of {identity.machine_name}, of an embedded node")
    click.echo(f"last entry: term {survivor.last_term}, index {survivor.last_index}")
    for warning in survivor.warnings:
        click.echo(f"warning: {warning}")
    click.echo("members, as this node knows them:")
    rows = [
        (
            str(member.id),
            _role(survivor.configuration, member),
            member.peer_address,
            member.client_address,
        )
        for member in survivor.configuration.members
    ]
    print_plain_table(("ID", "ROLE", "PEER ADDRESS", "CLIENT ADDRESS"), rows, sys.stdout)
    if not survivor.configuration.is_voter(identity.node):
        click.echo(
            f"warning: node {identity.node} is not a voter, so its data may be old: prefer a voter"
        )


def _role(configuration: Configuration, member: Member) -> str:
    return "voter" if configuration.is_voter(member.id) else "learner"


def _recover(
    disk: DirectoryDisk,
    cluster_id: str,
    member: Member,
    places: tuple[Place, ...],
    *,
    history: NewHistory,
    timeout_s: float,
) -> None:
    if places:
        recover_without(
            disk, places, cluster_id=cluster_id, member=member, history=history, timeout_s=timeout_s
        )
    else:
        make_new_cluster(disk, cluster_id=cluster_id, member=member, data=history.encode())
    foundation = load_identity(disk).foundation
    assert foundation is not None
    if NewHistory.decode(foundation.data).least_token < history.least_token:
        raise CommandFailure(
            f"an earlier run has made cluster {cluster_id} without this --least-token: give "
            "another --cluster-id"
        )
    but = ", but without the commands that fail" if places else ""
    click.echo(
        f"node {member.id} is the only member of the new cluster {cluster_id}, with all its "
        f"data up to index {foundation.index - 1}{but}"
    )
