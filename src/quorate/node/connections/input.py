"""The input side of a connection: the client's details, unhandled requests, and current wait.

A parsed request stays in `unread` until the `Dispatcher` takes it. From then on, `Connection`
tracks it.

A `Wait` is the only mechanism that suspends a connection before its next request. The wait ends at
its deadline, when `WaitList.end_soon` reports the awaited event, or when the client disconnects.
The end of the client's input, or a shutdown, cuts short only a blocking command's wait for an
element, which may have no deadline. Every other request that was read is still answered.

A wait delays only the requests in `Connection.unread`. Earlier requests already have reply slots
and continue: they stay in the backlog until they start, and then run with their own timeouts.
"""

from collections import deque
from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from quorate.kv.definitions.definition import Definition
from quorate.node.calls.sizes import REQUEST_BYTES, pending_bytes
from quorate.node.connections.state import AuthState, ConnectionState
from quorate.node.limits import NodeLimits
from quorate.protocol.client_libraries import ClientLibrary, library_of
from quorate.wire.resp_parser import RequestParser

MAX_INPUT_BYTES: Final = 64 * 1024
"""How much input the node reads during a long wait, to detect that the client's input has ended."""


class WaitReason(Enum):
    """What a connection waits for."""

    USERS = auto()
    """A read index, after which this node knows the current users."""
    LOGIN = auto()
    """The end of the delay after failed logins."""
    BACKUP_PIECE = auto()
    """The next piece of a backup, from the disk."""
    TURN = auto()
    """A later turn, because the request takes several turns or needs the state while it is busy."""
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
    """Describes why a connection is suspended, until when, and what happens afterwards."""

    __slots__ = ("deadline", "input_bytes", "number", "on_end", "on_input_end", "reason")

    def __init__(
        self,
        reason: WaitReason,
        deadline: int | None = None,
        on_end: Callable[[int], None] | None = None,
    ) -> None:
        self.reason = reason
        self.deadline = deadline
        """When the wait ends at the latest; None if it has no timeout of its own."""
        self.on_end = on_end
        """Called once with the current time, however the wait ends."""
        self.on_input_end: Callable[[], None] | None = None
        """Called if the client's input ends meanwhile."""
        self.input_bytes = 0
        """How many more bytes the node reads during the wait, to detect a disconnect."""
        self.number = 0
        """Identifies the wait in the `WaitList`."""

    @property
    def repeats_request(self) -> bool:
        """Whether the request that began the wait is not handled yet, and runs again after it.

        That request may then wait again. Otherwise the connection resumes with the next one.
        """
        return self.reason not in _AFTER_REQUEST


class ConnectionInput:
    """What a node knows of a client and its input."""

    __slots__ = (
        "active_at",
        "addresses",
        "auth",
        "closing",
        "command",
        "command_name",
        "descriptor",
        "final_reply",
        "has_begun_write",
        "has_filled",
        "has_input_ended",
        "id",
        "is_incomplete",
        "opened_at",
        "parser",
        "received",
        "state",
        "unread",
        "wait",
    )

    def __init__(
        self, connection_id: int, limits: NodeLimits, addresses: tuple[str, str], now: int
    ) -> None:
        self.id = connection_id
        """Never reused while the node runs; see the module `description`."""
        self.addresses = addresses
        """The client's address, and the local address that it connected to. Both are `PATH:0` on a
        Unix socket."""
        self.descriptor = -1
        """The file descriptor of its socket; -1 if it has none."""
        self.opened_at = self.active_at = now
        """When the client connected, and when it last sent something."""
        self.command: Definition | None = None
        """The client's last command; None before the first."""
        self.command_name = ""
        """The name of that call in statistics."""
        self.state = ConnectionState()
        self.parser = RequestParser(limits.request)
        self.unread: deque[list[bytes]] = deque()
        """Parsed requests that are not handled yet. Their timeouts have not begun."""
        self.final_reply: bytes | None = None
        """Sent after all of `unread` is answered, before the connection ends; None while the client
        may send more."""
        self.has_input_ended = False
        """Whether the client has closed its side, or the node reads no more."""
        self.has_begun_write = False
        """Whether a plain write has begun since the client last had all its replies."""
        self.has_filled = False
        """Whether its last input filled the connection, so that the rest of a pipeline may still be
        in the socket."""
        self.is_incomplete = False
        """Whether only the beginning of a request has arrived."""
        self.wait: Wait | None = None
        self.received = 0
        """How many requests have arrived."""
        self.auth = AuthState()
        self.closing = False
        """No more requests are taken, and the connection ends when all are answered."""

    @property
    def request_number(self) -> int:
        """The number of the request that was last taken from `unread`; the first has 1."""
        return self.received - len(self.unread)

    @property
    def has_current_users(self) -> bool:
        """Whether the node has applied all user changes that preceded the current request."""
        return self.request_number <= self.auth.present_for

    @property
    def may_resend(self) -> bool:
        """Whether the client may send a plain write a second time if its reply is late."""
        return self.library.may_resend

    @property
    def library(self) -> ClientLibrary:
        state = self.state
        return library_of(state.library, state.library_version, state.name)

    def input_room(self) -> int:
        """Returns the `Wait.input_bytes` for a wait that may be long."""
        room = MAX_INPUT_BYTES
        for arguments in self.unread:
            room -= pending_bytes(arguments) - REQUEST_BYTES
            if room <= 0:
                break
        return room

    @property
    def is_blocked(self) -> bool:
        """Whether the client waits for an element. That call has no slot, so pushes continue."""
        return self.wait is not None and self.wait.reason is WaitReason.ELEMENT

    @property
    def awaits_confirmation(self) -> bool:
        """Whether a subscriber's last request waits for its answer, which has no slot."""
        return self.wait is not None and self.wait.reason is WaitReason.SUBSCRIPTION
