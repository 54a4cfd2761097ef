"""The actions that a Clerk's core asks of its driver, which `ClerkCore.take_ready` returns."""

from typing import Any

import msgspec

from quorate.client.core.clerk.requests import Arguments, Ticket


class Connect(msgspec.Struct, frozen=True):
    """Make another connection.

    Attributes:
        number: identifies the connection in the calls of `ClerkCore`; never reused.
        server: the node's address, `HOST:PORT`.
    """

    number: int
    server: str


class CallOutcome(msgspec.Struct, frozen=True):
    """How a call ended: with the operation's result, or with a `ClerkError`."""

    ticket: Ticket
    result: Any


class ClerkReady(msgspec.Struct):
    """What the driver has to do, in this order.

    Attributes:
        disconnect: close the connections of these numbers, or stop making them. The core ignores
            later reports about them.
        connect: make these connections, and report each with `connected` or `connection_lost`.
        requests: send these on the connection of this number, in order. Report the replies in the
            order in which they arrive.
        outcomes: return these to their callers.
    """

    disconnect: list[int]
    connect: list[Connect]
    requests: dict[int, list[Arguments]]
    outcomes: list[CallOutcome]
