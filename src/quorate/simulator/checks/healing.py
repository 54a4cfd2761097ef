"""Checks that a cluster has fully recovered after the faults of a run have ended.

1. All members are running, have fsynced and applied the same short log, and report no findings.
   Each `describe_` function returns the remaining problem, or "" if there is none.
2. An idle node holds little besides its state, log and sessions. Leftover replies or pending
   requests would be a memory leak, so the check counts all objects reachable from the node.
"""

import gc
import random
from collections import deque
from collections.abc import Iterable
from functools import cache
from itertools import starmap
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType

from quorate.kv.definitions.definition import Definition
from quorate.node.findings.catalogue import findings_of
from quorate.node.findings.cluster import CLUSTER
from quorate.node.findings.disk import DISK
from quorate.node.node import Node
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.ready import DurableState
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.session import Session
from quorate.replica.settings import NEVER
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import InvariantError
from quorate.storage.identity import Identity

_HEALED = {finding.name for finding in (*CLUSTER.findings, *DISK.findings)}
_MIN_RAFT_STATE = 256
"""Term, vote and an entry without data take fewer bytes than this."""


class CatchingUp:
    """Tracks the time that members spend on old entries, which does not count as healing time.

    The slowest settings send one entry per message and pause within each entry. So each entry is
    allowed the time of one fsync and one slice, but only once per member.

    Args:
        committed: the index of the last old entry.
        sync_us: the longest normal duration of an fsync.
    """

    def __init__(self, committed: int, sync_us: int) -> None:
        self.time_us = 0
        self._committed = committed
        self._sync_us = sync_us
        self._reached: dict[NodeId, int] = {}
        self._observed_at = 0

    def observe(self, members: Iterable[SimulatedServer], waited_us: int) -> None:
        """Credits time for the members' progress, up to the time since the last call."""
        allowed_us = 0
        for server in members:
            if server.node is not None:
                applied = min(server.node.state.last_applied, self._committed)
                gained = applied - self._reached.setdefault(server.id, applied)
                if gained > 0:
                    self._reached[server.id] = applied
                    allowed_us = max(allowed_us, gained * (self._sync_us + server.slice_us))
        self.time_us += min(allowed_us, waited_us - self._observed_at)
        self._observed_at = waited_us


def describe_down(servers: Iterable[SimulatedServer]) -> str:
    """Returns which server is down, and why."""
    down = (server for server in servers if server.node is None)
    return next((f"node {server.id} is down: {server.failure}" for server in down), "")


def describe_lag(members: Iterable[SimulatedServer], max_raft_state: int) -> str:
    """Returns which running member still has work to do on its log, or reports a finding."""
    applied: set[int] = set()
    for server in members:
        assert server.node is not None
        # Equal indexes are not enough: after a restart, all members may be equally far behind.
        if not server.has_applied_all:
            return f"node {server.id} has not applied its whole log"
        if server.raft.durable_index < server.raft.last_index:
            return f"node {server.id} has not synced its whole log"
        applied.add(server.node.state.last_applied)
        size = server.node.status().raft_state_bytes
        if max_raft_state != NEVER and size > 2 * max_raft_state + _MIN_RAFT_STATE:
            return f"the log of node {server.id} has {size} bytes"
        if alarm := _describe_alarm(server.node.status()):
            return alarm
    return "the logs differ in length" if len(applied) > 1 else ""


def _describe_alarm(status: NodeStatus) -> str:
    """Describes a finding that should have cleared when the cluster healed."""
    voters = sum(member.votes for member in status.members)
    for finding in findings_of(status):
        if finding.name in _HEALED and not (finding.name == "no-spare-voter" and voters < 3):
            return f"node {status.id} reports {finding.name}: {finding.cause}"
    return ""


# ---------------------------------------------------------------------- memory

_SHARED = (type, ModuleType, FunctionType, BuiltinFunctionType, MethodType, CodeType, Definition)
"""The types that the object count does not follow.

Code and command definitions do not grow, and a bound method would lead into the simulator.
"""

