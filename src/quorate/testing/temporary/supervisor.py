"""Runs the nodes of a `TemporaryCluster`, tracks injected faults, and resets them between tests.

A reset uses ordinary commands to remove the previous test's data and settings. If that fails, the
supervisor bootstraps a new cluster at the same addresses.
"""

import asyncio
import contextlib
import shutil
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

from quorate.cli.up.cluster import poll
from quorate.cli.up.cluster_file import ClusterFile, LocalClusterError
from quorate.client.connection.access import ANONYMOUS
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    ServerConnection,
    leader_among,
    read_status,
)
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId
from quorate.testing.proxies import ProxiedCluster

TIMEOUT_S = 60.0
"""The timeout for a start, a stop or an election. It allows for a very busy machine."""

_PROGRAM = (sys.executable, "-P", "-m", "quorate.testing.temporary.server")
_STATUS_TIMEOUT_S = 2.0
_CLEANING_ATTEMPTS = 3


class Supervisor(ProxiedCluster):
    """Controls the node processes, and rejects actions that are invalid in a node's state.

    Use it from one event loop only.
    """

    def __init__(self, directory: Path, nodes: int, serve_options: Sequence[str]) -> None:
        super().__init__(directory, nodes=nodes, program=_PROGRAM, serve_options=serve_options)
        self._clean_state: _CleanState | None = None
        self._groups = [set(self.nodes)]  # a node reaches only the nodes in its group
        self._ended: dict[NodeId, str] = {}  # why each stopped node is down
        self._log_starts: dict[NodeId, int] = {}

    # ------------------------------------------------------------------ the whole cluster

    async def found(self) -> None:
        """Starts all nodes of a new cluster, and waits until they serve."""
        await self.start_nodes(*self.nodes)
        try:
            self._clean_state = await _CleanState.read(self.servers)
        except NoAnswerError as error:
            raise LocalClusterError(f"the new cluster does not serve: {error}") from None

    async def reset(self) -> None:
        """Repairs all faults and resets the cluster, or bootstraps a new one if that fails."""
        if not await self._clean():
            await self._replace()
        self._log_starts = {node: self.log_path(node).stat().st_size for node in self.nodes}

    async def close(self) -> None:
        self._kill_all()
        await self.proxies.close()

    async def _clean(self) -> bool:
        if self._clean_state is None:
            return False
        self.heal()
        self.resume(*self.paused)
        try:
            await self.start_nodes(*(set(self.nodes) - set(self.running)))
            members = (await self.wait_for_leader(TIMEOUT_S)).members
        except LocalClusterError:  # e.g. a password was set, or a data directory is damaged
            return False
        if [(m.id, m.client_address, m.votes) for m in sorted(members, key=lambda m: m.id)] != [
            (m.id, m.client, True) for m in self.members
        ]:
            return False
        for _ in range(_CLEANING_ATTEMPTS):  # an election may interrupt it
            try:
                await self._clean_state.restore()
            except NoAnswerError:
                continue
            return True
        return False

    async def _replace(self) -> None:
        self._kill_all()
        self._clean_state = None
        self._log_starts.clear()
        self.heal()
        for directory in filter(Path.is_dir, self.directory.iterdir()):
            shutil.rmtree(directory)
        self._file = ClusterFile.of_ports(
            [parse_address(member.client).port for member in self.members],
            [parse_address(member.peer).port for member in self.members],
        )
        self._file.save(self.directory)
        await self.found()

    def _kill_all(self) -> None:
        self.kill(*self.running)
        self.stop()

    # ------------------------------------------------------------------ processes

    async def start_nodes(self, *nodes: NodeId) -> None:
        """Starts nodes and waits until they reply. In a majority, also waits for a leader."""
        for node in nodes:
            if node in self.running:
                raise RuntimeError(f"cannot start node {node}: it is {self._state(node)}")
            self._note_exits()
            self.start_node(node)
            self._ended.pop(node, None)

        async def all_answer() -> bool:
            for node in nodes:
                if node not in self.running:
                    raise LocalClusterError(f"node {node} did not start: it is {self._state(node)}")
            return all(await asyncio.gather(*map(self._status, nodes)))

        try:
            await poll(all_answer, TIMEOUT_S)
            self._note_initialized()  # a node that loses its data must not bootstrap again
        except TimeoutError:
            raise LocalClusterError(f"a node has not started within {TIMEOUT_S:g} s") from None
        if self._majority() & set(nodes):
            await self.wait_for_leader(TIMEOUT_S)

    def kill_node(self, node: NodeId) -> None:
        self._require(node, "kill", "running", "paused")
        self.kill(node)
        self._ended[node] = "killed"

    async def stop_node(self, node: NodeId) -> None:
        self._require(node, "stop", "running")
        self.begin_stop(node)
        if not await self.wait_for_exit(node, TIMEOUT_S):
            raise LocalClusterError(f"node {node} has not stopped within {TIMEOUT_S:g} s")
        self._note_exits()
        self._ended[node] = "stopped"

    def pause_node(self, node: NodeId) -> None:
        self._require(node, "pause", "running")
        self.pause(node)

    def resume_node(self, node: NodeId) -> None:
        self._require(node, "resume", "paused")
        self.resume(node)

    def _note_exits(self) -> None:
        for node, reason in self.take_exits():
            self._ended[node] = f"down ({reason})"

    def _state(self, node: NodeId) -> str:
        if node not in self.running:
            self._note_exits()
            return self._ended.get(node, "not started")
        return "paused" if node in self.paused else "running"

    def _require(self, node: NodeId, action: str, *states: str) -> None:
        if (state := self._state(node)) not in states:
            raise RuntimeError(f"cannot {action} node {node}: it is {state}")

    # ------------------------------------------------------------------ links

    def cut_off(self, nodes: set[NodeId]) -> None:
        for proxy in self.proxies.between(nodes, set(self.nodes) - nodes):
            proxy.block()
        parts = (part for group in self._groups for part in (group & nodes, group - nodes))
        self._groups = [part for part in parts if part]

    def heal(self) -> None:
        super().heal()
        self._groups = [set(self.nodes)]

    # ------------------------------------------------------------------ the leader

    async def wait_for_leader(self, timeout_s: float) -> NodeStatus:
        """Waits until the working majority agrees on a leader within it, and returns its status.

        The nodes' reports alone are not enough, because they still name the old leader for a while
        after a fault.
        """
        try:
            return await poll(self._agreed_leader, timeout_s)
        except TimeoutError:
            raise LocalClusterError(
                f"the nodes have not agreed on a leader within {timeout_s:g} s: {self._faults()}"
            ) from None

    async def _agreed_leader(self) -> NodeStatus | None:
        nodes = sorted(self._majority())
        if not nodes:
            raise LocalClusterError(f"there can be no leader without a majority: {self._faults()}")
        statuses = dict(zip(nodes, await asyncio.gather(*map(self._status, nodes)), strict=True))
        leader = leader_among(list(statuses.values()))
        if leader is None:
            return None
        members = {member.id for member in leader.members}
        agree = all(
            status is not None and (status.leader, status.term) == (leader.id, leader.term)
            for node, status in statuses.items()
            if node in members
        )
        return leader if agree else None

    def _majority(self) -> set[NodeId]:
        """Returns the majority of nodes that work and can reach each other, or an empty set."""
        working = set(self.running) - set(self.paused)
        largest = max((group & working for group in self._groups), key=len)
        return largest if 2 * len(largest) > len(self.nodes) else set()

    async def _status(self, node: NodeId) -> NodeStatus | None:
        try:
            return await read_status(self.servers[node - 1], timeout_s=_STATUS_TIMEOUT_S)
        except AccessRefusedError as error:
            raise LocalClusterError(
                f"{error} The cluster is watched as the user `default`, without a password: leave "
                "that user as it is, and test logins with other users"
            ) from None
        except NoAnswerError:
            return None

    # ------------------------------------------------------------------ reports

    def log(self, node: NodeId) -> str:
        """Returns what a node has logged since the last `reset`."""
        try:
            with self.log_path(node).open("rb") as log:
                log.seek(self._log_starts.get(node, 0))
                return log.read().decode(errors="replace")
        except FileNotFoundError:  # it was never started
            return ""

    def describe(self, node: NodeId) -> str:
        (group,) = (group for group in self._groups if node in group)
        others = ", ".join(map(str, sorted(set(self.nodes) - group)))
        return f"node {node} is {self._state(node)}{others and f' and cut off from {others}'}"

    def _faults(self) -> str:
        return "; ".join(map(self.describe, self.nodes))


