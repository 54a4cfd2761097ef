"""`quorate recover`: creates a new cluster from one survivor of a cluster that cannot continue.

Nothing is changed without `--force-new-cluster`, and an interrupted recovery can be run again.

`--skip` omits commands from the log, but only if a replay shows that exactly those commands fail.
The old files are kept. An embedded node's log cannot be replayed without its application, so
embedded nodes skip the commands themselves (`replica.failures`).
"""

import re
import secrets
import sys
from collections.abc import Collection
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.failed_command import GUIDE, describe_failure, recover_command
from quorate.archive.object_store import ArchiveError
from quorate.classes.host import decode_call
from quorate.cli.backups.failing_commands import find_failures, timeout_option
from quorate.cli.backups.new_cluster import (
    check_tokens,
    least_token_option,
    next_steps,
    read_new_cluster,
)
from quorate.cli.common.parameters import Directory, NodeNumber
from quorate.cli.common.terminal import print_plain_table, print_warning
from quorate.raft.configuration import Member, NodeId
from quorate.replica import failures
from quorate.replica.state_machine import ApplyError, NewHistory, Place
from quorate.restore.new_cluster import is_made, make_cluster_without
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import LATEST
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.files.data_directory import naming_misplaced_data
from quorate.runtime.files.disk import DirectoryDisk
from quorate.server.life.healing import keep_files
from quorate.storage.disaster import Survivor, examine_survivor, make_new_cluster
from quorate.storage.errors import DiskFullError, NoDataError, StorageError
from quorate.storage.identity import UNNAMED_MACHINE, load_identity
from quorate.storage.quarantine import warning_of_quarantine

_WARNING = """\
With --force-new-cluster, this node becomes the only member of a new cluster, with all the data in
its directory. This cannot be undone:
  - Writes that only lost nodes had are lost, even if they were acknowledged.
  - Writes in this node's log become valid, even if they were never acknowledged.
Before that:
  - Make sure that a majority of cluster {cluster_id} is lost for good. If the disks still exist,
    start those nodes instead.
  - Run this command on every survivor, and choose the one whose last entry has the greatest term;
    among equal terms, the greatest index.
Afterwards:
  - Never start another node of the old cluster on its data again. Wipe the data; then the node can
    join the new cluster.

Nothing was changed."""

_SKIP_WARNING = """\
With --force-new-cluster, --cluster-id, --client and --peer, this node becomes the only member of a
new cluster, with every write in its log but the commands above. The old files are kept.
Before that, stop all nodes, run this command on each, and choose the one with the greatest term in
its last entry; among equal terms, the greatest index. Another one may lack acknowledged writes.
Do not skip a command before the one that stops the nodes: it may have been acknowledged, and only
lack memory or time here.
{guide} lists all the steps.

Nothing was changed."""

_INCOMPLETE = "The new cluster is not complete: start no node, and repeat this with more memory"


def _parse_place(text: str) -> Place:
    """Parses the place of a command in the log."""
    found = re.fullmatch(r"([1-9][0-9]{0,18}):([1-9][0-9]{0,9})", text)
    if found is None:
        raise click.BadParameter(
            f"{text!r} is not INDEX:POSITION, such as 1207:1: take it from the node's log"
        )
    return Place(int(found[1]), int(found[2]))


