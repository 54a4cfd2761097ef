"""Warns of a node that the cluster's `maxmemory` does not protect: in `explain`, and in its log."""

import asyncio
import contextlib
import logging
from collections.abc import Iterator

from quorate.kv.collection import COLLECTIONS_LEVEL
from quorate.node.memory_plan import MemoryPlan
from quorate.node.node import Node
from quorate.node.status import NodeStatus
from quorate.runtime.process_setup import report_failure
from quorate.wire.resp_limits import MIB

_PERIOD_S = 2.0
_TOLERANCE = 1.1
"""Machines of one size differ a little in the memory that they report."""

log = logging.getLogger("quorate")


def memory_warning(status: NodeStatus) -> str:
    """Says that writes could fill the node's memory, and what to do; empty if they cannot.

    A cluster without data and without a limit may be new, and about to get one.
    """
    safe, limit = MemoryPlan(status.memory_bytes).max_memory, status.max_memory
    is_safe = limit <= safe * _TOLERANCE if limit else not status.data_bytes
    if is_safe or not status.memory_bytes:
        return ""
    cause = f"maxmemory is {limit // MIB}mb" if limit else "the cluster has no maxmemory"
    first = "raise the cluster's level, then " if status.level < COLLECTIONS_LEVEL else ""
    other = ", or give the node more memory" if limit or status.data_bytes > safe else ""
    return (
        f"writes can fill the {status.memory_bytes // MIB} MiB of node {status.id} and end it, "
        f"because {cause}: {first}run `CONFIG SET maxmemory {safe // MIB}mb`{other}"
    )


@contextlib.contextmanager
def logging_memory_warnings(node: Node) -> Iterator[None]:
    """Logs the node's warning whenever it has changed."""
    watching = asyncio.create_task(_watch(node))
    watching.add_done_callback(report_failure)
    try:
        yield
    finally:
        watching.cancel()


async def _watch(node: Node) -> None:
    logged, index_at_start = "", node.raft.last_index
    while True:
        await asyncio.sleep(_PERIOD_S)
        status = node.status()
        if status.last_applied >= index_at_start:  # or a later entry may set the limit
            warning = memory_warning(status)
            if warning and warning != logged:
                log.warning(warning)
            logged = warning
