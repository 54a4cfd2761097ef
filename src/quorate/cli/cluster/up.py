"""`quorate up`: runs a local cluster in the foreground."""

import asyncio
import contextlib
import os
import shlex
from collections.abc import Sequence
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.cluster.up_watch import watch
from quorate.cli.common.parameters import Directory, Size, WholeNumber
from quorate.node.memory_plan import LEAST_MEMORY_BYTES
from quorate.protocol.addresses import is_loopback
from quorate.replica.settings import NEVER
from quorate.runtime.net.local_ports import becomes_free
from quorate.runtime.stores.location import open_store
from quorate.server.process.background_output import write_output_in_background
from quorate.server.process.memory import find_memory
from quorate.server.process.setup import handle_signals
from quorate.tools.local_cluster.cluster import HTTP_PORT_DISTANCE, LocalCluster
from quorate.tools.local_cluster.cluster_file import (
    ClusterFile,
    LocalClusterError,
    data_dir_of,
    locked,
)
from quorate.tools.local_cluster.members import LocalNode, LocalNodes, find_nodes

DEFAULT_BASE_PORT = 7001
DEFAULT_NODES = 3
PEER_PORT_DISTANCE = 1000
"""A node's peer port is this much higher than its client port."""
_MAX_NODES = 16
_RELEASE_TIMEOUT_S = 3.0
"""How long to wait for the ports and directories of a cluster that has just been killed."""


@click.command()
@click.option(
    "--dir",
    "directory",
    type=Directory(),
    required=True,
    help="The cluster's directory. It is created if needed; a cluster in it is started again.",
)
@click.option(
    "--base-port",
    type=WholeNumber(1, 65_535 - PEER_PORT_DISTANCE - _MAX_NODES),
    help="The client port of node 1; the next nodes use the next ports. Each node's port for other "
    f"nodes is {PEER_PORT_DISTANCE} higher, and that of its web console {HTTP_PORT_DISTANCE}; "
    f"if that one is taken or above 32767, a free one is chosen."
    f"  [default: {DEFAULT_BASE_PORT}]",
)
@click.option(
    "--nodes",
    type=WholeNumber(1, _MAX_NODES),
    help=f"The number of nodes of a new cluster.  [default: {DEFAULT_NODES}]",
)
@click.option(
    "--max-raft-state",
    metavar="SIZE",
    type=Size(unbounded=NEVER),
    help="As in `quorate serve`, for every node. It is not saved: give it at each start.",
)
@click.option(
    "--maxmemory",
    metavar="SIZE",
    type=Size(),
    help="As in `quorate serve`, for every node.",
)
@click.option(
    "--archive",
    metavar="FOLDER|s3://BUCKET/PREFIX",
    help="As in `quorate serve`, for every node. It is not saved: give it at each start.",
)
@click.option(
    "--preview-level",
    is_flag=True,
    help="As in `quorate serve`, for every node.",
)
def up(
    directory: Path,
    *,
    base_port: int | None,
    nodes: int | None,
    max_raft_state: int | None,
    maxmemory: int | None,
    archive: str | None,
    preview_level: bool,
) -> None:
    """Runs a cluster on this machine until Ctrl-C or SIGTERM.

    A node that dies is reported, but not restarted. To start the same cluster again, with the
    members that it has by then, run this command with the same --dir. If this process is killed,
    its nodes stop too.

    The directory has cluster.json with the cluster's id and first addresses, and node-N/data and
    node-N/log for each node. For a node whose data is gone, the command prints how to let it
    rejoin. The nodes get no QUORATE_ variables except QUORATE_COMPILE.
    """
    write_output_in_background()
    serve_options = [] if max_raft_state is None else [f"--max-raft-state={max_raft_state}"]
    if maxmemory is not None:
        serve_options.append(f"--maxmemory={maxmemory}")
    if archive is not None:
        try:
            open_store(archive)
        except ValueError as error:
            raise CommandFailure(f"--archive: {error}", ExitStatus.USAGE) from error
        serve_options.append(f"--archive={archive}")
    if preview_level:
        serve_options.append("--preview-level")
    try:
        with contextlib.ExitStack() as lock:
            file, found = _open(directory, base_port, nodes, lock)
            serve_options += _memory_options(len(found.members))
            cluster = LocalCluster(
                directory, file, nodes=found.members, serve_options=serve_options
            )
            cluster.add_http_ports()
            asyncio.run(_run(cluster, found))
    except LocalClusterError as error:
        raise CommandFailure(str(error)) from error


def _memory_options(nodes: int) -> list[str]:
    """Divides the memory among the nodes, which cannot know that they are in one cgroup."""
    if given := os.environ.get("QUORATE_MEMORY"):  # the nodes do not inherit it
        return [f"--memory={given}"]
    share = find_memory(nodes_on_machine=nodes, nodes_in_cgroup=nodes).size
    return [f"--memory={max(LEAST_MEMORY_BYTES, share)}"]


