"""The cluster under `quorate torture`: injects and repairs process and disk faults.

It also records unexpected exits and each node's peak resource usage.
"""

import asyncio
import contextlib
import re
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

import msgspec

from quorate.cli.up.cluster import QUORATE, poll
from quorate.client.connection.ask import NoAnswerError, ask
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId
from quorate.testing.proxies import ProxiedCluster
from quorate.verification.torture.faulty_disk import DiskControl, DiskFaults, ReportedSpace

MAX_RAFT_STATE = "256KiB"
"""A small limit, so that nodes take snapshots often and need them after a restart."""
MAX_MEMORY_BYTES = 512 * 1024 * 1024
MAX_OPEN_FILES = 200

RECOVERY_TIMEOUT_S = 30.0
"""The time that a repaired node may take to start serving, provided that a majority is serving."""
REJOIN_TIMEOUT_S = 40
_REJOIN_ATTEMPTS = 3
_REJOIN_EXIT_TIMEOUT_S = REJOIN_TIMEOUT_S + 20
_STOP_TIMEOUT_S = 20.0
_FULL_DISK_EXIT_TIMEOUT_S = 2.0
_STATUS_TIMEOUT_S = 1.0

# The expected exit of a node after SIGTERM, and after a disk fault.
_NORMAL_EXIT = "exit status 0: "
_DISK_FAULT_EXIT = "exit status 1: quorate: error: (no space left|the disk failed) to "


class NotRecoveredError(Exception):
    """A repaired node did not start serving in time."""


class ProcessUsage(msgspec.Struct, frozen=True):
    """A node's peak resource usage across all its restarts."""

    node: NodeId
    memory_bytes: int
    """Resident memory."""
    open_files: int
    """Open files, sockets included."""

    @property
    def is_within_limits(self) -> bool:
        return self.memory_bytes <= MAX_MEMORY_BYTES and self.open_files <= MAX_OPEN_FILES

    @classmethod
    def read(cls, node: NodeId, pid: int) -> Self | None:
        """Reads a process's usage. Returns None if it has exited or there is no `/proc`."""
        process = Path(f"/proc/{pid}")
        try:
            status = (process / "status").read_text()
            files = len(list((process / "fd").iterdir()))
        except FileNotFoundError, ProcessLookupError:
            return None
        memory = [line.split()[1] for line in status.splitlines() if line.startswith("VmHWM:")]
        return cls(node, int(memory[0]) * 1024, files) if memory else None


