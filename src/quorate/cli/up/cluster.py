"""Starts, kills, pauses and waits for the processes of a cluster on this machine.

`quorate up`, the demo, tests and benchmarks all use this module. Each node is a `quorate serve`
process that exits when its parent does. The node watches its standard input, a pipe that the kernel
closes no matter how the parent exits. Linux's `PR_SET_PDEATHSIG` is unsuitable: it needs code
between fork and exec, and it fires when the *thread* that started the child exits.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import NamedTuple, Self

import msgspec

from quorate.cli.up.cluster_file import (
    ClusterFile,
    LocalClusterError,
    data_dir_of,
    node_directory,
)
from quorate.cli.up.members import LocalNode
from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.connection.access import ANONYMOUS, Access, client_context, read_password
from quorate.client.connection.ask import ask_statuses, leader_among
from quorate.client.core.errors import UnavailableError
from quorate.compilation import COMPILE_VARIABLE
from quorate.protocol.addresses import parse_address
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId
from quorate.runtime.files.ownership import create_file, ensure_directory
from quorate.runtime.files.system_errors import explained
from quorate.runtime.net.local_ports import LOOPBACK, free_ports, reserve
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME

# -P: modules in the working directory are not imported.
QUORATE = (sys.executable, "-P", "-m", "quorate.cli")
HTTP_PORT_DISTANCE = 2000
"""A node's usual HTTP port is this much higher than its client port."""
_LAST_SAFE_PORT = 32_767
"""An outgoing connection could take a higher port before the node listens on it."""
_STOP_TIMEOUT_S = 10.0
_STATUS_TIMEOUT_S = 0.5
_READ_TIMEOUT_S = 0.5
_POLL_S = 0.02
_TAIL_BYTES = 4096
_SIGNAL_NAMES = {number.value: number.name for number in signal.Signals}


class NodeExit(NamedTuple):
    """A node whose process has exited on its own."""

    node: NodeId
    reason: str
    """The fatal signal, or the exit status and the last line of the node's log."""


