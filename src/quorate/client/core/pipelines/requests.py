"""What a caller asks of a link, and what it gets back."""

import enum
from collections.abc import Callable, Generator
from typing import Any, TypeVar

import msgspec

from quorate.client.core.engine.interface import Ticket
from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import ClerkError
from quorate.protocol.command_kinds import NODE_COMMANDS

Words = list[bytes]

UNKNOWN = "the outcome is unknown: each write of this call is executed once or not at all"
CANCELLED = "the call was cancelled, or its connection was closed"
CANCELLED_TIMEOUT_US = 10_000_000
"""How long a cancelled caller waits for an outcome. A pop is then resolved in the background."""


class Repeat(enum.Enum):
    """When a request without a reply is sent again."""

    FREELY = enum.auto()
    IN_SESSION = enum.auto()
    """Under the same numbers, in a batch."""
    NEVER = enum.auto()
    """It is one change that sessions do not support."""


FREELY, IN_SESSION = Repeat.FREELY, Repeat.IN_SESSION  # an enum's attributes are slow


class LinkRequest(msgspec.Struct, eq=False):
    """One run of commands. Its result is their replies, a `NoRouteError` or a `ClerkError`."""

    commands: list[Words]
    repeat: Repeat
    profile: Profile
    timeout_us: int | None = None
    """It ends at the first failure of a node after this long without progress."""
    generation: int | None = None
    """The only `ClusterPin.generation` in which it may be sent. The link sets it at a reply."""
    is_private: bool = False
    """It would hold up other callers, or concerns the connection: it needs the caller's link."""
    has_pops: bool = False
    is_put_back: bool = False
    """It is delivered even if its caller leaves."""
    next_profile: Profile | None = None
    """What the connection is like if the command succeeds."""
    slice_at: Callable[[int], tuple[Words, int]] | None = None
    """For a wait: returns the command to send at a time, and how long a node may hold it."""
    gives_up_at: int | None = None
    """It ends at the first failure of a node after this time."""
    may_hedge: bool = True
    """Whether the link may open a hedged connection if the node is silent. Only for a wait."""
    is_cancelled: bool = False
    reply_room: int | None = None
    """With `RawParser`: once its replies have this many bytes, reads end with fewer replies, and
    writes with an unknown outcome."""

    # The link keeps the rest.
    ticket: Ticket | None = None
    """None if no caller waits."""
    has_deadline: bool = False
    replies: list[Any] = []
    progress_at: int = 0
    """When it began, was last answered or ended."""
    may_be_executed: bool = False
    """It has failed, but may have changed something, or may later."""
    is_alone: bool = False
    """It is not merged with other requests, because such a batch was refused as a whole."""

    @property
    def is_write(self) -> bool:
        return self.repeat is not FREELY

    @property
    def needs_cluster(self) -> bool:
        """Whether a node that is cut off cannot answer it."""
        return self.slice_at is not None or self.commands[-1][0].upper() not in NODE_COMMANDS


class NoRouteError(Exception):
    """No node serves a request. `refusal` is the reason if trying again would not help."""

    def __init__(self, text: str, refusal: ClerkError | None = None) -> None:
        super().__init__(text)
        self.refusal = refusal


class ClusterMovedError(NoRouteError):
    """A request is valid only in a cluster that the client has left."""

    def __init__(self) -> None:
        super().__init__("the cluster was replaced by a restored one, which may lack them")


ResultT = TypeVar("ResultT")
Steps = Generator[LinkRequest, Any, ResultT]
"""Yields requests, and is sent the result of each."""
