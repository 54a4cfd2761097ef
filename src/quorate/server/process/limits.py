"""Adapts a server to its process's limits on open files and memory.

The cgroup's memory limit may change while the server runs. The status, findings, allocator and
defragmentation adapt immediately. The client limits and the log size change only at a restart,
because lowering them would reject requests in progress. `maxmemory` is a cluster-wide setting, so
the node only reports when it no longer fits.
"""

import asyncio
import logging
import resource
from collections.abc import Callable

import msgspec

from quorate.cluster.peer_admission import MAX_NON_MEMBER_PEERS, MAX_PENDING_HANDSHAKES
from quorate.node.memory_plan import MemoryPlan
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import MAX_MEMBERS
from quorate.runtime.process import within_cgroup
from quorate.server.config import ServerConfig
from quorate.server.life.running_node import RunningNode
from quorate.server.ports.handshakes import MAX_TLS_HANDSHAKES, handshake_limit
from quorate.server.process.memory_tuning import reuse_memory_of_large_values
from quorate.server.web.port import http_connection_limit
from quorate.wire.resp_limits import MIB

FILES_PER_PEER = 3
"""One connection in each direction, and a second attempt at another address."""
OWN_FILES = 32
"""The log and its next segments, snapshots, listening sockets, the event loop."""
OTHER_FILES = (
    FILES_PER_PEER * (MAX_MEMBERS + MAX_NON_MEMBER_PEERS) + MAX_PENDING_HANDSHAKES + OWN_FILES
)
"""The file descriptors needed for everything except clients, in the largest possible cluster."""
FILES_PER_HTTP_CONNECTION = 3
"""Its own socket, the socket of a pending handshake, and one to a node that is being added."""

CHECK_MEMORY_S = 1.0

log = logging.getLogger("quorate")


def fit_open_files(
    settings: NodeSettings, *, tls_ports: int = 0, has_http: bool = False
) -> NodeSettings:
    """Raises the open file limit, and lowers the client limit if that is not enough.

    Otherwise clients could take the last file descriptor, which is needed for the next log segment
    or a peer connection. If the open file limit is very low, clients get half of the descriptors.
    The other half is enough for the peers of a small cluster.
    """
    limits = settings.limits
    http_files = FILES_PER_HTTP_CONNECTION * http_connection_limit() if has_http else 0
    wanted = limits.max_connections + OTHER_FILES + http_files + tls_ports * MAX_TLS_HANDSHAKES
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return settings
    allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    free = allowed - http_files - tls_ports * handshake_limit()
    connections = max(free - OTHER_FILES, free // 2)
    if connections >= limits.max_connections:
        return settings
    log.warning(
        "at most %d clients may connect, not %d: this process may open only %d files. Raise "
        "that limit (`ulimit -Hn`, LimitNOFILE= in a unit file)",
        connections,
        limits.max_connections,
        allowed,
    )
    limits = msgspec.structs.replace(limits, max_connections=connections)
    return msgspec.structs.replace(settings, limits=limits)


class MemoryLimit:
    """Tracks the process's current memory limit."""

    def __init__(self, config: ServerConfig, read_cgroup_limit: Callable[[], int | None]) -> None:
        self._config = config
        self._read = read_cgroup_limit
        self._memory = config.memory
        self._cgroup = self._last_read = read_cgroup_limit()

    async def follow(self, running: RunningNode) -> None:
        """Reports the current limit and every change to the node, until cancelled."""
        while True:
            size = self._memory.size
            if self._config.settings.levels.highest > 1:
                reuse_memory_of_large_values(size)
            running.node.memory_changed(size)
            running.links.memory_changed(size)
            while self._memory.size == size:
                await asyncio.sleep(CHECK_MEMORY_S)
                self._check()
            log.log(
                logging.WARNING if self._memory.size < size else logging.INFO,
                "this node may now use %d MiB of memory (%s) instead of %d, which is enough for a "
                "maxmemory of %dmb at the latest feature level; a restart adjusts its other limits",
                self._memory.size // MIB,
                self._memory.source,
                size // MIB,
                MemoryPlan(self._memory.size).max_memory // MIB,
            )

    def _check(self) -> None:
        before, self._last_read = self._last_read, self._read()
        # A briefly unreadable file looks like no limit, so require two equal readings in a row.
        if before == self._last_read != self._cgroup:
            self._cgroup = self._last_read
            self._memory = within_cgroup(self._config.most_memory, self._cgroup)
