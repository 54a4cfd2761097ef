"""How `quorate up --restart-dead` reaches the `quorate up` that runs a cluster.

That one listens on a Unix socket in the cluster's directory. A connection is the request, and the
answer is one `RestartOutcome` as JSON. The socket is used by its bare name, from inside the
directory, because the path of a socket may have only about 100 bytes.
"""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import click
import msgspec

from quorate.runtime.files.system_errors import cause_of
from quorate.tools.local_cluster.cluster_file import LocalClusterError

RESTART_TIMEOUT_S = 120.0
"""How long the answer waits for the nodes to serve."""
_ANSWER_TIMEOUT_S = RESTART_TIMEOUT_S + 10.0
_SOCKET_NAME = "up.sock"


class RestartOutcome(msgspec.Struct, frozen=True):
    """The nodes that serve again, and a text for each node that does not."""

    serving: list[int]
    failures: list[str]


@contextlib.asynccontextmanager
async def accepting_requests(
    directory: Path, restart: Callable[[], Awaitable[RestartOutcome]]
) -> AsyncIterator[None]:
    """Answers requests with `restart` until the context is left. The directory must be locked."""
    answering: set[asyncio.Task[None]] = set()

    async def answer(writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            writer.write(msgspec.json.encode(await restart()))

    def accept(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(answer(writer))
        answering.add(task)
        task.add_done_callback(answering.discard)

    path, server = directory / _SOCKET_NAME, None
    try:
        with contextlib.chdir(directory):  # nothing else runs yet that would notice
            server = await asyncio.start_unix_server(accept, _SOCKET_NAME)
    except OSError as error:  # some shared folders of virtual machines have no sockets
        click.echo(f"--restart-dead will not work: cannot listen on {path}: {cause_of(error)}")
    try:
        yield
    finally:
        for task in answering:
            task.cancel()
        if server is not None:
            server.close()
            with contextlib.suppress(OSError):
                path.unlink()


def request_restart(directory: Path) -> RestartOutcome | None:
    """Has the dead nodes started again, and waits for them; None if no `quorate up` listens.

    Raises:
        LocalClusterError: there is no answer.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_ANSWER_TIMEOUT_S)
        try:
            with contextlib.chdir(directory):
                connection.connect(_SOCKET_NAME)
            with connection.makefile("rb") as stream:
                answer = stream.read()
        except (FileNotFoundError, ConnectionRefusedError):
            return None
        except OSError as error:
            raise LocalClusterError(
                f"`quorate up` does not answer at {directory / _SOCKET_NAME}: {cause_of(error)}"
            ) from error
    if not answer:
        raise LocalClusterError("`quorate up` has ended meanwhile: see its output")
    return msgspec.json.decode(answer, type=RestartOutcome)
