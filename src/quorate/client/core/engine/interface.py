"""The interface between a core and its driver.

A *core* contains client logic, but does no I/O. A *driver* owns the sockets and the clock for one
core. The driver reports events, each with `now` (microseconds of a monotonic clock). It then calls
`take_ready()` and performs the returned actions. Several events may be reported before one
`take_ready()`.
"""

from collections.abc import Callable
from typing import Any, NewType, Protocol

import msgspec

Ticket = NewType("Ticket", int)
"""Identifies a call of one core; never reused."""

Arguments = tuple[bytes, ...]
"""A request as its arguments, the command's name first."""


class Connect(msgspec.Struct, frozen=True):
    """Tells the driver to open a new connection."""

    number: int
    """Identifies the connection in the events; never reused."""
    server: str


class CallOutcome(msgspec.Struct, frozen=True):
    """How a call ended."""

    ticket: Ticket
    result: Any
    """The call's result, or an exception if the call failed."""
    reply: Any = None
    """The raw reply, which `put_back` needs if the result does not reach the caller."""


class ClerkReady(msgspec.Struct):
    """The actions for any core's driver: `final_requests` first, then the rest in field order."""

    disconnect: list[int]
    """Close these connections, or cancel the attempts. The core ignores later events for them."""
    connect: list[Connect]
    """Make these connections, and report each with `connected` or `connection_lost`."""
    requests: dict[int, list[Arguments]]
    """Send these requests, keyed by connection number, and report the replies in order."""
    outcomes: list[CallOutcome]
    final_requests: dict[int, list[Arguments]]
    """Send these requests just before disconnecting, as far as possible without blocking."""


class Core(Protocol):
    """The methods that a driver calls on every core."""

    @property
    def is_putting_back(self) -> bool:
        """Whether the core must keep running to put back popped elements; see `core.pops`."""

    @property
    def is_connecting(self) -> bool:
        """Whether a connection is being opened, which includes its handshake."""

    def connected(
        self, connection: int, now: int, login: Arguments = (), distance_us: int = 0
    ) -> None:
        """Reports a new connection. `login` is used unless the route has one.

        `distance_us` is the network's round-trip time to the node; 0 if it is unknown.
        """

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

    def delayed(self, duration_us: int) -> None:
        """Reports that the client itself has delayed the connections that are being opened."""

    def received(self, connection: int, reply: Any, now: int) -> None: ...

    def deadline(self) -> int | None:
        """Returns when to call `wake` next; None for never."""

    def wake(self, now: int) -> None:
        """Handles the timeouts that are due. Report replies and progress first."""

    def take_ready(self) -> ClerkReady: ...

    def close(self, now: int) -> None:
        """Closes the connections. The driver keeps running the core while `is_putting_back`."""


class CallingCore(Core, Protocol):
    """A core that executes calls."""

    def call(self, request: Any, now: int, deadline: int | None = None, /) -> Ticket:
        """Starts a call, or raises a `ClerkError`."""

    def abandon(self, ticket: Ticket, now: int) -> bool:
        """Ends a call without an outcome; returns False if it has ended already."""

    def put_back(self, request: Any, reply: Any, now: int, /) -> None:
        """Puts back what a finished call popped, because its result never reached the caller."""


class DriverCall(msgspec.Struct, eq=False):
    """A call from its submission to a driver until its outcome."""

    request: Any
    """The request, which must provide `is_write`. A driver that replaces its core resubmits only
    reads.
    """
    deadline: int | None = None
    on_result: Callable[[Any], object] | None = None
    ticket: Ticket | None = None
    outcome: CallOutcome | None = None


class CoreDriver[CoreT: Core](Protocol):
    """A driver's non-blocking methods. They take effect in order, but not always immediately."""

    def submit(self, call: DriverCall) -> None: ...

    def abandon(self, call: DriverCall) -> None:
        """Reports that the call's result will not be used, whether or not it has arrived."""

    def post(self, action: Callable[[CoreT, int], object]) -> None:
        """Schedules a call of `action` with the core and the current time."""
