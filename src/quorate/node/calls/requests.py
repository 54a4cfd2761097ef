"""The types of parsed client requests: reads, writes, session operations, relayed commands."""

from collections.abc import Callable
from typing import Any, Final

from mypy_extensions import mypyc_attr

from quorate.codec.batch import BatchOperation
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.reads import Query
from quorate.protocol.replies import Reply

EMPTY_QUERY: Final = Query(INTERNAL.commands[b"MEMORY"], [b"MEMORY"])
"""The query of a read that only has to be confirmed. It takes no time and needs no permission."""

InnerName = str | list[str]
"""A command's name in statistics, or the names of a transaction's commands."""


class Immediate:
    """An encoded reply that this node produces locally, without the log."""

    def __init__(self, reply: bytes) -> None:
        self.reply = reply


class Push:
    """Marks a reply slot that holds the position of push messages among the replies."""


@mypyc_attr(acyclic=True)
class Read:
    """A linearizable read."""

    __slots__ = ("may_take_long", "query", "to_reply")

    # Every `Request` has these. They are equal for all reads, and so need no slots.
    returned: Query | None = None
    cost_keys: tuple[int, ...] = ()

    def __init__(
        self,
        query: Any,  # noqa: ANN401 - compiled code would refuse all but a `Query`
        to_reply: Callable[[Any], Reply] | None = None,
        *,
        may_take_long: bool = False,
    ) -> None:
        self.query = query
        """The state machine query: a `Query`, unless the machine is embedded."""
        self.to_reply = to_reply
        """Turns the machine's result into a reply; None if the result is the reply."""
        self.may_take_long = may_take_long
        """Whether it runs in slices."""

    def reply(self, result: Reply) -> Reply:
        """Returns the reply for the machine's result."""
        return result if self.to_reply is None else self.to_reply(result)


class ReadBeforeWrite:
    """A read that is answered right before the next write of its connection is applied."""


@mypyc_attr(acyclic=True)
class Write:
    """A write of a connection without a session."""

    __slots__ = ("author", "command", "cost_keys", "inner_name", "returned")

    def __init__(
        self, command: bytes, returned: Query | None = None, cost_keys: tuple[int, ...] = ()
    ) -> None:
        self.command = command
        """The write, encoded for the state machine."""
        self.returned = returned
        """If the reply is a stored value, a query for the length of that value."""
        self.cost_keys = cost_keys
        """Keys that identify the write's potentially slow calls, for `SlowWrites`."""
        self.author: Query | None = None
        """A query that runs just before this node applies the write, to identify its tracker."""
        self.inner_name: InnerName | None = None
        """The application's commands, if the write only wraps them."""


class SessionOperation:
    """An operation on a client's own session, such as `ONCE` or `QUORATE.SESSION`.

    `Write` explains `returned` and `cost_keys`.
    """

    __slots__ = (
        "batch_errors",
        "cost_keys",
        "has_option",
        "has_two_encodings",
        "names",
        "operation",
        "returned",
    )

    def __init__(
        self,
        operation: BatchOperation,
        returned: Query | None = None,
        *,
        has_two_encodings: bool = False,
        batch_errors: dict[int, bytes] | None = None,
        cost_keys: tuple[int, ...] = (),
        names: list[InnerName] | None = None,
        has_option: bool = False,
    ) -> None:
        self.operation = operation
        self.returned = returned
        self.has_two_encodings = has_two_encodings
        """Whether the session may have recorded the write in its `writes.other_encoding`."""
        self.batch_errors = batch_errors
        """The replies to the rejected commands of a `QUORATE.BATCH`, by position."""
        self.cost_keys = cost_keys
        self.names = names
        """The name of each submitted command; None if they are not counted."""
        self.has_option = has_option
        """Whether it is a batch with `NOWAIT` or `QUICK`."""


class RelayedCommand:
    """A command that another member answers."""

    def __init__(
        self, member: int, command: tuple[bytes, ...], login: tuple[bytes, bytes] | None = None
    ) -> None:
        self.member = member
        self.command = command
        self.login = login
        """Name and password of the client, if it has logged in."""
        self.returned: Query | None = None
        self.cost_keys: tuple[int, ...] = ()


Request = Read | Write | SessionOperation | RelayedCommand
"""A command that needs other nodes, unlike an `Immediate` answer."""
