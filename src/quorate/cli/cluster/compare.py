"""`quorate compare`: asks all nodes for a digest of their data, and waits for the result."""

import asyncio
import contextlib
from collections.abc import Sequence

import click

from quorate.admin.access_advice import with_advice
from quorate.admin.compare_result import RoundResult
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import survey
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import Seconds
from quorate.cli.common.terminal import ProgressLine
from quorate.client.connection.access import Access
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    ask,
    command_to_member,
    leader_among,
)
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus

_ANSWER_TIMEOUT_S = 2.0
_POLL_S = 0.1
_STALL_TIMEOUT_S = 5.0
"""How long to wait for a leader, for a silent node, or for the quarantine of one that differs."""


@click.command()
@cluster_options
@click.option(
    "--timeout",
    type=Seconds(0.01, 86_400),
    default=600.0,
    show_default=True,
    help="Seconds to wait for the result.",
)
def compare(servers: tuple[str, ...], access: Access, timeout: float) -> None:
    """Checks that all members hold the same data, while they keep serving.

    The exit status is 0 if all members match, 1 if any differs, and 5 if a member could not be
    compared. A node that differs from the majority is quarantined: it stops serving data.
    """
    result = asyncio.run(_compare(servers, access, timeout))
    for line in result.lines():
        click.echo(line)
    click.echo(result.conclusion())


async def _compare(servers: Sequence[str], access: Access, timeout_s: float) -> RoundResult:
    clock = asyncio.get_running_loop().time
    deadline, progress_at = clock() + timeout_s, clock()
    result: RoundResult | None = None
    with contextlib.closing(ProgressLine()) as line:
        while True:
            seen = await survey(servers, timeout_s=min(timeout_s, _ANSWER_TIMEOUT_S), access=access)
            leader = leader_among(seen.statuses)
            if result is None and leader is not None:
                result = RoundResult(leader)
            if result is not None:
                result.update(seen.statuses, leader)
                if result.is_final:
                    return result
                line.show(", ".join(result.lines()))
                if leader is not None and not result.has_begun:
                    await _begin(leader, servers, access)
                if leader is not None and result.is_progressing:
                    progress_at = clock()
            if clock() >= min(deadline, progress_at + _STALL_TIMEOUT_S):
                break
            await asyncio.sleep(_POLL_S)
    if result is None:
        raise CommandFailure(
            f"nothing was compared, because no leader was found at {', '.join(servers)}: run "
            "`quorate explain` to find out why",
            ExitStatus.UNAVAILABLE,
        )
    return result


async def _begin(leader: NodeStatus, servers: Sequence[str], access: Access) -> None:
    """Asks the leader to start a round, directly or through another node."""
    if leader.is_embedded and leader.machine is None:
        raise CommandFailure(
            "the nodes of a `ReplicatedMachine` cannot be compared; those of a `Replicated` class "
            "can",
            ExitStatus.NOT_EXECUTED,
        )
    direct = [(server, None) for server in (*servers, leader.client_address) if server]
    for server, member in (*direct, *((server, leader.id) for server in servers)):
        command = command_to_member(member, b"QUORATE.COMPARE")
        try:
            reply = await ask(server, *command, timeout_s=_ANSWER_TIMEOUT_S, access=access)
        except AccessRefusedError as error:
            raise CommandFailure(with_advice(error), ExitStatus.NOT_EXECUTED) from error
        except NoAnswerError:
            continue
        if not isinstance(reply, ErrorReply) or reply.code == "TRYAGAIN":
            return
        if reply.code != "NOTLEADER":
            raise CommandFailure(reply.text, ExitStatus.NOT_EXECUTED)
