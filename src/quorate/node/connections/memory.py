"""Limits the total memory that a node spends on its clients.

A client can leave its replies unread, or send only the beginning of a request. Both hold memory for
as long as the client likes. Per-connection limits are not enough with thousands of connections, so
unread replies and incomplete requests each also have a node-wide limit. When such a limit is
reached, clients that hold some of that memory get no more until there is room. A client that makes
no progress meanwhile is evicted. A slow client that makes progress is not.

Another node-wide limit covers unanswered requests, most of which are not waiting for a client.

Push messages wait in queues, and count as replies once they are dequeued. Many connections may
share the bytes of one push, so the node counts those bytes once. A client that falls too far behind
is disconnected. Individual pushes are never dropped, so no client sees a gap.
"""

from collections import OrderedDict, deque
from itertools import takewhile
from typing import Final

from quorate.node.limits import NodeLimits
from quorate.raft.deadlines import earliest

_PUSH_BYTES: Final = 120
"""The memory overhead of a push, in addition to its bytes."""
_REFERENCE_BYTES: Final = 10
"""The memory that a push uses in each queue that refers to it."""
_DROPPED_AT_A_TIME: Final = 25_000
_DISCONNECT_COST: Final = 100
"""Closing a connection takes about as long as dropping this many pushes."""


class _Unsent:
    """Replies that a client's socket has not taken."""

    def __init__(self, size: int, since: int) -> None:
        self.size = size
        self.since = since
        """When the size last became smaller, in microseconds."""


