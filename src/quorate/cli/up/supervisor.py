"""Supervises the nodes that `quorate up` has started.

The supervisor reports new leaders, new members and nodes that die, and stops nodes that were
removed from the cluster. It restarts a dead node only when the user presses Enter or runs `quorate
up --restart-dead`.

That command connects to a Unix socket in the cluster's directory. Connecting is itself the request,
and the reply is one `RestartOutcome` as JSON. Socket paths are limited to about 100 bytes, so both
sides change into the directory and use a relative path.
"""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import click
import msgspec

from quorate.admin.survey import ask_each, statuses_in
from quorate.cli.common.terminal import is_interactive, take_enter
from quorate.cli.up.advice import first_steps, restart_command
from quorate.cli.up.cluster import LocalCluster
from quorate.cli.up.cluster_file import LocalClusterError
from quorate.client.connection.ask import AccessRefusedError, leader_among
from quorate.client.connection.environment import PASSWORD_VARIABLE
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.raft.configuration import NodeId
from quorate.runtime.files.system_errors import cause_of

_ANSWER_TIMEOUT_S = 0.5
_POLL_S = 0.2
_MAX_LEADERLESS_POLLS = 15
"""After this many polls without a leader, about 3 s, `up` reports that there is none."""

_POLLS_BEFORE_RETIRING = 15
"""A removed node keeps running for about 3 s, because `member heal` removes a node before it asks
that node to start again without data.
"""

_RESTART_POLL_S = 0.1

_RESTART_TIMEOUT_S = 120.0
"""How long a request to restart waits for the nodes to serve."""
_REQUEST_MARGIN_S = 10.0
"""`--restart-dead` waits this much longer for the answer."""
_SOCKET_NAME = "up.sock"


class Supervisor:
    """Polls a cluster whose nodes were started. `directory` is its `--dir`, as it was typed."""

    def __init__(self, cluster: LocalCluster, directory: Path) -> None:
        self._cluster = cluster
        self._directory = directory
        self._dead = _DeadNodes(cluster, directory)
        self._servers = cluster.servers
        self._members: dict[int, MemberStatus] = {}
        self._leaving: dict[MemberStatus, int] = {}  # removed members, and the polls since then
        self._leader: tuple[int, int] | None = None  # its id and its term
        self._leaderless_polls = 0
        self._is_refused = False
        self._is_ready = False

    async def run(self, stop: asyncio.Event) -> None:
        """Returns when `stop` is set. Raises `LocalClusterError` if all nodes have ended."""
        async with _accepting_requests(self._cluster.directory, self._dead.restart_and_wait):
            # If this task fails, all nodes have ended or ask for a login. The loop notices both.
            serving = asyncio.create_task(self._cluster.wait_until_serving(float("inf")))
            try:
                while not stop.is_set():
                    self._dead.report_exits()
                    if take_enter():
                        self._dead.restart()
                    if not self._cluster.running:
                        raise LocalClusterError("all nodes have ended")
                    if serving.done():
                        await self._report_changes()
                        await self._retire_removed()
                    with contextlib.suppress(TimeoutError):
                        await asyncio.wait_for(stop.wait(), _POLL_S)
            finally:
                serving.cancel()
                await asyncio.gather(serving, return_exceptions=True)

    async def _report_changes(self) -> None:
        """Asks the members for their status, and reports what has changed since the last call."""
        access = self._cluster.access
        answers = await ask_each(self._servers, timeout_s=_ANSWER_TIMEOUT_S, access=access)
        if any(isinstance(answer, AccessRefusedError) for answer in answers):
            if not self._is_refused:
                click.echo(
                    "the cluster requires a login, so leaders and members are not reported here: "
                    f"see `quorate status --servers {','.join(self._servers)}`"
                )
            self._is_refused = True
            await self._report_ready_without_login()
            return
        self._is_refused = False
        statuses = [status for status in statuses_in(answers) if status is not None]
        leader = leader_among(statuses)
        if leader is not None and (self._leader is None or leader.term >= self._leader[1]):
            self._report_members(leader)
            self._report_leader(leader)
            return
        # The leader may be a node that has just joined, so all known members are asked next time.
        for status in statuses:
            addresses = [m.client_address for m in status.members if m.client_address]
            self._servers += [address for address in addresses if address not in self._servers]
        self._leaderless_polls += 1
        if self._leaderless_polls == _MAX_LEADERLESS_POLLS:
            click.echo(
                "no leader: the nodes cannot elect one; to find out why, run `quorate explain "
                f"--servers {','.join(self._servers)}`"
            )

    async def _report_ready_without_login(self) -> None:
        if self._is_ready:
            return
        if any(await asyncio.gather(*map(self._cluster.is_ready, self._cluster.running))):
            self._report_ready(f"log in with {PASSWORD_VARIABLE} or --password-file")

    def _report_ready(self, remark: str) -> None:
        self._is_ready = True
        click.echo(f"ready: {remark}; clients: {','.join(self._servers)}")
        click.echo(first_steps(self._directory, self._servers))

    def _report_leader(self, leader: NodeStatus) -> None:
        self._leaderless_polls = 0
        if not self._is_ready:
            self._report_ready(f"node {leader.id} leads")
        elif self._leader != (leader.id, leader.term):
            click.echo(f"new leader: node {leader.id} leads term {leader.term}")
        self._leader = (leader.id, leader.term)

    def _report_members(self, leader: NodeStatus) -> None:
        if not leader.configuration_is_committed:
            return
        members = {member.id: member for member in leader.members}
        for node, before in self._members.items():
            if _is_different_member(before, members.get(node)):
                self._leaving[before] = 0
        for node, member in members.items():
            if self._members and _is_different_member(member, self._members.get(node)):
                click.echo(f"node {node}: joined the cluster, clients {member.client_address}")
        self._members = members
        self._servers = [
            member.client_address for _, member in sorted(members.items()) if member.client_address
        ]

    async def _retire_removed(self) -> None:
        """Stops each removed node, unless it has started again with new data."""
        for member in list(self._leaving):
            node = NodeId(member.id)
            if node in self._cluster.running:
                self._leaving[member] += 1
                if self._leaving[member] < _POLLS_BEFORE_RETIRING:
                    continue
                servers, access = [member.client_address], self._cluster.access
                answers = await ask_each(servers, timeout_s=_ANSWER_TIMEOUT_S, access=access)
                (status,) = statuses_in(answers)
                if status is None:  # it may be restarting
                    continue
                if member.data_id not in {"", status.data_id}:
                    del self._leaving[member]
                    continue
            del self._leaving[member]
            self._dead.retire(node)


