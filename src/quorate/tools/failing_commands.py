"""Finds the commands in a node's log that cannot be applied, by replays in child processes.

A command may raise an exception, take all memory, or never end. Only an exception leaves a
process that can report the command, and no failure leaves a usable state. So a child
notes in shared memory which command it is applying, and after a failure another child begins again
and skips that one. The kernel ends a child that takes too long: a handler in Python would not run
inside compiled code.
"""

import mmap
import multiprocessing
import signal
import struct
from collections.abc import Callable, Collection
from contextlib import closing
from multiprocessing.connection import Connection
from typing import NamedTuple, TypeVar

from quorate.archive.object_store import ArchiveError
from quorate.replica.state_machine import ApplyError, Place
from quorate.restore.new_cluster import skipping
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.restore.replay import Replay
from quorate.storage.errors import StorageError

ResultT = TypeVar("ResultT")

_PLACE = struct.Struct("QQ")
_NO_PLACE = Place(0, 0)


class FailedCommand(NamedTuple):
    """A command that cannot be applied; `cause` says why, and contains no user data."""

    place: Place
    cause: str


def try_replay(
    data: NodeData,
    point: PointInTime,
    skipped: Collection[Place],
    describe: Callable[[Replay], ResultT],
    *,
    timeout_s: float,
) -> ResultT | FailedCommand:
    """Replays a directory in a child process. This process must have no other threads.

    Args:
        data: the data directory.
        point: the point in time at which the replay ends.
        skipped: commands that are not executed.
        describe: is called in the child with the state at that point in time.
        timeout_s: a command that takes longer has failed.

    Returns:
        The result of `describe`, or the first command that has failed.

    Raises:
        ArchiveError: the replay has failed outside of a command.
    """
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    with closing(mmap.mmap(-1, _PLACE.size)) as shared, receiver, sender:
        arguments = (data, point, skipped, describe, timeout_s, shared, sender)
        child = context.Process(target=_replay, args=arguments)
        child.start()
        try:
            sender.close()
            result: ResultT | FailedCommand | ArchiveError = receiver.recv()
        except EOFError:
            child.join()
            result = _why_it_ended(child.exitcode or 0, Place(*_PLACE.unpack(shared)), timeout_s)
        finally:
            child.kill()
            child.join()
    if isinstance(result, ArchiveError):
        raise result
    return result


def _why_it_ended(status: int, place: Place, timeout_s: float) -> FailedCommand | ArchiveError:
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
    return FailedCommand(place, cause)


def _replay(
    data: NodeData,
    point: PointInTime,
    skipped: Collection[Place],
    describe: Callable[[Replay], object],
    timeout_s: float,
    shared: mmap.mmap,
    sender: Connection,
) -> None:
    """Runs in the child."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent gets it too, and ends this process
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    execute = skipping(frozenset(skipped))

    def intercept(place: Place, command: bytes, apply: Callable[[bytes], bytes]) -> bytes:
        _PLACE.pack_into(shared, 0, *place)
        signal.setitimer(signal.ITIMER_REAL, timeout_s)
        reply = execute(place, command, apply)
        signal.setitimer(signal.ITIMER_REAL, 0)
        _PLACE.pack_into(shared, 0, *_NO_PLACE)
        return reply

    try:
        sender.send(describe(data.replay(point, intercept)))
    except ApplyError as error:
        sender.send(FailedCommand(error.place, error.cause))
    except (ArchiveError, StorageError) as error:
        sender.send(ArchiveError(str(error)))
    except MemoryError:
        sender.send(ArchiveError("there is not enough memory for the data: give it more"))