_OBJECTS_AFTER_USE = 240
"""The extra objects in a used node: mostly numbers, such as counters that no longer share 0."""
_OBJECTS_PER_CLIENT = 23
_OBJECTS_PER_PEER = 11
_OBJECTS_PER_ENTRY = 2
_OBJECTS_PER_SESSION = 16
"""The objects in a session, including its stored replies. An idle Clerk has one or two replies."""
_OBJECTS_PER_MEMBER = 4
"""The objects for each member listed in a configuration in the log."""
_OBJECTS_PER_KEY = 3
_SHORT_BATCH_WRITES = 16
"""The replies to this many writes, of four objects each, fit well within `_OBJECTS_AFTER_USE`."""


def check_memory(node_id: NodeId, node: Node, *, keys: int, clients: int) -> None:
    """Raises `InvariantError` if an idle node holds too much for this many keys and clients."""
    raft, sessions = node.raft, node.state.sessions
    entries = [raft.entry_at(at) for at in range(raft.log_start.index + 1, raft.last_index + 1)]
    changes = [entry.configuration for entry in entries if entry.configuration is not None]
    named = sum(len(change.members) + len(change.removed) for change in changes)
    allowed = (
        _objects_of_new_node()
        + _OBJECTS_AFTER_USE
        + _OBJECTS_PER_CLIENT * clients
        + _OBJECTS_PER_PEER * (len(node.status().members) - 1)
        + _OBJECTS_PER_ENTRY * len(entries)
        + _OBJECTS_PER_MEMBER * named
        + _OBJECTS_PER_SESSION * sessions
        + _OBJECTS_PER_KEY * keys
    )
    objects = len(_reachable_from(node))
    if objects > allowed:
        raise InvariantError(
            f"node {node_id} is idle, has {len(entries)} entries in its log and {sessions} "
            f"sessions, and holds {objects} objects, not {allowed} at most"
        )


def holds_long_batch(node: Node) -> bool:
    """Whether the unacknowledged writes of some node's session may fail `check_memory`."""
    return any(
        isinstance(held, Session)
        and held.is_ordered
        and held.last_seq - held.acked > _SHORT_BATCH_WRITES
        for held in _reachable_from(node)
    )


@cache
def _objects_of_new_node() -> int:
    identity = Identity(cluster_id="", node=NodeId(1), data_id="", members=())
    blank = DurableState(0, None, SnapshotMetadata(0, 0, 0, Configuration(())))
    return len(_reachable_from(Node(identity, durable=blank, rng=random.Random(0), now=0)))


def _reachable_from(node: Node) -> list[object]:
    """Returns the objects that can be reached from a node, apart from code."""
    seen: dict[int, object] = {}
    to_visit: list[object] = [node]
    while to_visit:
        visited = to_visit.pop()
        if id(visited) in seen or isinstance(visited, _SHARED):
            continue
        seen[id(visited)] = visited
        to_visit.extend(_held_by(visited))
    return list(seen.values())


def _held_by(holder: object) -> list[object]:
    """Returns the objects that `holder` references and that could be a leak.

    Numbers in a bounded queue are a history and are skipped. For example, after hundreds of lost
    messages, `RemoteCalls` remembers the ids of hundreds of proposals.
    """
    if isinstance(holder, deque) and holder.maxlen is not None:
        return [item for item in holder if not _is_numeric(item)]
    if isinstance(holder, dict) and all(starmap(_is_command_by_name, holder.items())):
        return []  # a table of commands, which all nodes share
    return gc.get_referents(holder)


def _is_numeric(item: object) -> bool:
    parts = item if type(item) is tuple else (item,)
    return all(isinstance(part, int) for part in parts)


def _is_command_by_name(key: object, value: object) -> bool:
    return isinstance(value, Definition) and key == value.name.upper().encode()
