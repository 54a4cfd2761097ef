"""Compares what a source's data needs with the nodes' memory and options.

For a new cluster, this gives the nodes' minimum memory and options. In an existing cluster, every
member is asked, because each has its own limits, and a client may reach any of them.
"""

from bisect import bisect_left
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

from quorate.client.connection.ask import parse_status
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.settings import ClusterSettings
from quorate.migration.check.report import CheckReport, in_mib
from quorate.migration.connection import CONNECT_TIMEOUT_S, ImportConnection, reason_of
from quorate.migration.target import Target
from quorate.node.limits import NodeLimits
from quorate.node.memory_plan import MemoryPlan
from quorate.node.settings import NodeSettings
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeStatus
from quorate.wire.resp_limits import MIB

_NODE_SIZES = range(256 * MIB, 2**50, 64 * MIB)


@dataclass
class Longest:
    """The longest items in the source. Lengths are in bytes."""

    name: bytes = b""
    value: int = 0
    """A string, member, field or library."""
    request: int = 0
    """A write that cannot be split, such as a stream entry with its key and all its fields."""
    popped: int = 0
    """A member or entry that a write can return, as `LPOP` and `XREADGROUP` do."""


def node_memory_for(*, data_bytes: int, value_bytes: int, level: int) -> int:
    """Returns the least node memory that is safe for this data and value length."""

    def is_enough(memory_bytes: int) -> bool:
        plan = MemoryPlan(memory_bytes)
        return plan.max_memory_at(level) >= data_bytes and plan.value_bytes >= value_bytes

    return _NODE_SIZES[bisect_left(_NODE_SIZES, 1, key=is_enough)]


def serve_options(longest: Longest) -> list[str]:
    """Returns the options that the data needs. `--memory` would only cap a larger machine."""
    options, defaults = [], NodeLimits()
    if longest.value > defaults.max_large_value_bytes:
        options.append(f"--max-value-bytes {-(-longest.value // MIB)}MiB")
    if len(longest.name) > defaults.max_key_bytes:
        options.append(f"--max-key-bytes {len(longest.name)}")
    return options


def check_nodes(target: Target, longest: Longest, peak_bytes: int, report: CheckReport) -> None:
    """Asks the given servers first, because the members' own addresses may be unreachable."""
    questions = [
        [b"QUORATE.STATUS"],
        [b"CONFIG", b"GET", b"proto-max-bulk-len"],
        [b"EXISTS", longest.name],
    ]
    members: dict[int, str] = {}
    checked: set[int] = set()

    def check(address: str) -> str | None:
        """Returns why the node could not be checked."""
        try:
            with closing(ImportConnection(address, target.access, CONNECT_TIMEOUT_S)) as node:
                reply, setting, probe = node.call(questions)
        except OSError as error:
            return reason_of(error)
        status = parse_status(reply) if isinstance(reply, bytes) else None
        if status is None or not isinstance(setting, list) or not setting:
            return "it does not show its status and settings"
        checked.add(status.id)
        members.update({member.id: member.client_address for member in status.members})
        if "exceeds maximum" in str(probe):
            report.problem(f"node {status.id} rejects the longest key: raise its --max-key-bytes")
        for problem in _problems(status, int(setting[1]), longest, peak_bytes):
            report.problem(problem)
        return None

    reasons = {address: check(address) for address in target.servers}
    if not checked:
        report.gap(f"the nodes' limits: {target.servers[0]}: {reasons[target.servers[0]]}")
    for member, address in sorted(members.items()):
        if member not in checked and (reason := reasons.get(address) or check(address)):
            report.gap(f"the limits of node {member} at {address}: {reason}")


def _problems(
    status: NodeStatus, value_bytes: int, longest: Longest, peak_bytes: int
) -> Iterator[str]:
    node, level = f"node {status.id}", status.level
    if longest.value > value_bytes:
        yield f"{node} rejects a value of {longest.value:,} bytes: raise its --max-value-bytes"
    if not status.memory_bytes:  # an early release, whose limits do not depend on its memory
        return
    safe = MemoryPlan(status.memory_bytes).max_memory_at(level)
    if peak_bytes > safe:
        yield (
            f"{node} can safely hold only {in_mib(safe)} of data: give it more memory, because the "
            f"data takes about {in_mib(peak_bytes)} at the source's peak"
        )
    settings = NodeSettings(limits=NodeLimits(max_large_value_bytes=value_bytes))
    plan = MemoryPlan(status.planned_memory_bytes or status.memory_bytes)
    limits = plan.fit(settings, {"max_value_bytes"}).limits.at_level(level)
    if longest.value <= value_bytes and longest.request > limits.large_request.max_request_bytes:
        yield f"{node} rejects a request of {in_mib(longest.request)}: give it more memory"
    # The status does not say whether `maxmemory` is the default, which lowers the reply limit.
    keyspace, is_default = Keyspace(), status.max_memory == safe
    keyspace.configure(
        ClusterSettings(
            max_memory=status.max_memory,
            is_max_memory_proposed=is_default,
            is_max_memory_fitted=is_default,
        )
    )
    if level >= Since.FITTED_MEMORY and longest.popped > keyspace.max_reply_bytes:
        yield (
            f"clients could not pop a member of {in_mib(longest.popped)}: raise maxmemory above "
            "four times that size"
        )
