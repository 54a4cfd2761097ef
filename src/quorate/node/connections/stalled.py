"""Chooses the clients to evict: they take up memory that others need, and make no progress."""

from collections.abc import Iterator

from quorate.node.connections.connection import Connection
from quorate.node.connections.memory import ClientMemory


def stalled_connections(
    memory: ClientMemory, connections: dict[int, Connection], now: int
) -> Iterator[int]:
    """Yields the ids of connections to evict. The caller closes each before it takes the next."""
    if memory.preferred is not None and _is_held_up_by_node(connections[memory.preferred], memory):
        memory.excuse_preferred(now)
    yield from memory.take_evicted(now)
    # A read that is ready has no deadline, and waits for as long as its client does not read.
    # This needs no deadline either: a turn follows when other requests are answered.
    for connection_id in memory.stalled(now):
        if not memory.is_full_of_requests:
            return
        if connections[connection_id].pending_bytes:
            yield connection_id


def _is_held_up_by_node(connection: Connection, memory: ClientMemory) -> bool:
    """Whether a client cannot send more until its own requests, or those of others, are answered.

    That is no excuse for a client that does not read its replies.
    """
    return (
        connection.is_writable
        and not connection.closing
        and (bool(connection.unread) or connection.is_full or not memory.may_read(connection.id))
    )