class ClientMemory:
    """Counts the memory that clients take up, by connection id."""

    def __init__(self, limits: NodeLimits) -> None:
        self.pushes = Pushes(limits)
        self.set_limits(limits)
        self.pending_bytes = 0
        """The memory of all unanswered requests. Callers update this and `new_reply_bytes`
        directly, because both change with every request."""
        self.new_reply_bytes = 0
        """The size of the replies that went to their sockets at once in this turn."""
        self._reply_bytes = 0
        self._blocked_bytes = 0
        self._handed_out = 0
        self._unsent: OrderedDict[int, _Unsent] = OrderedDict()  # longest without progress first
        self._incomplete_bytes = 0
        self._incomplete: dict[int, int] = {}
        self._large: set[int] = set()  # with an incomplete request above `unchecked_request_bytes`
        self._preferred: int | None = None
        self._preferred_progress_at = 0

    def set_limits(self, limits: NodeLimits) -> None:
        self._limits = limits
        self._max_reply_bytes = limits.node_output_bytes  # every request reads these two
        self._max_pending_bytes = limits.node_pending_bytes
        self.pushes.set_limits(limits)

    @property
    def total_bytes(self) -> int:
        """The memory of all requests, replies and pushes."""
        return self.pending_bytes + self._incomplete_bytes + self._reply_bytes + self.pushes.size

    @property
    def largest_incomplete_bytes(self) -> int:
        """The size of the largest incomplete request or transaction of any client."""
        return max(self._incomplete.values(), default=0)

    @property
    def largest_unsent_bytes(self) -> int:
        """The most bytes of replies that one client's socket has not taken."""
        return max([unsent.size for unsent in self._unsent.values()], default=0)

    def unsent_bytes(self, connection: int) -> int:
        """Returns how many bytes of replies a client's socket has not taken."""
        return self._unsent[connection].size if connection in self._unsent else 0

    # ------------------------------------------------------------------ replies

    @property
    def room_for_replies(self) -> int:
        """How many bytes of replies may be produced now; zero or negative if none.

        Replies that wait for an earlier reply on their connection do not count. If they did, they
        could leave no room for the earlier reply, and the node would deadlock.
        """
        taken = self._reply_bytes + self.new_reply_bytes - self._blocked_bytes
        return self._max_reply_bytes - taken

    @property
    def is_full_of_replies(self) -> bool:
        """Whether no read should be answered now."""
        return self.room_for_replies <= 0

    @property
    def is_full_of_blocked_replies(self) -> bool:
        """Whether no reply should be made that may have to wait for an earlier one."""
        return self._reply_bytes + self.new_reply_bytes >= self._max_reply_bytes

    @property
    def has_room_next_turn(self) -> bool:
        """Whether there will be room when the replies handed out are sent."""
        return self.room_for_replies + self._handed_out + self.new_reply_bytes > 0

    def add_reply(self, size: int) -> None:
        """Counts a reply that may have to wait for an earlier one."""
        self._reply_bytes += size
        self._blocked_bytes += size

    def unblock_replies(self, size: int) -> None:
        """Notes that replies no longer wait for an earlier one."""
        self._blocked_bytes -= size

    def drop_replies(self, size: int) -> None:
        """Notes that unblocked replies will not be sent."""
        self._reply_bytes -= size

    def hand_out_replies(self, size: int) -> None:
        """Notes that unblocked replies are on their way to sockets."""
        self._handed_out += size

    def begin_turn(self) -> None:
        """Notes that replies handed out earlier are sent, except those reported by `set_unsent`."""
        self._reply_bytes -= self._handed_out
        self._handed_out = self.new_reply_bytes = 0

    def set_unsent(self, connection: int, size: int, now: int) -> None:
        """Notes how many bytes of replies a client's socket has not taken."""
        known = self._unsent.get(connection)
        if known is None:
            if size:
                self._reply_bytes += size
                self._unsent[connection] = _Unsent(size, now)
            return
        self._reply_bytes += size - known.size
        if not size:
            del self._unsent[connection]
        elif size < known.size:
            known.since = now
            self._unsent.move_to_end(connection)
        if size < known.size and connection == self._preferred:
            self._preferred_progress_at = now  # it cannot send more until it reads its replies
        known.size = size

    def note_progress(self, connection: int, now: int) -> None:
        """Notes that a client with unread replies is not stalled: it is still sending."""
        known = self._unsent.get(connection)
        if known is not None:
            known.since = now
            self._unsent.move_to_end(connection)
        if connection == self._preferred:
            self._preferred_progress_at = now

    # ------------------------------------------------------------------ requests

    @property
    def is_full_of_requests(self) -> bool:
        """Whether connections with unanswered requests should begin no further ones."""
        return self.pending_bytes >= self._max_pending_bytes

    @property
    def max_request_bytes(self) -> int:
        return self._limits.large_request.max_request_bytes

    @property
    def is_overdrawn(self) -> bool:
        """Whether requests exceed their memory limits, as decompressed payloads can."""
        limits = self._limits
        allowed = limits.node_pending_bytes + limits.node_incomplete_bytes + self.max_request_bytes
        return self.pending_bytes + self._incomplete_bytes > allowed

    def set_incomplete(self, connection: int, size: int, now: int) -> None:
        """Notes how many bytes are kept of a request that has not arrived completely."""
        self._incomplete_bytes += size - self._incomplete.pop(connection, 0)
        if size:
            self._incomplete[connection] = size
        if size > self._limits.unchecked_request_bytes:
            self._large.add(connection)
        elif self._large:
            self._large.discard(connection)
        if self._incomplete_bytes < self._limits.node_incomplete_bytes:
            self._preferred = None
        elif self._preferred not in self._incomplete:
            self._preferred = max(self._incomplete, key=self._incomplete.__getitem__)
            self._preferred_progress_at = now
        elif connection == self._preferred:
            self._preferred_progress_at = now

    @property
    def preferred(self) -> int | None:
        """The only connection that may continue its request while incomplete ones are at the limit.

        The connection with the largest incomplete request is chosen, so that at least one request
        completes.
        """
        return self._preferred

    def excuse_preferred(self, now: int) -> None:
        """Notes that the node itself keeps the preferred connection from making progress."""
        self._preferred_progress_at = now

    def may_read(self, connection: int) -> bool:
        """Whether more of a request may be read from this client."""
        if self._large and connection in self._large and self.is_full_of_requests:
            return False
        return (
            self._preferred is None
            or connection == self._preferred
            or connection not in self._incomplete
        )

    # ------------------------------------------------------------------ eviction

    @property
    def is_at_a_limit(self) -> bool:
        """Whether any client may have to be evicted."""
        return self._preferred is not None or (
            bool(self._unsent) and (self.is_full_of_replies or self.is_full_of_requests)
        )

    def forget(self, connection: int, now: int) -> None:
        """Removes a connection that has ended."""
        self.set_unsent(connection, 0, now)
        self.set_incomplete(connection, 0, now)

    def take_evicted(self, now: int) -> list[int]:
        """Forgets and returns the connections to close immediately."""
        evicted: list[int] = []
        while self._unsent and self.is_full_of_replies:
            connection, unsent = next(iter(self._unsent.items()))
            if now < unsent.since + self._limits.stalled_client_us:
                break
            self.forget(connection, now)
            evicted.append(connection)
        preferred = self._preferred
        if (
            preferred is not None
            and now >= self._preferred_progress_at + self._limits.stalled_client_us
        ):
            self.forget(preferred, now)
            evicted.append(preferred)
        return evicted

    def stalled(self, now: int) -> list[int]:
        """Returns the connections that have not read replies for too long, the longest first."""
        before = now - self._limits.stalled_client_us
        is_stalled = takewhile(lambda item: item[1].since <= before, self._unsent.items())
        return [connection for connection, _ in is_stalled]

    def deadline(self) -> int | None:
        """Returns when a connection is evicted unless it makes progress."""
        due: int | None = None
        if self._unsent and self.is_full_of_replies:
            due = next(iter(self._unsent.values())).since
        if self._preferred is not None:
            due = earliest(due, self._preferred_progress_at)
        return None if due is None else due + self._limits.stalled_client_us


