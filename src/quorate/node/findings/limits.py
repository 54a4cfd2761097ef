"""Detects problems (*findings*) with memory, other limits, and the slower interpreted build."""

from collections.abc import Iterator

from quorate.node.calls.refusals import advice_on
from quorate.node.findings.definition import FindingFamily, Occurrence, format_count
from quorate.node.memory_plan import MemoryPlan
from quorate.protocol.addresses import is_loopback
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeInfo, NodeStatus
from quorate.wire.resp_limits import MIB

LIMITS = FindingFamily()

_NEARLY_FULL = 0.9
MEMORY_TOLERANCE = 1.1
"""Machines of the same nominal size report slightly different amounts of memory."""


@LIMITS.finding(
    "memory-unprotected",
    "warning",
    cause="`maxmemory` is unset or too high, so writes can exhaust the node's memory and crash "
    "the node",
    action="set a lower limit with `CONFIG SET maxmemory`, or give the node more memory",
)
def _memory_unprotected(status: NodeStatus) -> Iterator[Occurrence]:
    safe, limit = MemoryPlan(status.memory_bytes).max_memory_at(status.level), status.max_memory
    # A cluster without data and without a limit may be new, and about to get one.
    is_safe = limit <= safe * MEMORY_TOLERANCE if limit else not status.data_bytes
    if is_safe or not status.memory_bytes or status.is_replaying:
        return
    cause = f"maxmemory is {limit // MIB}mb" if limit else "the cluster has no maxmemory"
    first = "raise the cluster's level, then " if status.level < Since.MAX_MEMORY else ""
    other = ", or give the node more memory" if limit or status.data_bytes > safe else ""
    yield Occurrence(
        f"writes can fill its {status.memory_bytes // MIB} MiB and crash it, because {cause}",
        action=f"{first}run `CONFIG SET maxmemory {safe // MIB}mb`{other}",
    )


@LIMITS.finding(
    "memory-lowered",
    "warning",
    cause="the node's memory limit was lowered while it was running, so its buffers and its log "
    "may not fit",
    action="restart the node, with a lower --memory if you set that option, or restore the "
    "previous limit",
)
def _memory_lowered(status: NodeStatus) -> Iterator[Occurrence]:
    if status.planned_memory_bytes > status.memory_bytes * MEMORY_TOLERANCE:
        yield Occurrence(
            f"its limits were sized for {status.planned_memory_bytes // MIB} MiB of memory, but "
            f"its cgroup now allows {status.memory_bytes // MIB} MiB"
        )


@LIMITS.finding(
    "near-maxmemory",
    "warning",
    cause="the data uses more than 90% of `maxmemory`, and no key can be evicted; above "
    "`maxmemory`, writes are rejected",
    action="remove keys or give them a time to live, or raise the limit with `CONFIG SET "
    "maxmemory` if every node has the memory",
)
def _near_maxmemory(status: NodeStatus) -> Iterator[Occurrence]:
    is_near = status.data_bytes > status.max_memory * _NEARLY_FULL > 0
    if is_near and not (status.can_evict or status.is_replaying):
        percent = 100 * status.data_bytes // status.max_memory
        yield Occurrence(f"the data takes {percent} % of maxmemory")


@LIMITS.finding(
    "memory-filling",
    "critical",
    cause="the node's process uses more than 90% of its available memory",
    action="give the node more memory, or remove keys and lower `maxmemory`",
    delay_s=5,
)
def _memory_filling(status: NodeStatus) -> Iterator[Occurrence]:
    if status.resident_bytes > status.memory_bytes * _NEARLY_FULL > 0:
        yield Occurrence(
            f"its process takes {status.resident_bytes // MIB} of the "
            f"{status.memory_bytes // MIB} MiB that it may use"
        )


@LIMITS.finding(
    "limit-reached",
    "warning",
    cause="the node has rejected a command because of a limit in the last 10 minutes",
    action="look for a stuck application; `quorate explain` shows the limit, command and client",
)
def _limit_reached(status: NodeStatus) -> Iterator[Occurrence]:
    for each in status.refusals:
        last = each.command.upper()
        if each.client:
            last = f"{last or 'one'} of {each.client}"
        yield Occurrence(
            f"it has refused {format_count(each.count, 'command')} at the limit `{each.limit}`"
            f"{last and f', last {last}'}",
            each.limit,
            advice_on(each.limit),
        )


@LIMITS.finding(
    "script-overrun",
    "warning",
    cause="a long-running script hit a limit and was rolled back, so its retries are stopped early",
    action="fix the script if it loops forever; otherwise raise `max-work-ms` or `maxmemory` with "
    "`CONFIG SET`, which also restores the script's full work limit",
)
def _script_overrun(status: NodeStatus) -> Iterator[Occurrence]:
    for each in status.overruns:
        call = f"{each.script} with the key {each.first_key!r}" if each.first_key else each.script
        yield Occurrence(
            f"the script {call} was rolled back after a long run, and will be stopped early for "
            f"{format_count(each.remaining_ms // 60_000 + 1, 'more minute')}",
            call,
        )


@LIMITS.finding(
    "connections-refused",
    "warning",
    cause="the node has rejected a client because of --max-connections in the last 10 minutes",
    action="use `CLIENT LIST` to find the application with many connections; if they are needed, "
    "raise --max-connections and the limit on open files",
)
def _connections_refused(status: NodeStatus) -> Iterator[Occurrence]:
    if count := status.refused_connections:
        yield Occurrence(f"it has refused {format_count(count, 'connection')} at --max-connections")


@LIMITS.finding(
    "core-interpreted",
    "warning",
    cause="the node listens beyond loopback, and its core is not compiled, so it is two to five "
    "times slower",
    action="in Quorate's source, run `make wheel` and install that wheel, or run "
    "`QUORATE_COMPILE=1 pip install --force-reinstall --no-deps .`; then restart the node, without "
    "QUORATE_COMPILE=0",
)
def _core_interpreted(status: NodeStatus) -> Iterator[Occurrence]:
    if should_be_compiled(status):
        yield Occurrence("its core is interpreted, which is two to five times slower")


def should_be_compiled(node: NodeInfo | NodeStatus) -> bool:
    """Whether a node is interpreted but listens beyond loopback, which suggests real use."""
    sockets = (*node.client_sockets, *node.peer_sockets)
    return node.build == "interpreted" and not all(map(is_loopback, sockets))
