"""Findings about memory and the other limits."""

from collections.abc import Iterator

from quorate.kv.collection import COLLECTIONS_LEVEL
from quorate.node.findings.definition import Family, Occurrence
from quorate.node.memory_plan import MemoryPlan
from quorate.node.status import NodeStatus
from quorate.wire.resp_limits import MIB

LIMITS = Family()

_MEMORY_TOLERANCE = 1.1
"""Machines of one size differ a little in the memory that they report."""


@LIMITS.finding(
    "memory-unprotected",
    "warning",
    cause="`maxmemory` is missing or too high, so writes can fill the node's memory and end it",
    action="lower it with `CONFIG SET maxmemory`, or give the node more memory",
)
def _memory_unprotected(status: NodeStatus) -> Iterator[Occurrence]:
    safe, limit = MemoryPlan(status.memory_bytes).max_memory, status.max_memory
    # A cluster without data and without a limit may be new, and about to get one.
    is_safe = limit <= safe * _MEMORY_TOLERANCE if limit else not status.data_bytes
    if is_safe or not status.memory_bytes or status.is_replaying:
        return
    cause = f"maxmemory is {limit // MIB}mb" if limit else "the cluster has no maxmemory"
    first = "raise the cluster's level, then " if status.level < COLLECTIONS_LEVEL else ""
    other = ", or give the node more memory" if limit or status.data_bytes > safe else ""
    yield Occurrence(
        f"writes can fill its {status.memory_bytes // MIB} MiB and end it, because {cause}",
        action=f"{first}run `CONFIG SET maxmemory {safe // MIB}mb`{other}",
    )
