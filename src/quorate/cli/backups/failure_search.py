"""How `verify` and `recover --skip` find all commands that fail in a data directory."""

from collections.abc import Callable, Collection
from typing import TypeVar

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.failed_command import describe_failure, recover_command
from quorate.cli.common.parameters import Seconds
from quorate.replica.state_machine import Place
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.restore.replay import Replay
from quorate.tools.failing_commands import FailedCommand, try_replay

ResultT = TypeVar("ResultT")

MAX_NEW_FAILURES = 100
"""A search ends after this many failures that the operator has not named. Each costs a replay."""

timeout_option = click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(0.1, 86_400),
    default=60.0,
    show_default=True,
    help="Seconds after which one command in the log of a data directory counts as failed.",
)


def find_failures(
    data: NodeData,
    point: PointInTime,
    describe: Callable[[Replay], ResultT],
    *,
    timeout_s: float,
    expected: Collection[Place] = (),
) -> tuple[list[Place], ResultT | None]:
    """Prints each command that fails; returns their places, and describes the state if none does.

    After a command has run out of memory, too little may be left to describe the state.
    """
    places: list[Place] = []

    def describe_if_whole(replay: Replay) -> ResultT | None:
        return None if places else describe(replay)

    while True:
        result = try_replay(data, point, places, describe_if_whole, timeout_s=timeout_s)
        if not isinstance(result, FailedCommand):
            return places, result
        places.append(result.place)
        click.echo(
            describe_failure(result.place, data.command_at(result.place) or b"", result.cause)
        )
        if len(set(places).difference(expected)) >= MAX_NEW_FAILURES:
            command = recover_command(data.location, data.identity.node, places)
            raise CommandFailure(
                f"{len(places)} commands fail, and more may: unless the data needs more memory "
                f"than there is, go on with `{command}`"
            )
