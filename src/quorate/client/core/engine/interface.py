"""What a core and its driver know of each other.

A *core* decides without I/O. A *driver* owns the sockets and the clock of one core. It reports
events, each with `now` (microseconds of a monotonic clock), then calls `take_ready()` and does what
the result says. Several events may be reported before one `take_ready()`.
"""

from collections.abc import Callable
from typing import Any, NewType, Protocol, TypeVar

import msgspec

Ticket = NewType("Ticket", int)
"""Identifies a call of one core; never reused."""

Arguments = tuple[bytes, ...]
"""A request as its arguments, the command's name first."""


class Connect(msgspec.Struct, frozen=True):
    """Make another connection."""

    number: int
    """Identifies the connection in the events; never reused."""
    server: str


class CallOutcome(msgspec.Struct, frozen=True):
    """How a call ended."""

    ticket: Ticket
    result: Any
    """An exception if it has failed."""
    reply: Any = None
    """What `put_back` needs if the result does not reach the caller."""


class ClerkReady(msgspec.Struct):
    """What the driver of any core has to do: `final_requests` first, the rest in this order."""

    disconnect: list[int]
    """Close these connections, or stop making them. The core ignores later reports about them."""
    connect: list[Connect]
    """Make these connections, and report each with `connected` or `connection_lost`."""
    requests: dict[int, list[Arguments]]
    """Send these on the connection of this number, and report the replies in order."""
    outcomes: list[CallOutcome]
    final_requests: dict[int, list[Arguments]]
    """Send these just before disconnecting, as far as that needs no waiting."""


class Core(Protocol):
    """The events of every core."""

    @property
    def is_putting_back(self) -> bool:
        """Whether it has to run although no caller waits; see `core.pops`."""

    def connected(self, connection: int, now: int, login: Arguments = ()) -> None:
        """Reports a new connection. `login` is used unless the route has one."""

    def connection_lost(
        self, connection: int, now: int, reason: str = "", *, is_tls_problem: bool = False
    ) -> None:
        """Reports that a connection has ended or could not be made.

        `is_tls_problem` says that TLS with this node cannot work, however often it is tried.
        """

    def disconnected(self, now: int) -> None:
        """Reports that all connections have ended."""

    def progressed(self, connection: int, now: int) -> None:
        """Reports that the node has acknowledged more bytes, or that a part of a reply has come."""

    def received(self, connection: int, reply: Any, now: int) -> None: ...

    def deadline(self) -> int | None:
        """Returns when to call `wake` next; None for never."""

    def wake(self, now: int) -> None:
        """Handles the timeouts that are due. Report replies and progress first."""

    def take_ready(self) -> ClerkReady: ...

    def close(self, now: int) -> None:
        """Ends its connections. The driver goes on while `is_putting_back`."""


class CallingCore(Core, Protocol):
    """A core that executes calls."""

    def call(self, request: Any, now: int, deadline: int | None = None, /) -> Ticket:
        """Begins a call, or raises a `ClerkError`."""

    def abandon(self, ticket: Ticket, now: int) -> bool:
        """Ends a call without an outcome; returns False if it has ended already."""

    def put_back(self, request: Any, reply: Any, now: int, /) -> None:
        """Undoes the pops of a call that has ended, but whose result no caller has got."""


class DriverCall(msgspec.Struct, eq=False):
    """A call from its submission to a driver until its outcome."""

    request: Any
    """Has `is_write`: a driver that replaces its core submits only reads again."""
    deadline: int | None = None
    on_result: Callable[[Any], object] | None = None
    ticket: Ticket | None = None
    outcome: CallOutcome | None = None


Core_co = TypeVar("Core_co", bound=Core, covariant=True)


class CoreDriver(Protocol[Core_co]):
    """The methods of a driver that never wait. They take effect in order, perhaps later."""

    def submit(self, call: DriverCall) -> None: ...

    def abandon(self, call: DriverCall) -> None:
        """Reports that the result will not be used, whether or not it has come."""

    def post(self, action: Callable[[Core_co, int], object]) -> None:
        """Calls a function with the core and the time."""