def _open(
    directory: Path, base_port: int | None, nodes: int | None, lock: contextlib.ExitStack
) -> tuple[ClusterFile, LocalNodes]:
    """Loads the cluster in the directory or makes a new one, and checks that its ports are free.

    `lock` gets the lock that keeps any other `quorate up` out of the directory.
    """
    kept = ClusterFile.load(directory)
    if kept is not None:
        _check_is_same(directory, kept, base_port, nodes)
        lock.enter_context(locked(directory, wait_s=_RELEASE_TIMEOUT_S))
    file = kept or _new_cluster(base_port or DEFAULT_BASE_PORT, nodes or DEFAULT_NODES)
    wait_s = 0.0 if kept is None else _RELEASE_TIMEOUT_S
    found = find_nodes(directory, file, wait_s=wait_s)
    _check_can_start(directory, found.members)
    for node in filter(_is_ours, found.members):
        for address in (node.member.client, node.member.peer):
            if not becomes_free(_port(address), within_s=wait_s):
                raise LocalClusterError(
                    f"{address} is in use: stop the program that uses it"
                    + (", or choose another --base-port" if kept is None else "")
                )
    if kept is None:
        file.save(directory)
        lock.enter_context(locked(directory, wait_s=0.0))
    click.echo(
        f"{'new' if kept is None else 'existing'} cluster {file.cluster_id} of "
        f"{len(found.members)} nodes in {directory}"
    )
    return file, found


def _new_cluster(base_port: int, nodes: int) -> ClusterFile:
    client_ports = range(base_port, base_port + nodes)
    return ClusterFile.of_ports(client_ports, [port + PEER_PORT_DISTANCE for port in client_ports])


def _check_is_same(
    directory: Path, kept: ClusterFile, base_port: int | None, nodes: int | None
) -> None:
    kept_port = _port(kept.members[0].client)
    if nodes not in {None, len(kept.members)}:
        raise CommandFailure(
            f"the cluster in {directory} has {len(kept.members)} nodes, not {nodes}: remove "
            "--nodes, or choose another --dir",
            ExitStatus.USAGE,
        )
    if base_port not in {None, kept_port}:
        raise CommandFailure(
            f"the cluster in {directory} has base port {kept_port}, not {base_port}: remove "
            "--base-port, or choose another --dir",
            ExitStatus.USAGE,
        )


def _check_can_start(directory: Path, nodes: Sequence[LocalNode]) -> None:
    if any(map(_is_ours, nodes)):
        return
    if any(node.is_running for node in nodes):
        raise LocalClusterError(
            f"all nodes in {directory} are already running: use them, or stop them first"
        )
    raise LocalClusterError(
        f"{directory} has a cluster.json but no node's data: put the data back, or choose another "
        "--dir for a new cluster"
    )


def _is_ours(node: LocalNode) -> bool:
    """Whether this command has to start the node."""
    is_local = is_loopback(node.member.client) and is_loopback(node.member.peer)
    return node.data_dir is not None and not node.is_running and is_local


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


async def _run(cluster: LocalCluster, found: LocalNodes) -> None:
    stop = asyncio.Event()
    handle_signals(stop.set, click.echo)
    with cluster:
        for node in found.members:
            if _is_ours(node):
                cluster.start_node(node.member.id)
        for node in found.members:
            member = node.member
            if member.id in cluster.running:
                click.echo(
                    f"node {member.id}: started, pid {cluster.pid(member.id)}, clients "
                    f"{member.client}, peers {member.peer}, log {cluster.log_path(member.id)}"
                )
            else:
                click.echo(f"node {member.id}: {_why_not_started(cluster, node)}")
        for removed in found.removed:
            click.echo(f"node {removed}: not started, it was removed from the cluster")
        for waiting in found.waiting:
            click.echo(
                f"node {waiting}: not started, it is not a member yet: start it with its `quorate "
                "serve` command, then run `quorate member add`"
            )
        consoles = [f"http://{cluster.http_addresses[node]}" for node in cluster.running]
        click.echo(f"page: {' or '.join(consoles)}")
        await watch(cluster, stop)
        click.echo("stopping")
    click.echo("stopped")


def _why_not_started(cluster: LocalCluster, node: LocalNode) -> str:
    """Returns why this command does not start a member, and what the user has to run."""
    member = node.member
    if node.is_running:
        return f"already running, clients {member.client}, peers {member.peer}"
    usual = data_dir_of(cluster.directory, member.id)
    serve = ["quorate", "serve", "--id", str(member.id), "--data-dir"]
    addresses = ["--client", member.client, "--peer", member.peer]
    if not (is_loopback(member.client) and is_loopback(member.peer)):
        addresses.append("--insecure")
    if node.data_dir is not None:
        command = shlex.join([*serve, str(node.data_dir), *addresses])
        return f"not started, because other machines can reach it: run `{command}`"
    others = ",".join(m.client for m in cluster.members if m.id in cluster.running)
    join = shlex.join([*serve, str(usual), *addresses, "--join", others])
    return (
        f"not started, its data is not in {cluster.directory}. If the data is elsewhere, run "
        f"`{shlex.join([*serve, 'DIRECTORY', *addresses])}`. If it is lost, run `{join}`, then "
        f"`quorate member rejoin {member.client} --servers {others}`"
    )
