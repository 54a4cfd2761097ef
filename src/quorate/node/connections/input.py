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
    """An element for a blocking command (`node.features.blocking`)."""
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


class Activity:
    """What a client and the node have lately done for each other. The attributes are read-only.

    `admission.patience` infers from this whether the client is about to give up or resend.
    """

    __slots__ = (
        "_has_more_input",
        "answered_at",
        "has_begun_write",
        "has_ended",
        "input_at",
        "served_at",
        "throttled_at",
    )

    def __init__(self, now: int) -> None:
        self.input_at = now
        """When the client last sent something."""
        self.has_ended = False
        """Whether the client has closed its side, or the node reads no more."""
        self.has_begun_write = False
        """Whether a plain write of the client's current pipeline has begun."""
        self.answered_at = 0
        """When the client last got an outcome while long commands kept the node working."""
        self.served_at: int | None = None
        """When the client last got a successful outcome under that condition."""
        self.throttled_at = 0
        """When the first request of the backlog became `THROTTLED`."""
        self._has_more_input = False

    def note_input(self, now: int, *, follows_all_replies: bool) -> None:
        """Notes input. It starts a new pipeline if the last one is complete and answered."""
        self.input_at = now
        if follows_all_replies and not self._has_more_input:
            self.has_begun_write = False

    def note_input_handled(self, *, has_more: bool) -> None:
        """Notes whether the input has filled the connection, so that more may be in the socket."""
        self._has_more_input = has_more

    def note_end(self) -> None:
        self.has_ended = True

    def note_write(self) -> None:
        self.has_begun_write = True

    def note_throttled(self, now: int) -> None:
        self.throttled_at = now

    def note_outcome(self, now: int, *, is_success: bool) -> None:
        self.answered_at = now
        if is_success:
            self.served_at = now


class Phase:
    """The life cycle of a connection. It only moves down this list, and may skip a phase."""

    OPEN: Final = 0
    CLOSING: Final = 1
    """No more requests are taken, and the connection ends when all are answered."""
    GONE: Final = 2
    """The client has disconnected. Requests that have begun continue, but get no reply."""


class ConnectionInput:
    """What a node knows of a client and its input. The attributes are read-only."""

    __slots__ = (
        "_phase",
        "activity",
        "addresses",
        "auth",
        "command",
        "command_name",
        "descriptor",
        "final_reply",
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
        self,
        connection_id: int,
        limits: NodeLimits,
        addresses: tuple[str, str],
        descriptor: int,
        now: int,
    ) -> None:
        self.id = connection_id
        """Never reused while the node runs; see the module `description`."""
        self.addresses = addresses
        """The client's address, and the local address that it connected to. Both are `PATH:0` on a
        Unix socket."""
        self.descriptor = descriptor
        """The file descriptor of its socket; -1 if it has none."""
        self.opened_at = now
        self.activity = Activity(now)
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
        may send more. It is independent of the phase: input can end before or after a `QUIT`."""
        self.is_incomplete = False
        """Whether only the beginning of a request has arrived."""
        self.wait: Wait | None = None
        self.received = 0
        """How many requests have arrived."""
        self.auth = AuthState()
        self._phase = Phase.OPEN

    @property
    def is_closing(self) -> bool:
        """Whether the phase is `CLOSING` or later."""
        return self._phase != Phase.OPEN

    @property
    def is_gone(self) -> bool:
        return self._phase == Phase.GONE

    def note_command(self, command: Definition, arguments: list[bytes]) -> None:
        self.command = command
        has_one_name = command.subcommands is None  # saves a call
        self.command_name = command.name if has_one_name else command.name_of(arguments)

    def note_incomplete(self, kept_bytes: int) -> None:
        """Notes how much has arrived of a request or transaction that is not complete."""
        self.is_incomplete = kept_bytes > 0

    def reset_state(self) -> None:
        """Forgets what the client has set, except for its library."""
        old, self.state = self.state, ConnectionState()
        self.state.library, self.state.library_version = old.library, old.library_version

    def take_parser(self, limits: NodeLimits) -> RequestParser:
        """Returns the parser, with the incomplete request that it has read."""
        parser, self.parser = self.parser, RequestParser(limits.request)
        return parser

    def suspend(self, wait: Wait) -> None:
        """Stops handling requests until `resume`. Only the `WaitList` calls these two."""
        assert self.wait is None, "a waiting connection handles no request"
        self.wait = wait

    def resume(self) -> None:
        self.wait = None

    def stop_reading(self, error: bytes = b"") -> None:
        """Takes no more input, and sends this error after the replies to the `unread` requests."""
        if error or self.final_reply is None:
            self.final_reply = error

    def close_when_answered(self) -> None:
        """Drops the `unread` requests, and ends the connection once the others are answered."""
        self.unread.clear()
        self._phase = max(self._phase, Phase.CLOSING)

    @property
    def request_number(self) -> int:
        """The number of the request that was last taken from `unread`; the first has 1."""
        return self.received - len(self.unread)

    @property
    def has_current_users(self) -> bool:
        """Whether the node has applied all user changes that preceded the current request."""
        return self.request_number <= self.auth.present_for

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
