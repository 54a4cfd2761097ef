"""`quorate member`: shows and changes the members of a cluster."""

import asyncio
import contextlib
import functools
import sys
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import click
import msgspec

from quorate.admin.healing import heal_member
from quorate.admin.leader_client import LeaderClient
from quorate.admin.members import check_new_node, rejoin_member, remove_member, transfer_leadership
from quorate.admin.requests import (
    LEVEL_RAISE,
    Watch,
    addition,
    address_change,
    carry_out,
    member_of,
    preference_for,
    promotion,
)
from quorate.cli.common.cluster_options import cluster_options, servers_to_change
from quorate.cli.common.parameters import NodeNumber, Seconds, show_help_without_command
from quorate.cli.common.terminal import ProgressLine, Row, print_plain_table, print_rich_table
from quorate.client.connection.access import Access
from quorate.protocol.addresses import check_advertised_address, clean_address
from quorate.protocol.status import MemberStatus, NodeStatus

_HEADINGS = ("id", "role", "client", "peer", "lacks", "silent", "data id")

_Command = Callable[..., Any]


def _with_options(command: _Command) -> _Command:
    timeout_option = click.option(
        "--timeout",
        type=Seconds(0.01, 86_400),
        default=60.0,
        show_default=True,
        help="Seconds to wait for the command to take effect.",
    )
    return cluster_options(timeout_option(command))


def _leader_command(work: Callable[..., Awaitable[str]]) -> _Command:
    """Turns `work` into a command. `work` takes a `LeaderClient` and returns a line to print."""

    @_with_options
    @functools.wraps(work)
    def command(
        *, servers: tuple[str, ...], access: Access, timeout: float, **arguments: object
    ) -> None:
        servers = servers_to_change(servers, access)

        async def run() -> str:
            return await work(LeaderClient(servers, timeout_s=timeout, access=access), **arguments)

        click.echo(asyncio.run(run()))

    return command


_node_argument = click.argument("node", type=NodeNumber(), metavar="ID")


def _address_argument(name: str, metavar: str) -> Callable[[_Command], _Command]:
    return click.argument(name, metavar=metavar, callback=_parse_address)


def _parse_address(_ctx: click.Context, _parameter: click.Parameter, text: str) -> str:
    try:
        address = clean_address(text)
        check_advertised_address(address)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
    return address


@click.group(invoke_without_command=True)
@click.pass_context
def member(ctx: click.Context) -> None:
    """Shows and changes the members of a cluster."""
    show_help_without_command(ctx)


# --------------------------------------------------------------------- list


@member.command("list")
@_with_options
@click.option("--json", "as_json", is_flag=True, help="Print a JSON list.")
def list_members(
    *, servers: tuple[str, ...], access: Access, timeout: float, as_json: bool
) -> None:
    """Lists the members of the cluster."""

    async def run() -> NodeStatus:
        return await LeaderClient(servers, timeout_s=timeout, access=access).status()

    status = asyncio.run(run())
    if as_json:
        click.echo(msgspec.json.format(msgspec.json.encode(status.members)))
        return
    rows = [_row(status, member) for member in status.members]
    if sys.stdout.isatty():
        print_rich_table(_HEADINGS, rows, {}, sys.stdout, None)
    else:
        print_plain_table(_HEADINGS, rows, sys.stdout)
    if not status.configuration_is_committed:
        click.echo("a change of members is in progress: a majority has not confirmed it yet")


def _row(status: NodeStatus, member: MemberStatus) -> Row:
    lacks = "" if member.match_index is None else str(status.last_index - member.match_index)
    silent = "" if member.silent_ms is None else f"{member.silent_ms / 1000:.1f} s"
    return (
        str(member.id),
        _role(status, member),
        member.client_address,
        member.peer_address,
        lacks,
        silent,
        member.data_id[:8] or "not known yet",
    )


def _role(status: NodeStatus, member: MemberStatus) -> str:
    if member.id == status.id:
        return "leader" if member.votes else "leader, leaving"
    if member.votes:
        return "voter"
    return "learner, becoming voter" if member.is_promoting else "learner"


# --------------------------------------------------------------------- changes


@member.command()
@_address_argument("server", "CLIENTHOST:PORT")
@click.option(
    "--learner",
    is_flag=True,
    help="Keep the node as a learner, which replicates the log but does not vote.",
)
@_leader_command
async def add(leader: LeaderClient, *, server: str, learner: bool) -> str:
    """Adds a new node to the cluster.

    Start the node with `quorate serve --join`, then pass its client address to this command. The
    node copies the log from the leader, and becomes a voter once it has caught up.
    """
    new = await check_new_node(server, leader, _show_waiting)
    with _shown_progress(new.id) as watch:
        status = await carry_out(addition(new, learner=learner), leader, watch)
    known = member_of(status, new.id)
    # A node that was a voter before stays one, even with --learner.
    return f"node {new.id} is a {'voter' if known is not None and known.votes else 'learner'}"


