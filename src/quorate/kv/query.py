"""A read of the data, as the state machine takes it."""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.kv.catalogue import COMMANDS
from quorate.kv.table.definition import Command
from quorate.protocol.replies import ErrorReply, Reply

REPLY_TOO_LONG: Final = "reply exceeds maximum allowed size"
_MAX_REPLY_BYTES: Final = 32 * 1024 * 1024


@mypyc_attr(acyclic=True)
class Query:
    """A read. Queries may be shared, so only a new `copy` is changed.

    Attributes:
        command: the command to execute.
        arguments: its name and arguments.
        database: the number of the connection's database.
        max_reply_bytes: a reply must not be larger.
        user: the id of the sender; None for the node itself.
        touches: whether it counts as a use of its keys, which protects them from eviction.
        reader: the tracker for which `KeysTracked` reports its keys; 0 for none.
    """

    __slots__ = (
        "arguments",
        "command",
        "database",
        "max_reply_bytes",
        "reader",
        "touches",
        "user",
    )

    def __init__(
        self,
        command: Command,
        arguments: list[bytes],
        database: int = 0,
        max_reply_bytes: int = _MAX_REPLY_BYTES,
        user: str | None = None,
        *,
        touches: bool = False,
        reader: int = 0,
    ) -> None:
        self.command = command
        self.arguments = arguments
        self.database = database
        self.max_reply_bytes = max_reply_bytes
        self.user = user
        self.touches = touches
        self.reader = reader

    def copy(self) -> "Query":
        return Query(
            self.command,
            self.arguments,
            self.database,
            self.max_reply_bytes,
            self.user,
            touches=self.touches,
            reader=self.reader,
        )


@mypyc_attr(acyclic=True)
class TransactionQuery(Query):
    """A transaction without writes.

    Args:
        query: its `arguments` only name the keys whose values the transaction returns.
        transaction: encoded as for the log.
    """

    __slots__ = ("transaction",)

    def __init__(self, query: Query, transaction: bytes) -> None:
        super().__init__(
            query.command,
            query.arguments,
            query.database,
            query.max_reply_bytes,
            query.user,
            touches=query.touches,
            reader=query.reader,
        )
        self.transaction = transaction

    def copy(self) -> Query:
        return TransactionQuery(self, self.transaction)


def is_too_long(result: Reply) -> bool:
    """Whether a read was refused because of its `max_reply_bytes`."""
    return type(result) is ErrorReply and result.text.startswith(REPLY_TOO_LONG)


def read(*arguments: bytes, database: int = 0) -> Query:
    """Returns the query of a command: its name in capitals, and arguments."""
    return Query(COMMANDS[arguments[0]], [*arguments], database)
