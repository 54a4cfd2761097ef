"""Follows the limit of a server's cgroup, which may change while the server runs.

Status, findings, the allocator and defragmentation follow at once. The limits for clients and the
size of the log stay until a restart: lowering them would refuse requests that are under way.
`maxmemory` is the cluster's, so the node only reports when it no longer fits.
"""

import asyncio
import logging
from collections.abc import Callable

from quorate.node.memory_plan import MemoryPlan
from quorate.runtime.memory import within_cgroup
from quorate.server.config import ServerConfig
from quorate.server.process.memory_tuning import reuse_memory_of_large_values
from quorate.server.running_node import RunningNode
from quorate.wire.resp_limits import MIB

CHECK_PERIOD_S = 1.0

log = logging.getLogger("quorate")


class MemoryLimit:
    """The memory that the process may use now.

    Args:
        config: has the memory at the start.
        read_cgroup_limit: see `ServerEnvironment`.
    """

    def __init__(self, config: ServerConfig, read_cgroup_limit: Callable[[], int | None]) -> None:
        self._config = config
        self._read = read_cgroup_limit
        self._memory = config.memory
        self._cgroup = self._last_read = read_cgroup_limit()

    async def follow(self, running: RunningNode) -> None:
        """Tells a node the present limit, and each new one, until it is cancelled."""
        while True:
            size = self._memory.size
            if self._config.settings.levels.highest > 1:
                reuse_memory_of_large_values(size)
            running.node.memory_changed(size)
            running.links.memory_changed(size)
            while self._memory.size == size:
                await asyncio.sleep(CHECK_PERIOD_S)
                self._check()
            log.log(
                logging.WARNING if self._memory.size < size else logging.INFO,
                "it may now use %d MiB of memory (%s) instead of %d, which is enough for a "
                "maxmemory of %dmb; a restart adjusts its other limits",
                self._memory.size // MIB,
                self._memory.source,
                size // MIB,
                MemoryPlan(self._memory.size).max_memory // MIB,
            )

    def _check(self) -> None:
        before, self._last_read = self._last_read, self._read()
        # A file that cannot be opened for a moment looks like no limit, so a change has to last.
        if before == self._last_read != self._cgroup:
            self._cgroup = self._last_read
            self._memory = within_cgroup(self._config.most_memory, self._cgroup)
