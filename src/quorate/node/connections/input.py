"""The incoming half of a connection: its client, and the requests that are not handled yet.

A request leaves `unread` when the `Dispatcher` takes it. `Connection` has it from then on.
"""

from collections import deque
from typing import Final

from quorate.kv.table.definition import Definition
from quorate.node.calls.request_sizes import REQUEST_BYTES, pending_bytes
from quorate.node.connections.state import AuthState, ConnectionState
from quorate.node.connections.wait import Wait, WaitReason
from quorate.node.limits import NodeLimits
from quorate.wire.resp_parser import RequestParser

MAX_INPUT_BYTES: Final = 64 * 1024
"""The node reads this much behind a long wait, in order to see the end of the client's input."""
WAITING_LIBRARIES: Final = (b"ioredis", b"iovalkey", b"node-redis", b"redis-py(celery")
"""How the names of libraries begin that do not resend a command because its reply is late."""
NO_RESEND: Final = b"no-resend"
"""Any other client promises that with a name that ends in this word."""


class ConnectionInput:
    """What a node knows of a client and its input.

    Attributes:
        id: never reused while the node runs; see the module `ids`.
        addresses: the client's address, and the local address that it connected to. Both are
            `PATH:0` on a Unix socket.
        descriptor: the file descriptor of its socket; -1 if it has none.
        opened_at: when it connected, in microseconds.
        active_at: when it last sent something.
        command: its last command; None before the first.
        command_name: the name of that call in statistics.
        state: what earlier commands have set for later ones.
        parser: turns the client's bytes into requests.
        unread: parsed requests that are not handled yet. Their timeouts have not begun.
        final_reply: sent after all of `unread` is answered, before the connection ends; None while
            the client may send more.
        has_input_ended: whether the client has closed its side, or the node reads no more.
        has_begun_write: whether a plain write has begun since the client last had all its replies.
        has_filled: whether its last input filled the connection, so that the rest of a pipeline may
            still be in the socket.
        is_incomplete: whether only the beginning of a request has arrived.
        wait: why `unread` is not being handled; None if the connection does not wait.
        received: how many requests have arrived.
        auth: belongs to the `Authorizer`.
        closing: no more requests are taken, and the connection ends when all are answered.
    """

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
        self.addresses = addresses
        self.descriptor = -1
        self.opened_at = self.active_at = now
        self.command: Definition | None = None
        self.command_name = ""
        self.state = ConnectionState()
        self.parser = RequestParser(limits.request)
        self.unread: deque[list[bytes]] = deque()
        self.final_reply: bytes | None = None
        self.has_input_ended = False
        self.has_begun_write = False
        self.has_filled = False
        self.is_incomplete = False
        self.wait: Wait | None = None
        self.received = 0
        self.auth = AuthState()
        self.closing = False

    @property
    def request_number(self) -> int:
        """The number of the request that was last taken from `unread`; the first has 1."""
        return self.received - len(self.unread)

    @property
    def has_present_users(self) -> bool:
        """Whether the node knows all changes of the users that preceded the current request."""
        return self.request_number <= self.auth.present_for

    @property
    def may_resend(self) -> bool:
        """Whether the client may send a plain write a second time if its reply is late."""
        state = self.state
        return not (state.library.startswith(WAITING_LIBRARIES) or state.name.endswith(NO_RESEND))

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
        """Whether it waits for an element. That call has no slot, so pushes go on."""
        return self.wait is not None and self.wait.reason is WaitReason.ELEMENT

    @property
    def awaits_confirmation(self) -> bool:
        """Whether a subscriber's last request waits for its answer, which has no slot."""
        return self.wait is not None and self.wait.reason is WaitReason.SUBSCRIPTION
