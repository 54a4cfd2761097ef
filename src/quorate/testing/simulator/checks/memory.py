"""A check for memory leaks: an idle node holds little besides its state, log and sessions.

Replies, tickets or waiting calls that an idle node still holds would be a leak. So all objects that
can be reached from it are counted.
"""

import gc
from collections import deque
from itertools import starmap
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType

from quorate.kv.table.definition import Definition
from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.testing.simulator.errors import InvariantError

_SHARED = (type, ModuleType, FunctionType, BuiltinFunctionType, MethodType, CodeType, Definition)
"""Types of objects that are not followed: code and the definitions of commands do not grow, and a
method would lead to the simulator."""

_OBJECTS = 1190
"""A node without entries and sessions holds about 940, and a leader up to 150 more."""
_OBJECTS_PER_ENTRY = 2
_OBJECTS_PER_SESSION = 16
"""With its stored replies; an idle Clerk has one or two."""
_OBJECTS_PER_MEMBER = 4
"""For each member that a configuration in the log names."""
_OBJECTS_PER_KEY = 3


def check_memory(node_id: NodeId, node: Node, *, keys: int) -> None:
    """Checks that an idle node holds little besides its log, its state and its sessions.

    Args:
        node_id: names it in the error.
        node: the node to check.
        keys: how many keys its table has at most.

    Raises:
        InvariantError: it holds more.
    """
    raft, sessions = node.raft, node.state.sessions
    entries = [raft.entry_at(at) for at in range(raft.log_start.index + 1, raft.last_index + 1)]
    changes = [entry.configuration for entry in entries if entry.configuration is not None]
    named = sum(len(change.members) + len(change.removed) for change in changes)
    allowed = (
        _OBJECTS
        + _OBJECTS_PER_ENTRY * len(entries)
        + _OBJECTS_PER_MEMBER * named
        + _OBJECTS_PER_SESSION * sessions
        + _OBJECTS_PER_KEY * keys
    )
    objects = _count_objects(node)
    if objects > allowed:
        raise InvariantError(
            f"node {node_id} is idle, has {len(entries)} entries in its log and {sessions} "
            f"sessions, and holds {objects} objects, not {allowed} at most"
        )


def _count_objects(node: Node) -> int:
    """Returns how many objects can be reached from a node, apart from code."""
    seen: set[int] = set()
    to_visit: list[object] = [node]
    while to_visit:
        visited = to_visit.pop()
        if id(visited) in seen or isinstance(visited, _SHARED):
            continue
        seen.add(id(visited))
        to_visit.extend(_held_by(visited))
    return len(seen)


def _held_by(holder: object) -> list[object]:
    """Leaves out the numbers in a queue with a maximum length: they are a history, not a leak.

    After hundreds of lost messages, `RemoteCalls` remembers the ids of hundreds of proposals.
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
