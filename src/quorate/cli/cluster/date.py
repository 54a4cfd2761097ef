"""`quorate date`: compares the cluster's Unix time with the nodes' clocks, and corrects it."""

import asyncio

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.requests import AdminRequest, carry_out
from quorate.archive.names import format_date
from quorate.cli.common.cluster_options import cluster_options, servers_to_change
from quorate.cli.common.parameters import Seconds
from quorate.client.connection.access import Access
from quorate.cluster.wall_clocks import AGREEMENT_MS, agreed_clock
from quorate.node.findings.date import TOLERANCE_MS, ahead_of_majority_ms, describe_difference
from quorate.node.findings.definition import format_duration
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeStatus
from quorate.runtime.clock import wall_clock_ms


@click.command()
@click.option(
    "--correct",
    is_flag=True,
    help="Set the cluster's Unix time to match a majority of the nodes' clocks. Keys keep their "
    "remaining TTLs.",
)
@click.option(
    "--advance",
    is_flag=True,
    help="Move the cluster's Unix time forward to match those clocks, as after an outage. Keys "
    "keep their absolute expiry times.",
)
@cluster_options
@click.option(
    "--timeout",
    type=Seconds(0.01, 86_400),
    default=30.0,
    show_default=True,
    help="Seconds to wait for the leader and the correction.",
)
def date(
    *, correct: bool, advance: bool, servers: tuple[str, ...], access: Access, timeout: float
) -> None:
    """Compares the cluster's Unix time with the clocks of its nodes.

    The cluster's Unix time determines when keys expire. If it is wrong, the command explains what
    --correct and --advance would do, and exits with status 1. Both options are safe to repeat.
    """
    if correct and advance:
        raise click.UsageError("give either --correct or --advance")
    option = "--correct" if correct else "--advance" if advance else None
    if option is not None:
        servers = servers_to_change(servers, access)
    asyncio.run(_run(servers, access, option, timeout_s=timeout))


async def _run(
    servers: tuple[str, ...], access: Access, option: str | None, *, timeout_s: float
) -> None:
    leader = LeaderClient(servers, timeout_s=timeout_s, access=access)
    status = await _status_with_date(leader)
    if status.date_ms is None:
        click.echo("the cluster has level 1, which has no Unix time")
        return
    _show(status, status.date_ms)
    by_ms = _change_ms(status)
    if by_ms is None:
        raise CommandFailure(
            "no majority of the voters has clocks that agree within 2 s: set the clocks, start the "
            "nodes that are down, and run this again"
        )
    if abs(by_ms) <= (AGREEMENT_MS if option else TOLERANCE_MS):
        click.echo(
            "the cluster's Unix time agrees with the clocks of a majority; "
            "there is nothing to correct"
        )
        return
    click.echo(f"the cluster's Unix time is {describe_difference(-by_ms)} the clocks of a majority")
    _warn_of_own_clock(status)
    effects = _effects(by_ms, status.level)
    if not effects or (option == "--correct" and option not in effects):
        raise CommandFailure(_advice_for_old_level(status.level, is_behind=by_ms > 0))
    if option is None or option not in effects:
        for each, effect in effects.items():
            click.echo(f"{each} {effect}")
        raise CommandFailure(
            f"nothing was changed: if the clocks are right, use {' or '.join(effects)}"
        )
    click.echo(f"{option} {effects[option]}")
    arguments = (option.removeprefix("--").upper(), by_ms)
    request = AdminRequest(arguments, _is_right, command="QUORATE.DATE", check_with="quorate date")
    status = await carry_out(request, leader)
    click.echo(f"corrected: the cluster's Unix time is {format_date(status.date_ms or 0)}")


def _effects(by_ms: int, level: int) -> dict[str, str]:
    """Maps each option that can shift the cluster's Unix time by `by_ms` to its effect."""
    distance = f"{format_duration(abs(by_ms))} {'forward' if by_ms > 0 else 'back'}"
    effects = {}
    if by_ms > 0:
        effects["--advance"] = (
            f"moves only the Unix time {distance}, as after an outage; keys that are due in that "
            "interval expire at once"
        )
    if level >= Since.DATE_CORRECTION:
        effects["--correct"] = (
            f"moves the Unix time and all expiry times {distance}; each key keeps its remaining TTL"
        )
    return effects


async def _status_with_date(leader: LeaderClient) -> NodeStatus:
    status = await leader.status()
    while True:
        if status.date_ms is not None or (status.level < Since.DATES and not status.is_replaying):
            return status
        status = await leader.status_after_pause(
            "the leader has not applied its log yet", ExitStatus.NOT_EXECUTED
        )


def _show(status: NodeStatus, date_ms: int) -> None:
    click.echo(f"cluster's Unix time: {format_date(date_ms)}")
    clocks = {each.id: format_date(each.clock_ms) for each in status.clocks}
    for member in status.members:
        label = f"clock of node {member.id}:"
        click.echo(f"{label:20} {clocks.get(member.id, 'not known')}")


def _change_ms(status: NodeStatus) -> int | None:
    """Returns how far a correction would shift the cluster's Unix time; None if unknown."""
    voters = [member.id for member in status.members if member.votes]
    clocks = [each.clock_ms for each in status.clocks if each.id in voters]
    agreed_ms = agreed_clock(clocks, majority=len(voters) // 2 + 1)
    return None if agreed_ms is None or status.date_ms is None else agreed_ms - status.date_ms


def _is_right(status: NodeStatus) -> bool:
    by_ms = _change_ms(status)
    return by_ms is not None and abs(by_ms) <= AGREEMENT_MS


def _warn_of_own_clock(status: NodeStatus) -> None:
    if abs(ahead_ms := ahead_of_majority_ms(status, wall_clock_ms())) > TOLERANCE_MS:
        click.echo(
            f"quorate: warning: this machine's clock is {describe_difference(ahead_ms)} those of "
            "the nodes: check that theirs are right",
            err=True,
        )


def _advice_for_old_level(level: int, *, is_behind: bool) -> str:
    meanwhile = (
        "Or use --advance, which works at this level"
        if is_behind
        else "Until then, use TTLs (EX, EXPIRE), not absolute expiry times (EXAT, EXPIREAT)"
    )
    return (
        f"the cluster has level {level}, and a correction needs level {Since.DATE_CORRECTION}: "
        "start the nodes one by one with this release, run `quorate member raise-level`, "
        f"and then `quorate date --correct`. {meanwhile}"
    )
