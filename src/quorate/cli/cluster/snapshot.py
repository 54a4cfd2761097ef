"""`quorate snapshot`: asks nodes to take a snapshot, and waits until it is durable."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import click

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure
from quorate.admin.survey import check_one_cluster
from quorate.cli.cluster.status import format_progress
from quorate.cli.common.cluster_options import cluster_options, servers_to_change
from quorate.cli.common.parameters import Seconds
from quorate.cli.common.terminal import ProgressLine, format_bytes
from quorate.client.connection.access import Access
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    ask,
    ask_status,
    read_status,
)
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus

_ANSWER_TIMEOUT_S = 2.0
_POLL_S = 0.1
_MAX_SILENT_POLLS = 5
"""After this many polls in a row without an answer, a node counts as stopped."""


@click.command()
@cluster_options
@click.option(
    "--timeout",
    type=Seconds(0.01, 86_400),
    default=60.0,
    show_default=True,
    help="Seconds to wait for each node.",
)
def snapshot(servers: tuple[str, ...], access: Access, timeout: float) -> None:
    """Takes a snapshot on each given node, one node at a time.

    The command returns when the snapshots are on disk. Nodes also take snapshots automatically when
    their logs grow large enough. Request one to speed up the next start, or after freeing space on
    a full disk. If one node fails, the others still take their snapshots, and the exit status is 1.
    """
    servers = servers_to_change(servers, access)
    check_one_cluster(servers, access)
    asyncio.run(_take_snapshots(servers, access, timeout))


class _SnapshotError(Exception):
    """A node has not taken a snapshot; the text says why and what to do."""


async def _take_snapshots(servers: tuple[str, ...], access: Access, timeout_s: float) -> None:
    failures = []
    for server in servers:
        try:
            await _take_snapshot(server, access, timeout_s)
        except _SnapshotError as error:
            failures.append(f"{server} {error}")
    if failures:
        raise CommandFailure("; ".join(failures))


async def _take_snapshot(server: str, access: Access, timeout_s: float) -> None:
    """Takes a snapshot on one node and prints the result. Shows progress on a terminal."""
    with contextlib.closing(ProgressLine()) as line:
        async for status in _follow(server, access, timeout_s):
            line.show(f"node {status.id}: {_stage(status)}")
    click.echo(
        f"node {status.id}: snapshot up to index {status.snapshot_index}, "
        f"{format_bytes(status.snapshot_bytes)}"
    )


def _stage(status: NodeStatus) -> str:
    if status.snapshot_taking is None:
        return "waiting"
    return f"taking {status.snapshot_taking.index}: {format_progress(status.snapshot_taking)}"


async def _follow(server: str, access: Access, timeout_s: float) -> AsyncIterator[NodeStatus]:
    """Asks a node for a snapshot, and yields the node's status until the snapshot is durable.

    Raises:
        _SnapshotError: there is no new snapshot in time.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_s
    answer_timeout_s = min(timeout_s, _ANSWER_TIMEOUT_S)
    try:
        before = await read_status(server, timeout_s=answer_timeout_s, access=access)
    except AccessRefusedError as error:
        raise _SnapshotError(with_advice(error).removeprefix(f"{server} ")) from error
    except NoAnswerError as error:
        reason = str(error).removeprefix(f"{server} ")
        raise _SnapshotError(f"{reason}: start it, or remove it from --servers") from error
    await _request(server, access, answer_timeout_s)
    silent = 0
    while True:
        status = await ask_status(server, timeout_s=answer_timeout_s, access=access)
        if status is not None:
            silent = 0
            _check(status, before)
            yield status
            if status.snapshot_index >= before.last_applied:
                return
        else:
            silent += 1
            if silent == _MAX_SILENT_POLLS:
                raise _SnapshotError("stopped answering before its snapshot was complete")
        if loop.time() >= deadline:
            raise _SnapshotError(
                f"did not finish its snapshot within {timeout_s:g} s; it continues: see `quorate "
                "status`"
            )
        await asyncio.sleep(_POLL_S)


async def _request(server: str, access: Access, timeout_s: float) -> None:
    try:
        reply = await ask(server, b"QUORATE.SNAPSHOT", timeout_s=timeout_s, access=access)
    except AccessRefusedError as error:
        raise _SnapshotError(with_advice(error).removeprefix(f"{server} ")) from error
    except NoAnswerError as error:
        raise _SnapshotError("stopped answering") from error
    if isinstance(reply, ErrorReply):
        raise _SnapshotError(f"refused: {reply.text}")


def _check(status: NodeStatus, before: NodeStatus) -> None:
    """Checks that the node has neither restarted nor failed to take the snapshot."""
    if status.pid != before.pid:
        raise _SnapshotError(
            "was restarted before its snapshot was complete: run the command again"
        )
    if status.snapshot_has_failed and status.snapshot_index < before.last_applied:
        if status.snapshot_refusal:
            raise _SnapshotError(f"cannot take a snapshot: {status.snapshot_refusal}")
        raise _SnapshotError(
            "has no room on its disk for a snapshot: free some space; it keeps its previous one, "
            "and tries again by itself"
        )