class _PushQueue:
    """The pushes of one connection, oldest first."""

    def __init__(self) -> None:
        self.messages: deque[bytes] = deque()
        self.size = 0
        """The memory of these pushes, as if no other connection shared them."""


class Pushes:
    """The push queues of a node's connections, by connection id. Attributes are read-only."""

    def __init__(self, limits: NodeLimits) -> None:
        self.size = 0
        """The memory of all queues."""
        self.due: OrderedDict[int, None] = OrderedDict()
        """The connections that may be able to send pushes, in the order in which they are
        served."""
        self.has_overflowed = False
        """Whether `take_overflowed` has to be called."""
        self._connection_bytes = limits.connection_push_bytes
        self._node_bytes = limits.node_push_bytes
        self._queues: dict[int, _PushQueue] = {}
        self._references: dict[int, int] = {}  # by the id of the bytes

    def set_limits(self, limits: NodeLimits) -> None:
        self._node_bytes = limits.node_push_bytes

    def size_of(self, connection: int) -> int:
        queue = self._queues.get(connection)
        return 0 if queue is None else queue.size

    def waiting_for(self, connection: int) -> deque[bytes]:
        """Returns the pushes of a connection; read-only."""
        queue = self._queues.get(connection)
        return deque() if queue is None else queue.messages

    def add(self, connection: int, message: bytes) -> None:
        queue = self._queues.get(connection)
        if queue is None:
            queue = self._queues[connection] = _PushQueue()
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
        """Drops queues over their limit, and the longest ones while the node is over its limit.

        Returns:
            The affected connections, which the caller must close immediately. If there are too many
            for one call, `has_overflowed` stays true.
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

    def _is_behind(self, queue: _PushQueue) -> bool:
        """Whether a queue is over its limit. The oldest push is exempt, so any size can be sent."""
        return queue.size - len(queue.messages[0]) > self._connection_bytes
