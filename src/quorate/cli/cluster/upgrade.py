"""`quorate upgrade --check`: says what the next step of an upgrade is, and whether it is safe."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from importlib.metadata import version

import click
import msgspec

from quorate.admin.errors import CommandFailure
from quorate.admin.survey import Survey, survey
from quorate.admin.upgrade import (
    CATCH_UP_S,
    MemberReport,
    Release,
    UpgradeVerdict,
    judge,
    offered_level,
    same_leader,
)
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import NodeNumber, Seconds, answer_timeout_option
from quorate.cli.common.terminal import Row, print_plain_table, print_rich_table
from quorate.client.connection.access import Access
from quorate.compilation import BUILD
from quorate.wire.announcement import LEVELS

_PAUSE_S = 0.15
_HEADINGS = ("id", "role", "client", "version", "latest level", "release", "state")


def _require_check(ctx: click.Context, _parameter: click.Parameter, is_given: bool) -> None:  # noqa: FBT001 - click's signature
    if not is_given:
        raise click.UsageError(
            "this command only checks, because nodes are upgraded by restarting them with the new "
            "release: run `quorate upgrade --check`, which names the next step",
            ctx,
        )


@click.command()
@click.option(
    "--check",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_require_check,
    help="Show the next step, and whether it is safe now. Required.",
)
@click.option(
    "--node",
    type=NodeNumber(),
    help="Check whether this node can be stopped now, regardless of its release.",
)
@click.option(
    "--wait",
    type=Seconds(0, 86_400),
    default=0,
    help="Wait up to this many seconds for the step to become safe.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@cluster_options
@answer_timeout_option
def upgrade(
    *,
    node: int | None,
    wait: float,
    as_json: bool,
    servers: tuple[str, ...],
    access: Access,
    timeout: float,
) -> None:
    """Checks the next step of a rolling upgrade to this release.

    The command queries all members and prints the next step: either restart a node with this
    release, or run `quorate member raise-level`. It changes nothing. The exit status is 0 only if
    the step is safe now, or if nothing is left to do.
    """
    release = Release(version("quorate"), LEVELS, BUILD)
    take_survey = partial(survey, servers, timeout_s=timeout, access=access)
    verdict = asyncio.run(_wait_until_safe(take_survey, release, node, wait))
    if as_json:
        click.echo(msgspec.json.format(msgspec.json.encode(verdict)))
    else:
        _print(verdict, release)
    for warning in verdict.warnings:
        click.echo(f"quorate: warning: {warning}", err=True)
    if not verdict.is_safe:
        after = f" after {wait:g} s" if wait and verdict.step != "other-release" else ""
        raise CommandFailure(f"not safe{after}: {verdict.obstacles[0]}")


async def _wait_until_safe(
    take_survey: Callable[[], Awaitable[Survey]], release: Release, node: int | None, wait_s: float
) -> UpgradeVerdict:
    now = asyncio.get_running_loop().time
    deadline = now() + wait_s
    reported = ""
    while True:
        verdict = await _check(take_survey, release, node)
        if verdict.is_safe or verdict.step == "other-release" or now() >= deadline:
            return verdict
        if verdict.obstacles[0] != reported:
            reported = verdict.obstacles[0]
            click.echo(f"waiting: {reported}", err=True)


async def _check(
    take_survey: Callable[[], Awaitable[Survey]], release: Release, node: int | None
) -> UpgradeVerdict:
    """Surveys the cluster until the step is safe, for `CATCH_UP_S` at most."""
    now = asyncio.get_running_loop().time
    earlier = await take_survey()
    deadline = now() + CATCH_UP_S
    while True:
        await asyncio.sleep(_PAUSE_S)
        later = await take_survey()
        verdict = judge(earlier, later, release, node)
        is_settled = verdict.is_safe or verdict.step == "other-release"
        if is_settled or now() >= deadline or not same_leader(earlier, later):
            return verdict


# --------------------------------------------------------------------- output


def _print(verdict: UpgradeVerdict, release: Release) -> None:
    if rows := [_row(member) for member in verdict.members]:
        if sys.stdout.isatty():
            print_rich_table(_HEADINGS, rows, {}, sys.stdout, None)
        else:
            print_plain_table(_HEADINGS, rows, sys.stdout)
        click.echo()
    level = "" if verdict.level is None else f" The cluster has level {verdict.level}."
    levels = release.levels
    draft = f", the last as draft {levels.draft}" if levels.draft else ""
    click.echo(f"This release is {release.version} and knows {levels}{draft}.{level}")
    for line in _advice(verdict) if verdict.is_safe else _refusal(verdict):
        click.echo(line)
    if verdict.findings:
        click.echo("\nOther findings:")
        for line in verdict.findings:
            click.echo(f"  {line}")


def _row(member: MemberReport) -> Row:
    values = (
        member.id,
        member.role,
        member.client_address,
        member.version,
        member.latest_level,
        member.release,
        member.state,
    )
    return ["-" if value is None else str(value) for value in values]


def _advice(verdict: UpgradeVerdict) -> Iterator[str]:
    if verdict.step == "restart":
        yield f"Safe: node {verdict.node} can be stopped now."
        yield from verdict.notes
        (member,) = (member for member in verdict.members if member.id == verdict.node)
        if member.release == "earlier":
            yield "Next: start it with this release, and check again."
    elif verdict.step == "raise-level":
        level = offered_level(verdict.members)
        yield f"Safe: all nodes have this release, and support level {level}."
        yield "Next: take a backup with `quorate backup`, then run `quorate member raise-level`."
        yield "There is no way back to the earlier release after that."
    else:
        yield "Nothing is left to do: all nodes have this version and the latest level they offer."
        yield "Builds of the same version and level look alike: to install one, check with --node."


def _refusal(verdict: UpgradeVerdict) -> Iterator[str]:
    yield "Not safe:" if verdict.node is None else f"Not safe to stop node {verdict.node}:"
    for obstacle in verdict.obstacles:
        yield f"  {obstacle}"
