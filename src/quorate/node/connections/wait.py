"""The one way in which a connection waits before the node looks at its next request.

A wait ends at its deadline, when `WaitList.wake` reports what it was for, or when the client
disconnects. It holds up only the requests in `Connection.unread`. Earlier requests have their reply
slots and go on: in the backlog until they begin, and then under a timeout of their own.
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
        reason: decides how the connection resumes, and what the end of its input does.
        deadline: when it ends at the latest; None if it has no timeout of its own.
        on_end: called once with the present time, however the wait ends.
        number: given by the `WaitList`.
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

    @property
    def ends_with_input(self) -> bool:
        """Whether it ends when the client's input does, as at the shutdown of the node.

        A stopping node waits for all other waits, since it answers each request that it has read.
        """
        return self.reason is WaitReason.PENALTY
