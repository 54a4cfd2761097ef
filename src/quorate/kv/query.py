"""A read of the data, as the state machine takes it."""

import msgspec

from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.script_store import ScriptFigures
from quorate.kv.data.settings import ClusterSettings
from quorate.kv.table.definition import Command
from quorate.protocol.replies import ErrorReply, Reply

REPLY_TOO_LONG = "reply exceeds maximum allowed size"


class Query(msgspec.Struct, frozen=True, gc=False):
    """A read.

    Attributes:
        command: the command to execute.
        arguments: its name and arguments.
        database: the number of the connection's database.
        max_reply_bytes: a reply must not be larger.
        user: the id of the sender; None for the node itself.
        touches: whether it counts as a use of its keys, which protects them from eviction.
        reader: the tracker for which `KeysTracked` reports its keys; 0 for none.
    """

    command: Command
    arguments: list[bytes]
    database: int = 0
    max_reply_bytes: int = 32 * 1024 * 1024
    user: str | None = None
    touches: bool = False
    reader: int = 0


class TransactionQuery(Query, frozen=True):
    """A transaction without writes. Its `arguments` only name the keys whose values it returns.

    Attributes:
        transaction: encoded as for the log.
    """

    transaction: bytes = b""


def is_too_long(result: Reply) -> bool:
    """Whether a read was refused because of its `max_reply_bytes`."""
    return type(result) is ErrorReply and result.text.startswith(REPLY_TOO_LONG)


class Figures(msgspec.Struct, frozen=True):
    """The numbers by which a node describes its data.

    Attributes:
        databases: by number: how many keys there are, how many expire, and their mean time to live
            in milliseconds.
        data_bytes: their computed memory.
        settings: the settings of the cluster.
        scripts: the stored scripts and libraries.
        waiting_to_be_freed: how many large values and databases are removed and not yet freed.
    """

    databases: list[tuple[int, int, int]]
    data_bytes: int
    settings: ClusterSettings
    scripts: ScriptFigures = ScriptFigures()
    waiting_to_be_freed: int = 0

    @property
    def can_evict(self) -> bool:
        """Whether the policy would find keys to evict at the limit."""
        is_volatile = self.settings.eviction_policy.is_volatile
        has_deadlines = any(expiring for _, expiring, _ in self.databases)
        return self.settings.evicts and (has_deadlines or not is_volatile)


def read(*arguments: bytes, database: int = 0) -> Query:
    """Returns the query of a command: its name in capitals, and arguments."""
    return Query(COMMANDS[arguments[0]], [*arguments], database)