class LocalCluster:
    """Runs the nodes of a local cluster as child processes.

    Leaving the context stops all nodes. Use the object from one thread only.

    Args:
        nodes: the current members, if they differ from the members in `file`.
        program: the program to run instead of the `quorate` command.
        secure: whether to use TLS and a password. The necessary files are created in `tls_dir`.
    """

    def __init__(
        self,
        directory: Path,
        file: ClusterFile,
        *,
        nodes: Sequence[LocalNode] = (),
        serve_options: Sequence[str] = (),
        program: Sequence[str] = QUORATE,
        secure: bool = False,
    ) -> None:
        self.directory = directory
        self._file = file
        self.members = tuple(node.member for node in nodes) or file.members
        self._data_dirs = {node.member.id: node.data_dir for node in nodes if node.data_dir}
        self._program = tuple(program)
        self._serve_options = tuple(serve_options)
        self._processes: dict[NodeId, subprocess.Popen[bytes]] = {}
        self._paused: set[NodeId] = set()
        self.tls_dir = directory / "tls"
        """A secure cluster's certificate directory, as `quorate cert cluster` would create it."""
        self.access = ANONYMOUS
        """The TLS settings and the administrator's login."""
        self.http_addresses: dict[NodeId, str] = {}
        """Each node's HTTP address. Empty until `add_http_ports` is called."""
        if secure:
            self._secure()

    @classmethod
    def create(
        cls,
        directory: Path,
        *,
        nodes: int = 3,
        serve_options: Sequence[str] = (),
        program: Sequence[str] = QUORATE,
        secure: bool = False,
    ) -> Self:
        """Creates a new cluster on free ports, without starting its nodes.

        Raises:
            LocalClusterError: the directory already contains a cluster, or is not writable.
        """
        file = ClusterFile.create(directory, nodes)
        return cls(directory, file, serve_options=serve_options, program=program, secure=secure)

    @property
    def cluster_id(self) -> str:
        return self._file.cluster_id

    @property
    def nodes(self) -> list[NodeId]:
        """All members, running or not."""
        return [member.id for member in self.members]

    @property
    def servers(self) -> list[str]:
        """The client addresses of all nodes."""
        return [member.client for member in self.members]

    @property
    def running(self) -> list[NodeId]:
        """The nodes whose processes are alive, including paused nodes."""
        return [node for node, process in self._processes.items() if process.poll() is None]

    @property
    def paused(self) -> list[NodeId]:
        return [node for node in self.running if node in self._paused]

    def pid(self, node: NodeId) -> int:
        return self._processes[node].pid

    def log_path(self, node: NodeId) -> Path:
        return node_directory(self.directory, node) / "log"

    def data_dir(self, node: NodeId) -> Path:
        return self._data_dirs.get(node) or data_dir_of(self.directory, node)

    def add_http_ports(self) -> None:
        """Enables HTTP from each node's next start, on the usual port or else a free one."""
        own = {parse_address(a).port for m in self.members for a in (m.client, m.peer)}
        for member in self.members:
            port = parse_address(member.client).port + HTTP_PORT_DISTANCE
            is_reserved = port <= _LAST_SAFE_PORT and reserve(port)
            while not is_reserved or port in own:
                (port,), is_reserved = free_ports(1), True
            self.http_addresses[member.id] = f"{LOOPBACK}:{port}"

    # ------------------------------------------------------------------ processes

    def start(self) -> None:
        """Starts all nodes that are not running."""
        for member in self.members:
            if member.id not in self.running:
                self.start_node(member.id)

    def start_node(self, node: NodeId, *, join: bool = False) -> None:
        """Starts a node, without waiting for it to serve.

        Args:
            join: whether the node has lost its data and must wait to be added to the cluster again.

        Raises:
            LocalClusterError: the node's directory is not writable.
        """
        assert node not in self.running
        self._paused.discard(node)
        self._note_initialized()
        path = self.log_path(node)
        try:
            ensure_directory(path.parent)
            with contextlib.suppress(FileExistsError):
                os.close(create_file(path, os.O_WRONLY))
            with path.open("ab") as log:
                self._processes[node] = subprocess.Popen(  # noqa: S603 - our own program
                    self._command(node, join=join),
                    stdin=subprocess.PIPE,
                    stdout=log,
                    stderr=log,
                    # Ctrl-C should reach only the parent, which then stops its nodes.
                    process_group=0,
                    env={
                        name: value
                        for name, value in os.environ.items()
                        if name == COMPILE_VARIABLE or not name.startswith("QUORATE_")
                    },
                )
        except OSError as error:
            raise LocalClusterError(
                f"cannot start node {node} with {path}: {explained(error)}"
            ) from error

    def kill(self, *nodes: NodeId) -> None:
        """Kills running nodes with SIGKILL, and waits for them to exit."""
        processes = [self._processes.pop(node) for node in nodes]
        for process in processes:
            process.kill()
        for process in processes:
            _reap(process)

    def pause(self, *nodes: NodeId) -> None:
        """Sends SIGSTOP to running nodes and waits until they freeze. Their sockets stay open."""
        working = (set(nodes) & set(self.running)) - self._paused
        self._paused |= working
        processes = [self._processes[node] for node in working]
        for process in processes:
            os.kill(process.pid, signal.SIGSTOP)
        for process in processes:
            _, status = os.waitpid(process.pid, os.WUNTRACED)
            if not os.WIFSTOPPED(status):  # it just exited, and only this wait sees the status
                process.returncode = os.waitstatus_to_exitcode(status)

    def resume(self, *nodes: NodeId) -> None:
        for node in set(nodes) & set(self.paused):
            self._processes[node].send_signal(signal.SIGCONT)
            self._paused.remove(node)

    def begin_stop(self, node: NodeId) -> None:
        """Sends SIGTERM to a running node. `take_exits` later reports the exit."""
        self._processes[node].terminate()

    async def wait_for_exit(self, node: NodeId, timeout_s: float) -> bool:
        """Waits for the node's process to exit, and returns whether it did so in time."""

        async def has_ended() -> bool:
            return node not in self.running

        try:
            return await poll(has_ended, timeout_s)
        except TimeoutError:
            return False

    def stop(self) -> None:
        """Stops all nodes, and kills those that still run after 10 s."""
        self._note_initialized()
        processes = list(self._processes.values())
        self._processes.clear()
        for process in processes:
            process.terminate()
        deadline = time.monotonic() + _STOP_TIMEOUT_S
        for process in processes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(max(0.0, deadline - time.monotonic()))
            process.kill()
            _reap(process)

    def take_exits(self) -> list[NodeExit]:
        """Returns the nodes that have exited on their own since the last call."""
        self._note_initialized()
        exits = []
        for node, process in list(self._processes.items()):
            status = process.poll()
            if status is not None:
                del self._processes[node]
                _reap(process)
                exits.append(NodeExit(node, self._exit_reason(node, status)))
        return exits

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    # ------------------------------------------------------------------ status

    async def statuses(self) -> list[NodeStatus | None]:
        """Returns the status of each member; None for those that cannot be reached."""
        return await ask_statuses(self.servers, timeout_s=_STATUS_TIMEOUT_S, access=self.access)

    async def status(self, node: NodeId) -> NodeStatus | None:
        server = self.servers[self.nodes.index(node)]
        (status,) = await ask_statuses([server], timeout_s=_STATUS_TIMEOUT_S, access=self.access)
        return status

    async def leader(self) -> NodeStatus | None:
        """Returns the status of the leader, if one answers now."""
        return leader_among(await self.statuses())

    async def wait_until_serving(self, timeout_s: float = 120.0) -> NodeStatus:
        """Waits until a linearizable read succeeds, and returns the leader's status.

        Raises:
            LocalClusterError: the wait timed out, or all nodes have exited.
        """
        try:
            async with asyncio.timeout(timeout_s):
                await self._read()
                return await poll(self.leader, timeout_s)
        except TimeoutError as error:
            raise LocalClusterError(
                f"the cluster does not serve after {timeout_s:g} s; its nodes' logs are in "
                f"{self.directory}"
            ) from error

    async def is_ready(self, node: NodeId) -> bool:
        """Whether the node's readiness check passes. This requires HTTP, but no login."""
        with contextlib.suppress(OSError):  # which includes the timeout
            async with asyncio.timeout(_STATUS_TIMEOUT_S):
                host, port = parse_address(self.http_addresses[node])
                reader, writer = await asyncio.open_connection(host, port)
                with contextlib.closing(writer):
                    writer.write(f"GET /readyz HTTP/1.1\r\nHost: {host}:{port}\r\n\r\n".encode())
                    return (await reader.readline()).startswith(b"HTTP/1.1 200 ")
        return False

    async def _read(self) -> None:
        access = self.access
        async with AsyncClerk(self.servers, password=access.password, tls=access.tls) as clerk:
            while True:
                try:
                    await clerk.get(b"", timeout=_READ_TIMEOUT_S)
                except UnavailableError:
                    if not self.running:
                        raise LocalClusterError(self._why_none_runs()) from None
                else:
                    return

    # ------------------------------------------------------------------ details

    def _secure(self) -> None:
        from quorate.runtime.tls.certificate_authority import CertificateAuthority  # noqa: PLC0415 - slow to import

        directory = self.tls_dir
        authority = (
            CertificateAuthority(directory)
            if directory.exists()
            else CertificateAuthority.create(directory)
        )
        for member in self.members:
            authority.issue_node(self.cluster_id, member.id, [LOOPBACK])
        client = authority.issue("client")
        password = authority.ensure_admin_password()
        self._serve_options += ("--tls-dir", str(directory), "--admin-password-file", str(password))
        tls = client_context(authority.ca, client.cert, client.key)
        self.access = Access(password=read_password(password), tls=tls)

    def _command(self, node: NodeId, *, join: bool) -> list[str]:
        command = [*self._program, "serve", "--stop-with-stdin"]
        command += ["--id", str(node), "--data-dir", str(self.data_dir(node))]
        for member in self.members:
            if not join:
                command += ["--member", f"{member.id}={member.peer},{member.client}"]
            elif member.id == node:
                command += ["--client", member.client, "--peer", member.peer]
            else:
                command += ["--join", member.client]
        if not self._file.initialized and not self._has_identity(node):
            command += ["--initialize", self.cluster_id]
        if node in self.http_addresses:
            command += ["--listen-http", self.http_addresses[node]]
        return command + list(self._serve_options)

    def _has_identity(self, node: NodeId) -> bool:
        return (self.data_dir(node) / IDENTITY_NAME).exists()

    def _note_initialized(self) -> None:
        if not self._file.initialized and all(self._has_identity(m.id) for m in self.members):
            self._file = msgspec.structs.replace(self._file, initialized=True)
            self._file.save(self.directory)

    def _exit_reason(self, node: NodeId, status: int) -> str:
        if status < 0:
            return f"killed by {_SIGNAL_NAMES.get(-status, f'signal {-status}')}"
        return f"exit status {status}: {self._last_line(node)}"

    def _last_line(self, node: NodeId) -> str:
        tail = self.log_path(node).read_bytes()[-_TAIL_BYTES:].decode(errors="replace")
        lines = tail.splitlines()
        return lines[-1] if lines else "(it has logged nothing)"

    def _why_none_runs(self) -> str:
        started = [member.id for member in self.members if self.log_path(member.id).exists()]
        lines = "; ".join(f"node {node}: {self._last_line(node)}" for node in started)
        return f"no node of the cluster runs any more. {lines}"


async def poll[ResultT](ask: Callable[[], Awaitable[ResultT | None]], timeout_s: float) -> ResultT:
    """Calls `ask` until it returns a true value, and returns that. May raise `TimeoutError`."""
    async with asyncio.timeout(timeout_s):
        while not (result := await ask()):  # noqa: ASYNC110 - other processes send no events
            await asyncio.sleep(_POLL_S)
    return result


def _reap(process: subprocess.Popen[bytes]) -> None:
    process.wait()
    assert process.stdin is not None
    process.stdin.close()
