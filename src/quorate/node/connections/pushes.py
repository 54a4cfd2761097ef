"""The pushes that wait for their clients, and their memory.

Many connections may share the bytes of one push, so the node counts those bytes once. A client that
falls too far behind loses its connection, never a single push: no client sees a gap.
"""

from collections import OrderedDict, deque
from typing import Final

from quorate.node.limits import NodeLimits

_PUSH_BYTES: Final = 120
"""The memory of a push beside its bytes."""
_REFERENCE_BYTES: Final = 10
"""The memory of a push in each queue."""
_DROPPED_AT_A_TIME: Final = 25_000
_DISCONNECT_COST: Final = 100
"""Closing a connection takes about as long as dropping this many pushes."""


class PushQueue:
    """The pushes of one connection, oldest first.

    Attributes:
        size: their memory, as if no other connection shared them.
    """

    def __init__(self) -> None:
        self.messages: deque[bytes] = deque()
        self.size = 0


class Pushes:
    """The queues of all connections of one node, by connection id. Attributes are read-only.

    Attributes:
        size: the memory of all queues.
        due: the connections that may be able to send pushes, in the order in which they are served.
        has_overflowed: whether `take_overflowed` has to be called.
    """

    def __init__(self, limits: NodeLimits) -> None:
        self.size = 0
        self.due: OrderedDict[int, None] = OrderedDict()
        self.has_overflowed = False
        self._connection_bytes = limits.connection_push_bytes
        self._node_bytes = limits.node_push_bytes
        self._queues: dict[int, PushQueue] = {}
        self._references: dict[int, int] = {}  # by the id of the bytes

    def set_limits(self, limits: NodeLimits) -> None:
        self._node_bytes = limits.node_push_bytes

    def size_of(self, connection: int) -> int:
        queue = self._queues.get(connection)
        return 0 if queue is None else queue.size

    def add(self, connection: int, message: bytes) -> None:
        queue = self._queues.get(connection)
        if queue is None:
            queue = self._queues[connection] = PushQueue()
        queue.messages.append(message)
        queue.size += _PUSH_BYTES + len(message)
        key = id(message)
        references = self._references.get(key, 0)
        self._references[key] = references + 1
        self.size += _REFERENCE_BYTES + (0 if references else _PUSH_BYTES + len(message))
        if self.size > self._node_bytes or self._is_behind(queue):
            self.has_overflowed = True

    def take(self, connection: int) -> bytes:
        """Removes and returns the oldest push of a connection."""
        queue = self._queues[connection]
        message = queue.messages.popleft()
        queue.size -= _PUSH_BYTES + len(message)
        if not queue.size:
            del self._queues[connection]
            self.due.pop(connection, None)
        key = id(message)
        references = self._references.pop(key) - 1
        if references:
            self._references[key] = references
        self.size -= _REFERENCE_BYTES + (0 if references else _PUSH_BYTES + len(message))
        return message

    def schedule(self, connection: int) -> None:
        self.due[connection] = None

    def take_due(self) -> int:
        return self.due.popitem(last=False)[0]

    def drop(self, connection: int) -> None:
        """Drops the pushes of a connection that has ended."""
        while connection in self._queues:
            self.take(connection)

    def take_overflowed(self) -> list[int]:
        """Drops the queues above their limit, and the longest ones while the node is above its own.

        Returns:
            Their connections, which the caller has to close at once. If many have overflowed,
            `has_overflowed` stays true for the rest.
        """
        overflowed: list[int] = []
        dropped = 0
        for connection in sorted(self._queues, key=self.size_of, reverse=True):
            if dropped >= _DROPPED_AT_A_TIME:
                return overflowed
            queue = self._queues[connection]
            if self.size > self._node_bytes or self._is_behind(queue):
                dropped += _DISCONNECT_COST + len(queue.messages)
                self.drop(connection)
                overflowed.append(connection)
        self.has_overflowed = False
        return overflowed

    def _is_behind(self, queue: PushQueue) -> bool:
        """The oldest push does not count, so that one of any size can be sent."""
        return queue.size - len(queue.messages[0]) > self._connection_bytes
