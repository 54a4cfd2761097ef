"""Quorate itself, from this checkout or from another."""

import asyncio
import contextlib
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.harness.cluster_watch import Stall, read_stalls
from benchmarks.harness.systems.system import System, process_cpu_s

from quorate.cli.up.cluster import QUORATE, LocalCluster
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId


class Quorate(System):
    """Nodes as `quorate up` runs them.

    Args:
        directory: for data and logs; deleted at the end.
        nodes: the number of nodes.
        serve_options: additional options of `quorate serve`.
        program: replaces this checkout's `quorate` command.
    """

    name = "Quorate"
    is_secure = False

    def __init__(
        self,
        directory: Path,
        nodes: int = 3,
        *,
        serve_options: Sequence[str] = (),
        program: Sequence[str] = QUORATE,
    ) -> None:
        super().__init__(directory)
        self._nodes = nodes
        self._serve_options = serve_options
        self._program = program

    def version(self) -> str:
        command = [*self._program, "--version"]
        return subprocess.run(command, capture_output=True, check=True, text=True).stdout.strip()

    def start(self) -> None:
        self.cluster = LocalCluster.create(
            self.directory / "cluster",
            nodes=self._nodes,
            serve_options=self._serve_options,
            program=self._program,
            secure=self.is_secure,
        )
        if self.is_secure:
            self.access, self.ca = self.cluster.access, self.cluster.tls_dir / "ca.crt"
        self.cluster.start()
        self.find_leader()

    def find_leader(self) -> None:
        leader = asyncio.run(self.cluster.wait_until_serving())
        self._servers = sorted(self.cluster.servers, key=lambda s: s != leader.client_address)

    @property
    def pids(self) -> list[int]:
        return [self.cluster.pid(node) for node in self.cluster.running]

    @property
    def leader_cpu_s(self) -> float:
        return process_cpu_s(self.pid_at(self.servers[0]))

    def pid_at(self, server: str) -> int:
        return self.cluster.pid(self._node_at(server))

    def kill_leader(self) -> None:
        self.find_leader()
        self.cluster.kill(self._node_at(self.servers[0]))

    @contextlib.contextmanager
    def killed(self, server: str) -> Iterator[None]:
        self.cluster.kill(self._node_at(server))
        yield
        self.cluster.start_node(self._node_at(server))
        self._wait_until(lambda: len(asyncio.run(self.statuses())) == self._nodes)
        self.find_leader()

    def _node_at(self, server: str) -> NodeId:
        return next(member.id for member in self.cluster.members if member.client == server)

    async def statuses(self) -> list[NodeStatus]:
        """Returns the statuses of all nodes that answer."""
        return [status for status in await self.cluster.statuses() if status is not None]

    def stalls(self) -> list[Stall]:
        """Returns those of all nodes, if their program is `watched_server`."""
        nodes = (member.id for member in self.cluster.members)
        return [stall for node in nodes for stall in read_stalls(self.cluster, node)]

    def stop(self) -> None:
        self.cluster.stop()


class SecureQuorate(Quorate):
    """With TLS for clients and between the nodes, and a password."""

    name = "Quorate with TLS"
    is_secure = True
