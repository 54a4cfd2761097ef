"""Finds the commands in a node's log that cannot be applied, for `verify` and `recover --skip`.

A command may raise an exception, exhaust memory, or never finish. The process can report the
command only in the first case, and its state is unusable in all three. So a child process replays
the log, and records in shared memory which command it is applying. After a failure, a new child
starts over and skips that command.

The kernel kills a child that takes too long, because a Python signal handler would not run inside
compiled code.
"""

import mmap
import multiprocessing
import signal
import struct
from collections.abc import Callable, Collection
from contextlib import closing
from typing import NamedTuple

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.failed_command import describe_failure, recover_command
from quorate.archive.object_store import ArchiveError
from quorate.cli.common.parameters import Seconds
from quorate.replica.state_machine import ApplyError, Place
from quorate.restore.new_cluster import skipping
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.restore.replay import Replay
from quorate.storage.errors import StorageError

MAX_NEW_FAILURES = 100
"""A search ends after this many failures that the operator has not named. Each costs a replay."""
DEFAULT_TIMEOUT_S = 900.0
"""A valid command may run for two minutes (`max-work-ms`), or five times as long if interpreted."""

timeout_option = click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(0.1, 86_400),
    default=DEFAULT_TIMEOUT_S,
    show_default=True,
    help="When replaying a data directory's log, treat a command as failed if it runs longer than "
    "this many seconds.",
)


_PLACE = struct.Struct("QQ")
_NO_PLACE = Place(0, 0)


def find_failures[ResultT](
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
        result = _try_replay(data, point, places, describe_if_whole, timeout_s=timeout_s)
        if not isinstance(result, _FailedCommand):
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


class _FailedCommand(NamedTuple):
    """A command that cannot be applied; `cause` says why, and contains no user data."""

    place: Place
    cause: str


def _try_replay[ResultT](
    data: NodeData,
    point: PointInTime,
    skipped: Collection[Place],
    describe: Callable[[Replay], ResultT],
    *,
    timeout_s: float,
) -> ResultT | _FailedCommand:
    """Replays a directory in a child process. This process must have no other threads.

    Returns what `describe` makes of the state at `point`, in the child; or the first command that
    fails or takes longer than `timeout_s`.

    Raises:
        ArchiveError: the replay has failed outside of a command.
    """
    execute = skipping(frozenset(skipped))

    def intercept(place: Place, command: bytes, apply: Callable[[bytes], bytes]) -> bytes:
        _PLACE.pack_into(shared, 0, *place)
        signal.setitimer(signal.ITIMER_REAL, timeout_s)
        reply = execute(place, command, apply)
        signal.setitimer(signal.ITIMER_REAL, 0)
        _PLACE.pack_into(shared, 0, *_NO_PLACE)
        return reply

    def run_child() -> None:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent gets it too, and ends the child
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        try:
            sender.send(describe(data.replay(point, intercept)))
        except ApplyError as error:
            sender.send(_FailedCommand(error.place, error.cause))
        except (ArchiveError, StorageError) as error:
            sender.send(ArchiveError(str(error)))
        except MemoryError:
            sender.send(ArchiveError("there is not enough memory for the data: give it more"))

    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    with closing(mmap.mmap(-1, _PLACE.size)) as shared, receiver, sender:
        child = context.Process(target=run_child)
        child.start()
        try:
            sender.close()
            result: ResultT | _FailedCommand | ArchiveError = receiver.recv()
        except EOFError:
            child.join()
            result = _why_it_ended(child.exitcode or 0, Place(*_PLACE.unpack(shared)), timeout_s)
        finally:
            child.kill()
            child.join()
    if isinstance(result, ArchiveError):
        raise result
    return result


def _why_it_ended(status: int, place: Place, timeout_s: float) -> _FailedCommand | ArchiveError:
    if status == -signal.SIGALRM:
        cause = f"it did not end within {timeout_s:g} s"
    elif status == -signal.SIGKILL:
        cause = "the process was killed, probably for lack of memory"
    elif status < 0:
        cause = f"the process was ended by signal {-status}"
    else:
        cause = f"the process ended with status {status}"
    if place == _NO_PLACE:
        return ArchiveError(
            f"the replay has failed outside of any command: {cause}. Try it with more memory"
        )
    return _FailedCommand(place, cause)
