"""`quorate up`: runs a local cluster in the foreground.

The command first finds or creates the cluster in the directory, and checks it before any node
starts. It then starts the members that use loopback addresses. `supervisor.py` monitors them.
"""

import asyncio
import contextlib
import os
import shlex
from collections.abc import Collection
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.parameters import (
    Directory,
    Size,
    WholeNumber,
    redis_client_options,
    typed_option,
)
from quorate.cli.up.advice import DEFAULT_DIRECTORY
from quorate.cli.up.cluster import HTTP_PORT_DISTANCE, LocalCluster
from quorate.cli.up.cluster_file import (
    ClusterFile,
    LocalClusterError,
    LocalMember,
    data_dir_of,
    locked,
    make_directory,
    own_directory,
)
from quorate.cli.up.members import (
    LocalNode,
    LocalNodes,
    adopt_nodes,
    find_nodes,
    refuse_other_data,
)
from quorate.cli.up.supervisor import Supervisor, report_start, request_restart
from quorate.client.drivers.notices import silence_notices
from quorate.node.memory_plan import LEAST_MEMORY_BYTES
from quorate.protocol.addresses import DEFAULT_PORT, DEFAULT_SERVERS, is_loopback, parse_address
from quorate.raft.configuration import NodeId
from quorate.replica.settings import NEVER
from quorate.runtime.net.local_ports import LOOPBACK, becomes_free
from quorate.runtime.process import find_memory
from quorate.runtime.stores.location import open_store
from quorate.server.process.output import write_output_in_background
from quorate.server.process.signals import handle_signals

_MAX_NODES = 16

_DEFAULT_NODES = len(DEFAULT_SERVERS)
_PEER_PORT_DISTANCE = 1000
"""A node's peer port is this much higher than its client port."""
_NOT_SAVED = "Passed to `quorate serve` on every node. It is not saved, so repeat it at each start."
_RELEASE_TIMEOUT_S = 3.0
"""How long to wait for the ports and directories of a cluster that has just been killed."""


@click.command()
@click.option(
    "--dir",
    "directory",
    type=Directory(),
    default=str(DEFAULT_DIRECTORY),
    show_default=True,
    help="The cluster's directory, which is created if needed. If it already contains a cluster, "
    "including one written by `quorate restore`, that cluster is started.",
)
@click.option(
    "--restart-dead",
    is_flag=True,
    help="Ask the running `quorate up` for this cluster to restart its dead nodes, wait until they "
    "are serving, and exit.",
)
@click.option(
    "--base-port",
    type=WholeNumber(1, 65_535 - _PEER_PORT_DISTANCE - _MAX_NODES),
    help="The client port of node 1. The other nodes use consecutive ports. Each node's peer port "
    f"is {_PEER_PORT_DISTANCE} above its client port, and its web console port is "
    f"{HTTP_PORT_DISTANCE} above. If the console port is taken or above 32767, a free one is "
    f"chosen.  [default: {DEFAULT_PORT}]",
)
@click.option(
    "--nodes",
    type=WholeNumber(1, _MAX_NODES),
    help=f"The number of nodes in a new cluster.  [default: {_DEFAULT_NODES}]",
)
@click.option(
    "--max-raft-state",
    metavar="SIZE",
    type=Size(unbounded=NEVER),
    help=_NOT_SAVED,
)
@click.option(
    "--maxmemory",
    metavar="SIZE",
    type=Size(),
    help="Passed to `quorate serve` on every node.",
)
@click.option(
    "--archive",
    metavar="FOLDER|s3://BUCKET/PREFIX",
    help=_NOT_SAVED,
)
@click.option("--keep-level", is_flag=True, envvar="QUORATE_KEEP_LEVEL", help=_NOT_SAVED)
@redis_client_options(_NOT_SAVED)
def up(  # noqa: PLR0913 - one for each option
    directory: Path,
    *,
    restart_dead: bool,
    base_port: int | None,
    nodes: int | None,
    max_raft_state: int | None,
    maxmemory: int | None,
    archive: str | None,
    keep_level: bool,
    sentinel_name: str | None,
    extended_redis_compatibility: bool,
    cluster_enabled: bool,
) -> None:
    """Runs a cluster on this machine until Ctrl-C or SIGTERM.

    A node that dies is reported, and stays down until you press Enter or run `quorate up
    --restart-dead`. To restart the same cluster with its current members, run this command with the
    same --dir. If this process is killed, its nodes stop too.

    The directory contains cluster.json, with the cluster's id and initial addresses, as well as
    node-N/data and node-N/log for each node. If a node's data is missing, the command prints how to
    rejoin that node. The nodes inherit no QUORATE_ variables except QUORATE_COMPILE.
    """
    if restart_dead:
        _restart_dead(directory)
        return
    write_output_in_background()
    silence_notices()  # this command has its own messages for an unavailable cluster
    serve_options = [] if max_raft_state is None else [f"--max-raft-state={max_raft_state}"]
    if maxmemory is not None:
        serve_options.append(f"--maxmemory={maxmemory}")
    if sentinel_name is not None:
        serve_options.append(f"--sentinel-name={sentinel_name}")
    if extended_redis_compatibility:
        serve_options.append("--extended-redis-compatibility")
    if cluster_enabled:
        serve_options.append("--cluster-enabled")
    if keep_level:
        serve_options.append("--keep-level")
    if archive is not None:
        try:
            open_store(archive)
        except ValueError as error:
            raise CommandFailure(f"--archive: {error}", ExitStatus.USAGE) from error
        serve_options.append(f"--archive={archive}")
    try:
        with contextlib.ExitStack() as lock:
            file, found = open_cluster(directory, base_port, nodes, lock)
            serve_options += _memory_options(len(found.members))
            cluster = LocalCluster(
                own_directory(directory), file, nodes=found.members, serve_options=serve_options
            )
            cluster.add_http_ports()
            asyncio.run(_run(cluster, directory, found))
    except LocalClusterError as error:
        raise CommandFailure(str(error)) from error


