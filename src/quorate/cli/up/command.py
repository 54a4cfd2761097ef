"""`quorate up`: runs a local cluster in the foreground."""

import asyncio
import contextlib
import os
from pathlib import Path

import click
from click.core import ParameterSource

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.parameters import Directory, Size, WholeNumber
from quorate.cli.up.advice import DEFAULT_DIRECTORY
from quorate.cli.up.dead_nodes import report_start
from quorate.cli.up.opening import (
    DEFAULT_NODES,
    PEER_PORT_DISTANCE,
    is_startable,
    open_cluster,
    serve_command,
)
from quorate.cli.up.restart_requests import request_restart
from quorate.cli.up.watch import watch
from quorate.client.drivers.notices import silence_notices
from quorate.node.memory_plan import LEAST_MEMORY_BYTES
from quorate.protocol.addresses import DEFAULT_PORT
from quorate.replica.settings import NEVER
from quorate.runtime.process import find_memory
from quorate.runtime.stores.location import open_store
from quorate.server.process.output import write_output_in_background
from quorate.server.process.signals import handle_signals
from quorate.tools.local_cluster.cluster import HTTP_PORT_DISTANCE, LocalCluster
from quorate.tools.local_cluster.cluster_file import (
    LocalClusterError,
    data_dir_of,
    own_directory,
)
from quorate.tools.local_cluster.members import LocalNode, LocalNodes

_MAX_NODES = 16


@click.command()
@click.option(
    "--dir",
    "directory",
    type=Directory(),
    default=str(DEFAULT_DIRECTORY),
    show_default=True,
    help="The cluster's directory. It is created if needed; a cluster in it is started again, "
    "also one that `quorate restore` has written.",
)
@click.option(
    "--restart-dead",
    is_flag=True,
    help="Have the `quorate up` that runs this cluster start its dead nodes again, wait until they "
    "serve, and exit.",
)
@click.option(
    "--base-port",
    type=WholeNumber(1, 65_535 - PEER_PORT_DISTANCE - _MAX_NODES),
    help="The client port of node 1; the next nodes use the next ports. Each node's port for other "
    f"nodes is {PEER_PORT_DISTANCE} higher, and that of its web console {HTTP_PORT_DISTANCE}; "
    f"if that one is taken or above 32767, a free one is chosen."
    f"  [default: {DEFAULT_PORT}]",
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
    expose_value=False,
    help="Has no effect. It is accepted because release 0.2.0 has it.",
)
def up(
    directory: Path,
    *,
    restart_dead: bool,
    base_port: int | None,
    nodes: int | None,
    max_raft_state: int | None,
    maxmemory: int | None,
    archive: str | None,
) -> None:
    """Runs a cluster on this machine until Ctrl-C or SIGTERM.

    A node that dies is reported, and stays down until you press Enter or run `quorate up
    --restart-dead`. To start the same cluster again, with the members that it has by then, run this
    command with the same --dir. If this process is killed, its nodes stop too.

    The directory has cluster.json with the cluster's id and first addresses, and node-N/data and
    node-N/log for each node. For a node whose data is gone, the command prints how to let it
    rejoin. The nodes get no QUORATE_ variables except QUORATE_COMPILE.
    """
    if restart_dead:
        _restart_dead(directory)
        return
    write_output_in_background()
    silence_notices()  # this command reports a cluster that does not serve in its own words
    serve_options = [] if max_raft_state is None else [f"--max-raft-state={max_raft_state}"]
    if maxmemory is not None:
        serve_options.append(f"--maxmemory={maxmemory}")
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
    ctx = click.get_current_context()
    for option in ctx.command.params:
        assert option.name is not None
        is_typed = ctx.get_parameter_source(option.name) is ParameterSource.COMMANDLINE
        if is_typed and option.name not in {"directory", "restart_dead"}:
            raise click.UsageError(f"the nodes keep their options: leave {option.opts[0]} out")
    try:
        outcome = request_restart(own_directory(directory))
    except LocalClusterError as error:
        raise CommandFailure(str(error)) from error
    if outcome is None:
        raise CommandFailure(
            f"no `quorate up` runs in {directory.absolute()}: if one runs, press Enter in its "
            "terminal, or run this in its folder or with its --dir. Else leave --restart-dead out"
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
            if is_startable(node):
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
        await watch(cluster, directory, stop)
        click.echo("stopping")
    click.echo("stopped")


def _why_not_started(cluster: LocalCluster, directory: Path, node: LocalNode) -> str:
    """Returns why this command does not start a member, and what the user has to run."""
    member = node.member
    if node.is_running:
        return f"already running, clients {member.client}, peers {member.peer}"
    if node.data_dir is not None:
        command = serve_command(member, node.data_dir)
        return f"not started, because other machines can reach it: run `{command}`"
    others = ",".join(m.client for m in cluster.members if m.id in cluster.running)
    join = serve_command(member, data_dir_of(cluster.directory, member.id), "--join", others)
    return (
        f"not started, its data is not in {directory}. If the data is elsewhere, run "
        f"`{serve_command(member, 'DIRECTORY')}`. If it is lost, run `{join}`, then "
        f"`quorate member rejoin {member.client} --servers {others}`"
    )
