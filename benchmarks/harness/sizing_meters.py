"""Counts the bytes that a node has used so far: in its log, on its disk and on the network."""

import asyncio
import re
import subprocess
from pathlib import Path
from typing import NamedTuple

from quorate.cli.up.cluster import LocalCluster
from quorate.client.connection.ask import ask, read_status
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId

PACKET_HEADER_BYTES = 66
"""Ethernet, IPv4, and TCP with time stamps."""
TIMEOUT_S = 60.0


class Usage(NamedTuple):
    """Totals of a node.

    Attributes:
        entries: of its log, dropped ones included.
        log: the bytes of its live entries.
        written: the bytes that it has written to files, and to clients if it has any.
        sent: the bytes that it has sent to other nodes, with the headers of packets.
    """

    entries: int
    log: int
    written: int
    sent: int

    def since(self, before: Usage) -> Usage:
        return Usage(*(now - then for now, then in zip(self, before, strict=True)))


def memory_bytes(pid: int, field: str = "VmRSS") -> int:
    """Returns the resident memory of a process; with `VmHWM`, the most that it has had."""
    return 1024 * _field(f"/proc/{pid}/status", field)


def _field(path: str, name: str) -> int:
    return int(re.search(rf"^{name}:\s+(\d+)", Path(path).read_text(), re.MULTILINE)[1])


def _sent_to_peers(cluster: LocalCluster, pid: int) -> tuple[int, int]:
    """Returns the bytes and the packets that a process has sent to other nodes."""
    ports = [member.peer.rpartition(":")[2] for member in cluster.members]
    chosen = " or ".join(f"sport = :{port} or dport = :{port}" for port in ports)
    sockets = subprocess.check_output(["ss", "-tinpHO", chosen], text=True).splitlines()
    own = "\n".join(line for line in sockets if f"pid={pid}," in line)
    payload, packets = (
        sum(map(int, re.findall(rf" {name}:(\d+)", own))) for name in ("bytes_sent", "segs_out")
    )
    return payload, packets


async def status_of(cluster: LocalCluster, node: NodeId) -> NodeStatus:
    return await read_status(cluster.servers[node - 1], timeout_s=TIMEOUT_S)


async def usage_of(cluster: LocalCluster, node: NodeId) -> Usage:
    status, pid = await status_of(cluster, node), cluster.pid(node)
    payload, packets = _sent_to_peers(cluster, pid)
    # Not `write_bytes`: it counts a whole folio of the page cache, up to 2 MiB, for each sync.
    written = _field(f"/proc/{pid}/io", "wchar") - payload
    sent = payload + PACKET_HEADER_BYTES * packets
    return Usage(status.last_index, status.raft_state_bytes, written, sent)


async def take_snapshot(cluster: LocalCluster, node: NodeId) -> int:
    """Returns the size of a snapshot of all that the node has applied."""
    goal = (await status_of(cluster, node)).last_applied
    await ask(cluster.servers[node - 1], b"QUORATE.SNAPSHOT", timeout_s=TIMEOUT_S)
    while (status := await status_of(cluster, node)).snapshot_index < goal:  # noqa: ASYNC110 - another process
        await asyncio.sleep(0.1)
    return status.snapshot_bytes