@member.command()
@_node_argument
@click.option(
    "--force",
    is_flag=True,
    help="Remove the member even if too few of the remaining nodes are reachable to form a "
    "majority.",
)
@_leader_command
async def remove(leader: LeaderClient, *, node: int, force: bool) -> str:
    """Removes a member from the cluster.

    Stop the node afterwards. It can only come back with an empty data directory.
    """
    await remove_member(leader, node, force=force)
    return f"node {node} is no longer a member: stop it if it is running"


@member.command()
@_node_argument
@_leader_command
async def promote(leader: LeaderClient, *, node: int) -> str:
    """Promotes a learner to a voter as soon as it has caught up."""
    request = promotion(await leader.status(), node)
    with _shown_progress(node) as watch:
        await carry_out(request, leader, watch)
    return f"node {node} is a voter"


@member.command()
@_address_argument("server", "CLIENTHOST:PORT")
@click.option("--force", is_flag=True, help="Replace the old member even if it is still running.")
@_leader_command
async def rejoin(leader: LeaderClient, *, server: str, force: bool) -> str:
    """Replaces a member that has lost its data.

    Start the node with `quorate serve --join`, its old id and an empty data directory. Then pass
    its client address to this command, which removes the old member and adds the new one. The node
    copies all data from the leader.
    """
    new = await check_new_node(server, leader, _show_waiting)
    with _shown_progress(new.id) as watch:
        return await rejoin_member(leader, new, force=force, watch=watch)


@member.command()
@_node_argument
@click.option("--force", is_flag=True, help="Heal the node even if it is not quarantined.")
@click.option(
    "--learner",
    is_flag=True,
    help="Add the node back as a learner. Use this to resume an interrupted attempt that removed a "
    "learner.",
)
@_leader_command
async def heal(leader: LeaderClient, *, node: int, force: bool, learner: bool) -> str:
    """Replaces a quarantined node's data with a copy from the other nodes.

    The command removes the member. The node then moves its files into a subdirectory of its data
    directory, starts again empty, and is added back. You do not need to restart its process. If the
    command is interrupted, run it again.
    """
    with _shown_progress(node) as watch:
        return await heal_member(
            leader,
            node,
            force=force,
            learner=learner,
            report=functools.partial(click.echo, err=True),
            watch=watch,
        )


@member.command()
@click.argument("node", type=NodeNumber(), metavar="[ID]", required=False)
@_leader_command
async def transfer(leader: LeaderClient, *, node: int | None) -> str:
    """Makes another node the leader.

    Without an ID, the current leader chooses the node. A transfer to a node that is not preferred
    suspends `quorate member prefer` for an hour.
    """
    status = await transfer_leadership(leader, node)
    if status.preference is not None and status.id not in status.preference.nodes:
        click.echo("other members are preferred: `quorate status` says when one leads", err=True)
    return f"node {status.id} leads term {status.term}"


@member.command()
@click.argument("nodes", type=NodeNumber(), metavar="[ID]...", nargs=-1)
@click.option("--none", is_flag=True, help="Clear the preference.")
@_leader_command
async def prefer(leader: LeaderClient, *, nodes: tuple[int, ...], none: bool) -> str:
    """Sets which members are preferred as the leader.

    Leadership moves to a preferred member once that member has been healthy for 30 s. The command
    replaces any earlier preference, and ends a suspension caused by `quorate member transfer`.
    """
    if bool(nodes) == none:
        raise click.UsageError("give either the IDs of members or --none")
    await carry_out(preference_for(nodes), leader)
    names = " or ".join(map(str, sorted(set(nodes))))
    return f"node {names} is preferred as the leader" if nodes else "no member is preferred"


@member.command("raise-level")
@_leader_command
async def raise_level(leader: LeaderClient) -> str:
    """Raises the feature level, which turns on the features of the current release.

    Upgrade all nodes to this release first. Afterwards, nodes that run an earlier release can no
    longer rejoin. Without this command, the cluster raises its level after seven days, unless a
    node has --keep-level.
    """
    if LEVEL_RAISE.is_done(before := await leader.status()):
        return f"the cluster already has the latest level, {before.level}"
    status = await carry_out(LEVEL_RAISE, leader)
    return f"the cluster has level {status.level}"


@member.command("set-address")
@_node_argument
@_address_argument("client", "CLIENTHOST:PORT")
@_address_argument("peer", "PEERHOST:PORT")
@_leader_command
async def set_address(leader: LeaderClient, *, node: int, client: str, peer: str) -> str:
    """Tells the cluster the new addresses of a node.

    First start the node at the new addresses, with its existing data directory.
    """
    await carry_out(address_change(await leader.status(), node, client=client, peer=peer), leader)
    return f"node {node} is at {client} for clients and at {peer} for the other nodes"


# --------------------------------------------------------------------- progress


def _show_waiting(complaint: str) -> None:
    click.echo(f"waiting: {complaint}", err=True)


@contextlib.contextmanager
def _shown_progress(node: int) -> Iterator[Watch]:
    """Yields a function that shows on a terminal how much of the log a learner has."""
    line = ProgressLine()

    def show(status: NodeStatus) -> None:
        known = member_of(status, node)
        if known is not None and known.match_index is not None:
            line.show(f"node {node}: has {known.match_index} of {status.last_index} entries")

    with contextlib.closing(line):
        yield show