class ClusterUnderTest(ProxiedCluster):
    """Nodes as real processes, with disks that can fail and proxies between them."""

    def __init__(self, directory: Path, *, nodes: int, program: Sequence[str]) -> None:
        options = ("--max-raft-state", MAX_RAFT_STATE)
        super().__init__(directory, nodes=nodes, program=program, serve_options=options)
        self.errors: list[str] = []
        """Descriptions of incorrect node behaviour, such as an unexpected exit."""
        self.usage: dict[NodeId, ProcessUsage] = {}
        """Each node's peak usage, measured before every kill and stop."""
        self._disks = {node: DiskControl(self.data_dir(node)) for node in self.nodes}
        self._expected_exits: dict[NodeId, str] = {}
        self._without_data: set[NodeId] = set()

    async def found(self) -> None:
        """Starts proxies and nodes, and waits until they serve."""
        await self.open_proxies()
        self.start()
        await self.wait_until_serving(RECOVERY_TIMEOUT_S)

    @property
    def nodes_without_data(self) -> list[NodeId]:
        """The nodes that have lost their data and have not rejoined yet."""
        return sorted(self._without_data)

    # ------------------------------------------------------------------ faults

    def kill(self, *nodes: NodeId) -> None:
        """Kills each given node that is running, after measuring its resource usage."""
        self.check_exits()
        running = [node for node in nodes if node in self.running]
        for node in running:
            self._measure_usage(node)
        super().kill(*running)

    async def stop_node(self, node: NodeId) -> None:
        """Sends SIGTERM, and waits for the exit."""
        if node in self.running:
            self._measure_usage(node)
            self._expected_exits[node] = _NORMAL_EXIT
            self.begin_stop(node)
            if not await self.wait_for_exit(node, _STOP_TIMEOUT_S):
                self.errors.append(
                    f"node {node} is still running {_STOP_TIMEOUT_S:g} s after SIGTERM"
                )
                self.kill(node)
            del self._expected_exits[node]

    def set_disk_faults(self, node: NodeId, faults: DiskFaults) -> None:
        self._disks[node].set_faults(faults)
        if faults.syncs_fail or faults.free_space is not ReportedSpace.NORMAL:
            self._expected_exits[node] = _DISK_FAULT_EXIT

    async def wait_for_exit(self, node: NodeId, timeout_s: float) -> bool:
        """Waits for the node to exit, and records the exit if it was unexpected."""
        if has_ended := await super().wait_for_exit(node, timeout_s):
            self.check_exits()
        return has_ended

    def delete_data(self, node: NodeId) -> None:
        """Kills a node and deletes its data."""
        self.kill(node)
        shutil.rmtree(self.data_dir(node))
        self._without_data.add(node)

    async def transfer_leadership(self) -> bool:
        """Asks the leader to transfer its leadership. Returns whether it has agreed."""
        leader = await self.leader()
        if leader is None:
            return False
        command = (b"QUORATE.MEMBER", b"TRANSFER")
        with contextlib.suppress(NoAnswerError):
            reply = await ask(leader.client_address, *command, timeout_s=_STATUS_TIMEOUT_S)
            return reply == b"OK"
        return False

    def _measure_usage(self, node: NodeId) -> None:
        usage = ProcessUsage.read(node, self.pid(node))
        if usage is not None:
            former = self.usage.get(node, usage)
            self.usage[node] = ProcessUsage(
                node,
                max(usage.memory_bytes, former.memory_bytes),
                max(usage.open_files, former.open_files),
            )

    # ------------------------------------------------------------------ repairs

    def start_if_down(self, node: NodeId) -> None:
        self.check_exits()
        if node not in self.running:
            disk = self._disks[node]
            disk.clear_failure()
            if disk.faults == DiskFaults():
                self._expected_exits.pop(node, None)
            self.start_node(node, join=node in self._without_data)

    async def recover_node(self, node: NodeId) -> None:
        """Starts a node if necessary, and waits until it is a voter and follows a leader.

        A node without data rejoins the cluster first.

        Raises:
            NotRecoveredError: it takes too long.
        """
        self.start_if_down(node)
        if node in self._without_data:
            await self._rejoin(node)
            self._without_data.discard(node)
        await self._wait_for_status(node, _has_recovered)

    async def repair_disk(self, node: NodeId) -> None:
        """Clears a disk's faults. If a disk operation has failed, waits for the node to exit.

        A node whose files could not grow may keep running, because the failure may have affected
        only a snapshot or the preallocation of space.
        """
        disk = self._disks[node]
        faults, has_failed = disk.faults, disk.has_failed
        disk.set_faults(DiskFaults())
        if not has_failed:
            return
        if faults.free_space is ReportedSpace.NO_GROWTH:
            await self.wait_for_exit(node, _FULL_DISK_EXIT_TIMEOUT_S)
        elif not await self.wait_for_exit(node, _STOP_TIMEOUT_S):
            self.errors.append(f"node {node} is still running after its disk failed")

    async def repair_all(self) -> None:
        """Repairs all faults, and waits until all nodes have recovered.

        Raises:
            NotRecoveredError: a node takes too long.
        """
        self.heal()
        for node in self.nodes:
            await self.repair_disk(node)
        self.resume(*self.paused)
        for node in self.nodes:
            self.start_if_down(node)
        for node in self.nodes:
            await self.recover_node(node)

    def check_exits(self) -> None:
        """Records an error for each node that has exited unexpectedly."""
        for node_exit in self.take_exits():
            expected = self._expected_exits.get(node_exit.node)
            if expected is None or not re.match(expected, node_exit.reason):
                self.errors.append(f"node {node_exit.node} has ended: {node_exit.reason}")

    async def _wait_for_status(
        self, node: NodeId, is_reached: Callable[[NodeStatus | None], bool]
    ) -> None:
        """Waits until the node's status satisfies `is_reached`. Restarts the node if it exits."""

        async def check() -> bool:
            if is_reached(await self.status(node)):
                return True
            self.start_if_down(node)
            return False

        try:
            await poll(check, RECOVERY_TIMEOUT_S)
        except TimeoutError as error:
            raise NotRecoveredError(
                f"node {node} has not recovered within {RECOVERY_TIMEOUT_S:g} s"
            ) from error

    async def _rejoin(self, node: NodeId) -> None:
        """Rejoins a node that lost its data, retrying a few times as an operator would."""
        for attempt in range(1, _REJOIN_ATTEMPTS + 1):
            await self._wait_for_status(node, lambda status: status is not None)
            try:
                await self._run_rejoin_command(node)
            except NotRecoveredError:
                if attempt == _REJOIN_ATTEMPTS:
                    raise
            else:
                return

    async def _run_rejoin_command(self, node: NodeId) -> None:
        client = self.servers[self.nodes.index(node)]
        others = [server for server in self.servers if server != client]
        command = [*QUORATE, "member", "rejoin", client, "--servers", ",".join(others)]
        process = await asyncio.create_subprocess_exec(
            *command,
            "--timeout",
            str(REJOIN_TIMEOUT_S),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            async with asyncio.timeout(_REJOIN_EXIT_TIMEOUT_S):
                output, _ = await process.communicate()
        except TimeoutError:
            process.kill()
            error = (
                f"`quorate member rejoin` of node {node} is still running after "
                f"{_REJOIN_EXIT_TIMEOUT_S} s"
            )
            self.errors.append(error)
            raise NotRecoveredError(error) from None
        if process.returncode != 0:
            raise NotRecoveredError(f"node {node} could not rejoin: {output.decode().strip()}")


def _has_recovered(status: NodeStatus | None) -> bool:
    if status is None or status.leader is None or status.snapshot_is_lost:
        return False
    return any(member.id == status.id and member.votes for member in status.members)