# ---------------------------------------------------------------------- cleaning

_COMMAND_TIMEOUT_S = 10.0
_OPEN_USER = (b"reset", b"on", b"nopass", b"~*", b"&*", b"+@all")
_DELETE_LASTING_KEYS = b"""for database = 0, 15 do
  redis.call('SELECT', database)
  for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', key) end
end"""


class _CleanState(NamedTuple):
    """The initial settings and users of a cluster. The methods may raise `NoAnswerError`."""

    settings: dict[str, dict[bytes, bytes]]
    """Each node's reply to `CONFIG GET *`, by client address."""
    users: list[bytes]
    """The result of `ACL LIST`."""

    @classmethod
    async def read(cls, servers: Sequence[str]) -> Self:
        """Reads the state of a cluster that no client has used yet."""
        settings, users = {}, []
        for server in servers:
            async with _connected(server) as node:
                await _call(node, b"FLUSHALL")  # the first write sets the default of `maxmemory`
                settings[server] = await _read_settings(node)
                users = await _call(node, b"ACL", b"LIST")
        return cls(settings, users)

    async def restore(self) -> None:
        """Closes all connections. Removes data, locks, feeds, code, users and stats."""
        async with contextlib.AsyncExitStack() as stack:
            nodes = [await stack.enter_async_context(_connected(at)) for at in self.settings]
            await self._restore_users(nodes[0])
            for node in nodes:
                await _call(node, b"CLIENT", b"KILL", b"SKIPME", b"YES")
            # Flush through every node. A node may still hold pending writes, and only a write sent
            # through the same node is guaranteed to run after them.
            for node, settings in zip(nodes, self.settings.values(), strict=True):
                await _call(node, b"FLUSHALL")
                await _restore_settings(node, settings)
            for stream, *_ in await _call(nodes[0], b"QUORATE.FEED", b"LIST"):
                await _call(nodes[0], b"QUORATE.FEED", b"DEL", stream)
            await _call(nodes[0], b"EVAL", _DELETE_LASTING_KEYS, b"0")
            await _call(nodes[0], b"SCRIPT", b"FLUSH")
            await _call(nodes[0], b"FUNCTION", b"FLUSH")
            for node in nodes:
                await _call(node, b"ACL", b"LOG", b"RESET")
                await _call(node, b"SLOWLOG", b"RESET")
                await _call(node, b"LATENCY", b"RESET")
                await _call(node, b"CONFIG", b"RESETSTAT")

    async def _restore_users(self, node: ServerConnection) -> None:
        if await _call(node, b"ACL", b"LIST") == self.users:
            return
        await _call(node, b"ACL", b"SETUSER", b"default", *_OPEN_USER)
        for name in await _call(node, b"ACL", b"USERS"):
            if name != b"default":
                await _call(node, b"ACL", b"DELUSER", name)


async def _restore_settings(node: ServerConnection, wanted: dict[bytes, bytes]) -> None:
    present = await _read_settings(node)
    for name, value in wanted.items():
        if present[name] != value:
            await _call(node, b"CONFIG", b"SET", name, value)


async def _read_settings(node: ServerConnection) -> dict[bytes, bytes]:
    reply = await _call(node, b"CONFIG", b"GET", b"*")
    return dict(zip(reply[::2], reply[1::2], strict=True))


@contextlib.asynccontextmanager
async def _connected(server: str) -> AsyncIterator[ServerConnection]:
    with contextlib.closing(
        ServerConnection(server, ANONYMOUS, timeout_s=_COMMAND_TIMEOUT_S)
    ) as node:
        await node.open()
        yield node


async def _call(node: ServerConnection, *command: bytes) -> Any:  # noqa: ANN401 - by command
    node.submit(*command)
    reply = await node.next_reply()
    if isinstance(reply, ErrorReply):
        raise NoAnswerError(f"{command[0].decode()} has failed: {reply}")
    return reply