def _is_different_member(member: MemberStatus, known: MemberStatus | None) -> bool:
    """Whether these are different members. An initial member's data id may still be empty."""
    return known is None or len({member.data_id, known.data_id} - {""}) > 1


# ---------------------------------------------------------------------- dead nodes


class RestartOutcome(msgspec.Struct, frozen=True):
    """The nodes that are serving again, and an error message for each node that is not."""

    serving: list[int]
    failures: list[str]


_outcome_decoder = msgspec.json.Decoder(RestartOutcome)


def report_start(cluster: LocalCluster, node: NodeId) -> None:
    member = next(member for member in cluster.members if member.id == node)
    click.echo(
        f"node {node}: started, pid {cluster.pid(node)}, clients {member.client}, peers "
        f"{member.peer}, log {cluster.log_path(node)}"
    )


class _DeadNodes:
    """Tracks and restarts the members that this process started and that have since exited."""

    def __init__(self, cluster: LocalCluster, directory: Path) -> None:
        self._cluster = cluster
        by_command = f"run `{restart_command(directory)}`"
        self._how_to_restart = f"press Enter or {by_command}" if is_interactive() else by_command
        self._reasons: dict[NodeId, str] = {}
        self._removed: set[NodeId] = set()

    def report_exits(self) -> None:
        for node, reason in self._cluster.take_exits():
            if node in self._removed:
                click.echo(f"node {node}: stopped")
                continue
            self._reasons[node] = reason
            advice = f"; to start it again, {self._how_to_restart}" if self._cluster.running else ""
            click.echo(f"node {node}: died, {reason}{advice}")

    def retire(self, node: NodeId) -> None:
        """Stops a node that was removed from the cluster, and never starts it again."""
        if node in self._cluster.running and node not in self._removed:
            click.echo(f"node {node}: removed from the cluster, stopping it")
            self._removed.add(node)
            self._cluster.begin_stop(node)
        else:
            click.echo(f"node {node}: removed from the cluster")
            self._reasons.pop(node, None)

    def restart(self) -> list[NodeId]:
        """Starts the dead nodes, and returns them. One that cannot be started stays dead."""
        self.report_exits()
        nodes = sorted(self._reasons)
        for node in nodes:
            try:
                self._cluster.start_node(node)
            except LocalClusterError as error:
                self._reasons[node] = str(error)
                click.echo(f"node {node}: not started, {error}")
            else:
                del self._reasons[node]
                report_start(self._cluster, node)
        return nodes

    async def restart_and_wait(self) -> RestartOutcome:
        """Starts the dead nodes, and waits until each serves or has died again."""
        deadline = asyncio.get_running_loop().time() + _RESTART_TIMEOUT_S
        failures = {node: await self._why_not_serving(node, deadline) for node in self.restart()}
        return RestartOutcome(
            serving=[node for node, failure in failures.items() if not failure],
            failures=[f"node {node} {failure}" for node, failure in failures.items() if failure],
        )

    async def _why_not_serving(self, node: NodeId, deadline: float) -> str:
        while not await self._cluster.is_ready(node):
            if node in self._reasons:
                return f"did not start, {self._reasons[node]}"
            if asyncio.get_running_loop().time() >= deadline:
                return "runs, but does not serve yet: run `quorate explain`"
            await asyncio.sleep(_RESTART_POLL_S)
        return ""


# ---------------------------------------------------------------------- --restart-dead


@contextlib.asynccontextmanager
async def _accepting_requests(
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
    """Asks `quorate up` to restart its dead nodes, and waits. Returns None if it is not running.

    Raises:
        LocalClusterError: there is no answer.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_RESTART_TIMEOUT_S + _REQUEST_MARGIN_S)
        try:
            with contextlib.chdir(directory):
                connection.connect(_SOCKET_NAME)
            with connection.makefile("rb") as stream:
                answer = stream.read()
        except FileNotFoundError, ConnectionRefusedError:
            return None
        except OSError as error:
            raise LocalClusterError(
                f"`quorate up` does not answer at {directory / _SOCKET_NAME}: {cause_of(error)}"
            ) from error
    if not answer:
        raise LocalClusterError("`quorate up` has ended meanwhile: see its output")
    return _outcome_decoder.decode(answer)
