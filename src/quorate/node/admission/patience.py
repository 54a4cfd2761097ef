"""Answers the question "can this client wait?" for one request.

A late reply does harm in two ways. The client may give up, and then does not know the outcome. Or
it may *resend* a plain write on a new connection, and if the first copy is in the log by then, both
are executed. An early error prevents both. But an error is worse than waiting if the client would
have waited, or would never see the error.

What a client does follows from the library that it announces (`protocol.client_libraries`):

- redis-py of any version may resend, and so may any client that announces nothing.
- ioredis and Jedis never resend after a timeout, and have none by default.
- Lettuce never resends after a timeout, and waits for about a minute.
"""

from quorate.node.calls.requests import Write
from quorate.node.connections.connection import NO_CLIENT, ReplySlot
from quorate.protocol.client_libraries import UNNAMED


class Patience:
    """What the sender of one request can bear. The attributes are read-only."""

    def __init__(self, slot: ReplySlot) -> None:
        self._connection = connection = slot.connection
        library = connection.library
        self.activity = connection.activity
        self.is_node = connection.id == NO_CLIENT
        """Whether the request is one of the node's own writes."""
        self.is_muted = slot.is_muted
        """Whether the client has turned the reply off, and so would not see an error."""
        self.may_resend = library.may_resend and not self.is_node
        """Whether it may send a plain write a second time if the reply is late."""
        self.is_known_to_resend = self.may_resend and library is not UNNAMED
        """Whether that is a fact about its library, and not only a precaution."""
        is_endless = self.is_node or self.is_muted or not (library.timeout_us or self.may_resend)
        self._waits_until = None if is_endless else slot.arrived_at + library.timeout_us

    def can_wait(self, until: int) -> bool:
        """Whether it is certain that a reply at that time does no harm.

        That is never certain for a client that may resend, because its application may have set a
        shorter timeout than the library's.
        """
        waits_until = self._waits_until
        return waits_until is None or (not self.may_resend and until <= waits_until)

    @property
    def may_write_twice(self) -> bool:
        """Whether a write could be executed twice if the client were left without a reply.

        Normally the node sees the client disconnect, and drops the writes that have not begun. That
        does not help if another write of the pipeline has begun, since the client would resend the
        whole pipeline. Nor does it help if the node has stopped reading from the client.
        """
        connection = self._connection
        if not self.may_resend:
            return False
        if self.activity.has_begun_write:
            return True
        return connection.is_congested and any(slot.kind is Write for _, slot in connection.backlog)

    @property
    def has_muted_write(self) -> bool:
        """Whether the backlog contains a muted write, which a timeout would drop silently."""
        return any(slot.is_muted and slot.kind is Write for _, slot in self._connection.backlog)

    def has_left(self, long_stall_at: int) -> bool:
        """Whether the client has met a long stall, and closed its side instead of waiting."""
        activity = self.activity
        return activity.has_ended and activity.input_at <= long_stall_at and not self.is_muted
