"""The ids of connections, which begin with the id of their node.

Behind a balancer, a client may learn an id on one node and use it on another, as in `CLIENT
TRACKING ... REDIRECT`. There it must not name the connection of some other client.
"""

_IDS_PER_NODE = 10**10
_NODES = 100_000
"""Keeps the ids below 2**53, which is the largest exact integer of JavaScript."""


def first_connection_id(node: int) -> int:
    return node % _NODES * _IDS_PER_NODE + 1


def is_connection_of(node: int, connection_id: int) -> bool:
    """Whether a node would give out this id."""
    return 0 <= connection_id - first_connection_id(node) < _IDS_PER_NODE