def _memory_options(nodes: int) -> list[str]:
    """Divides the memory among the nodes, which cannot know that they are in one cgroup."""
    if given := os.environ.get("QUORATE_MEMORY"):  # the nodes do not inherit it
        return [f"--memory={given}"]
    share = find_memory(nodes_on_machine=nodes, nodes_in_cgroup=nodes).size
    return [f"--memory={max(LEAST_MEMORY_BYTES, share)}"]


def _restart_dead(directory: Path) -> None:
    if option := typed_option(other_than={"directory", "restart_dead"}):
        raise click.UsageError(f"the nodes keep their options: leave {option} out")
    try:
        outcome = request_restart(own_directory(directory))
    except LocalClusterError as error:
        raise CommandFailure(str(error)) from error
    if outcome is None:
        raise CommandFailure(
            f"no `quorate up` runs in {directory.absolute()}: if one runs, press Enter in its "
            "terminal, or run this in its working directory or with its --dir. Otherwise leave "
            "--restart-dead out"
        )
    for node in outcome.serving:
        click.echo(f"node {node} serves again")
    if outcome.failures:
        raise CommandFailure("; ".join(outcome.failures))
    if not outcome.serving:
        click.echo("no node has died")


async def _run(cluster: LocalCluster, directory: Path, found: LocalNodes) -> None:
    stop = asyncio.Event()
    handle_signals(stop.set, click.echo)
    with cluster:
        for node in found.members:
            if _is_startable(node):
                cluster.start_node(node.member.id)
        for node in found.members:
            member = node.member
            if member.id in cluster.running:
                report_start(cluster, member.id)
            else:
                click.echo(f"node {member.id}: {_why_not_started(cluster, directory, node)}")
        for removed in found.removed:
            click.echo(f"node {removed}: not started, it was removed from the cluster")
        for waiting in found.waiting:
            click.echo(
                f"node {waiting}: not started, it is not a member yet: start it with its `quorate "
                "serve` command, then run `quorate member add`"
            )
        consoles = [f"http://{cluster.http_addresses[node]}" for node in cluster.running]
        click.echo(f"page: {' or '.join(consoles)}")
        await Supervisor(cluster, directory).run(stop)
        click.echo("stopping")
    click.echo("stopped")


def _why_not_started(cluster: LocalCluster, directory: Path, node: LocalNode) -> str:
    """Returns why this command does not start a member, and what the user has to run."""
    member = node.member
    if node.is_running:
        return f"already running, clients {member.client}, peers {member.peer}"
    if node.data_dir is not None:
        command = _serve_command(member, node.data_dir)
        return f"not started, because other machines can reach it: run `{command}`"
    others = ",".join(m.client for m in cluster.members if m.id in cluster.running)
    join = _serve_command(member, data_dir_of(cluster.directory, member.id), "--join", others)
    return (
        f"not started, its data is not in {directory}. If the data is elsewhere, run "
        f"`{_serve_command(member, 'DIRECTORY')}`. If it is lost, run `{join}`, then "
        f"`quorate member rejoin {member.client} --servers {others}`"
    )


# ---------------------------------------------------------------------- the directory