@click.command()
@click.option(
    "--force-new-cluster",
    is_flag=True,
    help="Create the new cluster. Without this option, nothing is changed.",
)
@click.option("--data-dir", type=Directory(), required=True, help="The survivor's data directory.")
@click.option(
    "--id",
    "node",
    type=NodeNumber(),
    required=True,
    help="The survivor's node id, which stays the same.",
)
@click.option(
    "--cluster-id", metavar="ID", help="The id of the new cluster; it must differ from the old id."
)
@click.option("--client", metavar="HOST:PORT", help="The node's new address for clients.")
@click.option("--peer", metavar="HOST:PORT", help="The node's new address for other nodes.")
@click.option(
    "--skip",
    "places",
    metavar="INDEX:POSITION",
    type=_parse_place,
    multiple=True,
    help="Skip the command at this log position, because it crashes the nodes. May be repeated. "
    "For key/value data, the option is rejected if the command replays without an error on this "
    "machine.",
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
    """Creates a new cluster from the data of one surviving node.

    Use this only if the cluster has permanently lost a majority of its nodes or, with --skip, if a
    command in the log crashes the nodes at every start. Stop the node first.

    Without --force-new-cluster, this is a dry run. It shows what the directory contains, so that
    you can compare the survivors, and explains what may be lost. If a recovery is interrupted, run
    it again.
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
                # The exact last token would require a replay, which may fail. Estimate it from the
                # cluster's Unix time, which tokens follow.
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
                _check_skips(NodeData(disk), places, timeout_s=timeout_s)
            warning = _WARNING.format(cluster_id=survivor.identity.cluster_id)
            guide = failures.GUIDE if survivor.identity.machine_name else GUIDE
            click.echo(f"\n{_SKIP_WARNING.format(guide=guide) if places else warning}")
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
            "voter" if survivor.configuration.is_voter(member.id) else "learner",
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


def _recover(
    disk: DirectoryDisk,
    cluster_id: str,
    member: Member,
    places: tuple[Place, ...],
    *,
    history: NewHistory,
    timeout_s: float,
) -> None:
    identity = load_identity(disk)
    if places and identity.machine_name:
        history = history._replace(skipped=tuple(sorted(set(places))))
        if identity.cluster_id != cluster_id:
            _check_skips(NodeData(disk), places, timeout_s=timeout_s)
            click.echo(f"the old files are kept in {_keep_files(disk)}")
    if places and not identity.machine_name:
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
    if NewHistory.decode(foundation.data).skipped != history.skipped:
        raise CommandFailure(
            f"an earlier run has made cluster {cluster_id} with other --skip options: put the old "
            "files back, or give another --cluster-id to skip more"
        )
    but = ", but without the commands that fail" if places else ""
    click.echo(
        f"node {member.id} is the only member of the new cluster {cluster_id}, with all its "
        f"data up to index {foundation.index - 1}{but}"
    )


# ---------------------------------------------------------------------- --skip


def recover_without(
    disk: DirectoryDisk,
    places: Collection[Place],
    *,
    cluster_id: str,
    member: Member,
    history: NewHistory,
    timeout_s: float,
) -> None:
    """Makes the new cluster, unless an earlier run has made it."""
    data = NodeData(disk)
    if is_made(data, cluster_id):
        return
    _check_skips(data, places, timeout_s=timeout_s)
    del data  # the log is read again
    click.echo(f"the old files are kept in {_keep_files(disk)}")
    try:
        make_cluster_without(
            disk, places, cluster_id=cluster_id, member=member, data=history.encode()
        )
    except ApplyError as error:
        cause = describe_failure(error.place, error.command, error.cause)
        raise CommandFailure(f"{cause}. {_INCOMPLETE}") from error
    except MemoryError as error:
        raise CommandFailure(f"there is not enough memory. {_INCOMPLETE}") from error


def _check_skips(data: NodeData, places: Collection[Place], *, timeout_s: float) -> None:
    """Raises `CommandFailure` unless exactly these commands of the log fail."""
    if data.identity.machine_name:
        _check_embedded_skips(data, places)
        return
    for place in places:
        if place.entry > data.last_index:
            raise CommandFailure(
                f"the log in {data.location} ends with index {data.last_index}, before command "
                f"{place}, so it may lack acknowledged writes: choose the node as {GUIDE} says"
            )
        if data.command_at(place) is None:
            raise CommandFailure(
                f"there is no command {place} to apply in {data.location}, which has a snapshot up "
                f"to index {data.snapshot_index} and a log up to {data.last_index}: `quorate "
                "verify` on the directory names the commands that fail"
            )
    failing, _ = find_failures(data, LATEST, lambda _: None, timeout_s=timeout_s, expected=places)
    advice = (
        f"run `{recover_command(data.location, data.identity.node, failing)}`"
        if failing
        else f"no command fails, so start the node on this machine, or see {GUIDE}"
    )
    if sound := sorted(set(places).difference(failing)):
        raise CommandFailure(
            f"command {sound[0]} applies here without an error, and is not skipped: {advice}"
        )
    if failing[0] < min(places):
        raise CommandFailure(
            f"command {failing[0]} fails here too, before those that --skip names. If the nodes "
            "have got past it, it may have been acknowledged: repeat this with more memory or a "
            f"longer --timeout. Otherwise {advice}"
        )
    if set(failing).difference(places):
        raise CommandFailure(f"more commands fail than --skip names: {advice}")


def _check_embedded_skips(data: NodeData, places: Collection[Place]) -> None:
    """Checks `--skip` for an embedded node, as far as possible without its application."""
    is_class = data.identity.machine_name != UNNAMED_MACHINE
    for place in places:
        is_in_log = data.snapshot_index < place.entry <= data.last_index
        # A class has timers and upgrades too, which the log does not show.
        if not is_in_log or (not is_class and data.command_at(place) is None):
            raise CommandFailure(
                f"there is no command {place} to apply in {data.location}, which has a snapshot up "
                f"to index {data.snapshot_index} and a log up to {data.last_index}: choose the "
                f"node as {failures.GUIDE} says"
            )
        click.echo(f"command {place} cannot be tried here: compare it with the nodes' error")
        if is_class:
            click.echo(f"entry {place.entry} calls {_name_calls(data, place.entry)}")
    if data.identity.foundation is not None:
        for place in NewHistory.decode(data.identity.foundation.data).skipped:
            print_warning(
                f"the last recovery has skipped {place}, which stays skipped: if that place was "
                f"wrong, start over with that recovery's old files, as {failures.GUIDE} says"
            )


def _name_calls(data: NodeData, index: int) -> str:
    names: list[str] = []
    while (command := data.command_at(Place(index, len(names) + 1))) is not None:
        names.append(f"{decode_call(command)[0]}()")
    return ", ".join(names) or "no command, at most timers or upgrade()"


def _keep_files(disk: DirectoryDisk) -> Path:
    try:
        return keep_files(disk)
    except DiskFullError as error:
        raise CommandFailure(
            f"there is no room in {Path(disk.location(''))} for a copy of its files, and nothing "
            "was changed: free some space, or move the directory to a larger disk"
        ) from error
