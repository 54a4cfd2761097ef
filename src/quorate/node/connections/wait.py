"""The one way in which a connection waits before the node handles its next request.

A wait ends at its deadline, when `WaitList.end_soon` reports the awaited event, or when the client
disconnects. The end of the client's input and a shutdown shorten only the wait for an element,
which may have no deadline. Apart from that, every request that was read is still answered.

A wait holds up only the requests in `Connection.unread`. Earlier requests have their reply slots
and continue: in the backlog until they begin, and then under a timeout of their own.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import Final


class WaitReason(Enum):
    """What a connection waits for."""

    USERS = auto()
    """A read index, after which this node knows the present users."""
    LOGIN = auto()
    """The end of the delay after failed logins."""
    BACKUP_PIECE = auto()
    """The next piece of a backup, from the disk."""
    TURN = auto()
    """A later turn: the request needs more time than one, or needs the state while it is busy."""
    REPLY = auto()
    """The reply to the last request, on which later requests depend."""
    ELEMENT = auto()
    """An element for a blocking command (`node.blocking`)."""
    EARLIER_REPLIES = auto()
    """The replies to all earlier requests, which have to take effect first."""
    SUBSCRIPTION = auto()
    """The confirmations of subscriptions, or the answer to a subscriber's `PING`."""
    PENALTY = auto()
    """The end of the pause for a client that has caused too many errors."""


_AFTER_REQUEST: Final = (
    WaitReason.REPLY,
    WaitReason.ELEMENT,
    WaitReason.SUBSCRIPTION,
    WaitReason.PENALTY,
)


class Wait:
    """One wait of one connection.

    Attributes:
        reason: decides how the connection resumes.
        deadline: when it ends at the latest; None if it has no timeout of its own.
        on_end: called once with the present time, however the wait ends.
        on_input_end: called if the client's input ends meanwhile.
        input_bytes: how much more the node reads from the client meanwhile, to see whether it goes.
        number: identifies it in the `WaitList`.
    """

    __slots__ = ("deadline", "input_bytes", "number", "on_end", "on_input_end", "reason")

    def __init__(
        self,
        reason: WaitReason,
        deadline: int | None = None,
        on_end: Callable[[int], None] | None = None,
    ) -> None:
        self.reason = reason
        self.deadline = deadline
        self.on_end = on_end
        self.on_input_end: Callable[[], None] | None = None
        self.input_bytes = 0
        self.number = 0

    @property
    def repeats_request(self) -> bool:
        """Whether the request that began the wait is not handled yet, and runs again after it.

        That request may then wait again. Otherwise the connection resumes with the next one.
        """
        return self.reason not in _AFTER_REQUEST