def open_cluster(
    directory: Path, base_port: int | None, nodes: int | None, lock: contextlib.ExitStack
) -> tuple[ClusterFile, LocalNodes]:
    """Finds or creates the cluster in a directory, and checks that its ports are free.

    A rejected directory is left unchanged. The directory lock, which keeps out any other `quorate
    up`, is added to the exit stack `lock`.
    """
    own = own_directory(directory)
    is_locked = own.is_dir()
    if is_locked:
        lock.enter_context(locked(own, wait_s=_RELEASE_TIMEOUT_S))
    is_new = False
    if kept := ClusterFile.load(directory):
        file, found = kept, find_nodes(directory, kept, wait_s=_RELEASE_TIMEOUT_S)
    elif adopted := adopt_nodes(directory, wait_s=_RELEASE_TIMEOUT_S):
        file, found = adopted
    else:
        refuse_other_data(directory)
        file, is_new = _new_cluster(base_port or DEFAULT_PORT, nodes or _DEFAULT_NODES), True
        found = find_nodes(directory, file, wait_s=0.0)
    _check_nodes(directory, file, found, nodes)
    _check_base_port(directory, file, base_port)
    _check_can_start(directory, found.members)
    _check_ports(found.members, is_new=is_new)
    if not is_locked:
        make_directory(own)
        lock.enter_context(locked(own, wait_s=0.0))
    if is_new:
        file.save(directory)
    nodes_text = "1 node" if len(found.members) == 1 else f"{len(found.members)} nodes"
    click.echo(
        f"{'new' if is_new else 'existing'} cluster {file.cluster_id} of {nodes_text} "
        f"in {directory}"
    )
    return file, found


def _is_startable(node: LocalNode) -> bool:
    """Whether `quorate up` has to start the node."""
    return node.data_dir is not None and not node.is_running and _is_private(node.member)


def _serve_command(member: LocalMember, data_dir: Path | str, *options: str) -> str:
    """Returns the command that runs a member without `quorate up`."""
    command = ["quorate", "serve", "--id", str(member.id), "--data-dir", str(data_dir)]
    command += ["--client", member.client, "--peer", member.peer]
    return shlex.join([*command, *([] if _is_private(member) else ["--insecure"]), *options])


def _is_private(member: LocalMember) -> bool:
    return is_loopback(member.client) and is_loopback(member.peer)


def _new_cluster(base_port: int, nodes: int) -> ClusterFile:
    client_ports = range(base_port, base_port + nodes)
    return ClusterFile.of_ports(client_ports, [port + _PEER_PORT_DISTANCE for port in client_ports])


def _check_nodes(directory: Path, file: ClusterFile, found: LocalNodes, nodes: int | None) -> None:
    """Checks that `--nodes` matches the cluster's current or initial number of members."""
    count = len(found.members)
    if nodes is None or nodes in {count, len(file.members)}:
        return
    can_grow = nodes > count and all(_is_private(node.member) for node in found.members)
    raise CommandFailure(
        f"the cluster in {directory} has {count} node{'s' if count > 1 else ''}, not {nodes}: "
        "remove --nodes, or choose another --dir"
        + (f". {_how_to_add_node(directory, found)}" if can_grow else ""),
        ExitStatus.USAGE,
    )


def _how_to_add_node(directory: Path, found: LocalNodes) -> str:
    last = max((node.member for node in found.members), key=lambda member: member.id)
    node = NodeId(max([last.id, *found.removed]) + 1)
    client, peer = (f"{LOOPBACK}:{parse_address(a).port + 1}" for a in (last.client, last.peer))
    data_dir = data_dir_of(own_directory(directory), node)
    serve = _serve_command(LocalMember(node, client, peer), data_dir, "--join", last.client)
    return (
        f"To add a node while the cluster runs, start `{serve}`, then run `quorate member add "
        f"{client} --servers {last.client}`. The next `quorate up` starts that node too"
    )


def _check_base_port(directory: Path, file: ClusterFile, base_port: int | None) -> None:
    kept_port = parse_address(file.members[0].client).port
    if base_port not in {None, kept_port}:
        raise CommandFailure(
            f"the cluster in {directory} has base port {kept_port}, not {base_port}: remove "
            "--base-port, or choose another --dir",
            ExitStatus.USAGE,
        )


def _check_can_start(directory: Path, nodes: Collection[LocalNode]) -> None:
    if any(map(_is_startable, nodes)):
        return
    if any(node.is_running for node in nodes):
        raise LocalClusterError(
            f"all nodes in {directory} are already running: use them, or stop them first"
        )
    for node in nodes:
        if node.data_dir is not None:
            raise LocalClusterError(
                f"node {node.member.id} in {directory} has an address that other machines can "
                "reach: start it with `quorate serve`. To give `quorate up` a local "
                f"copy, run `quorate restore {shlex.quote(str(node.data_dir))} --data-dir copy "
                "--cluster-id copy --client 127.0.0.1:7001 --peer 127.0.0.1:8001`"
            )
    raise LocalClusterError(
        f"{directory} has a cluster.json but no node's data: put the data back, or choose another "
        "--dir for a new cluster"
    )


def _check_ports(nodes: Collection[LocalNode], *, is_new: bool) -> None:
    wait_s = 0.0 if is_new else _RELEASE_TIMEOUT_S
    for node in filter(_is_startable, nodes):
        for address in (node.member.client, node.member.peer):
            if not becomes_free(parse_address(address).port, within_s=wait_s):
                raise LocalClusterError(
                    f"{address} is in use: stop the program that uses it"
                    + (", or choose another --base-port" if is_new else "")
                    + f". If that is a cluster, `quorate status --servers {address}` shows it"
                )
