"""One call of the program in which a node is embedded, and the ways in which it ends."""

import enum
from typing import Any

from quorate.node.requests.records import PendingWrite


class CallEnding(enum.Enum):
    """What is known of a call that has ended."""

    ANSWERED = enum.auto()
    """The machine has executed it once, and the result is known."""
    NOT_EXECUTED = enum.auto()
    """It is a query, or a command that has reached no log and never will."""
    UNKNOWN = enum.auto()
    """The command was sent. It takes effect once or not at all."""
    SESSION_EXPIRED = enum.auto()
    """The command took effect once or never will, and the cluster has forgotten which."""


class LocalCall:
    """A command or a query.

    Args:
        command: the encoded command; None for a query.
        query: what `StateMachine.query` gets.
        since: the version of the program's class that the command needs.

    Attributes:
        waiter: belongs to the driver, which finds the caller by it.
        ending: None until the call has ended.
        result: the machine's reply or answer, if the call is `ANSWERED`.
        refusal: why the node has refused the call, if it has.
        lacks_version: whether it was refused because its version is not in force.
        number: greater than that of all earlier calls; 0 until it is added.
        write: the command in the node's session, once it is there.
    """

    __slots__ = (
        "command", "ending", "lacks_version", "number", "query", "refusal", "result", "since",
        "waiter", "write",
    )  # fmt: skip

    def __init__(
        self, *, command: bytes | None = None, query: object = None, since: int = 1
    ) -> None:
        self.command = command
        self.query = query
        self.since = since
        self.waiter: Any = None
        self.ending: CallEnding | None = None
        self.result: Any = None
        self.refusal = ""
        self.lacks_version = False
        self.number = 0
        self.write: PendingWrite | None = None
