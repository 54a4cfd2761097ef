"""The one way in which a connection waits before the node handles its next request.

A wait ends at its deadline, when `WaitList.wake` reports the awaited event, or when the client
disconnects. The end of the client's input and a shutdown do not shorten it: every request that was
read is still answered.

A wait holds up only the requests in `Connection.unread`. Earlier requests have their reply slots
and continue: in the backlog until they begin, and then under a timeout of their own.
"""

from collections.abc import Callable
from enum import Enum, auto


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
    PENALTY = auto()
    """The end of the pause for a client that has caused too many errors."""


class Wait:
    """One wait of one connection.

    Attributes:
        reason: decides how the connection resumes.
        deadline: when it ends at the latest; None if it has no timeout of its own.
        on_end: called once with the present time, however the wait ends.
        number: identifies it in the `WaitList`.
    """

    __slots__ = ("deadline", "number", "on_end", "reason")

    def __init__(
        self,
        reason: WaitReason,
        deadline: int | None = None,
        on_end: Callable[[int], None] | None = None,
    ) -> None:
        self.reason = reason
        self.deadline = deadline
        self.on_end = on_end
        self.number = 0

    @property
    def repeats_request(self) -> bool:
        """Whether the request that began the wait is not handled yet, and runs again after it.

        That request may then wait again. Otherwise the connection resumes with the next one.
        """
        return self.reason is not WaitReason.REPLY and self.reason is not WaitReason.PENALTY
