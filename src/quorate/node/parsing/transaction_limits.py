"""Which commands a transaction may have, and how large it may be."""

from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import RefusedError
from quorate.kv.table.definition import Definition
from quorate.kv.table.syntax import parse_integer
from quorate.node.connections.state import ConnectionState
from quorate.node.connections.transactions import is_local
from quorate.node.parsing.parser import Arguments, Parser
from quorate.node.traits import Trait
from quorate.protocol.levels import Since
from quorate.wire.resp_limits import ARGUMENT_BYTES, FRAMING_BYTES


def check_queued(
    parser: Parser, command: Definition, arguments: Arguments, state: ConnectionState, size: int
) -> None:
    """Checks a command between `MULTI` and `EXEC` that takes up `size` bytes.

    Raises:
        RefusedError: the call is wrong, or cannot be a part of this transaction.
    """
    transactions = state.transactions
    queue = transactions.queue
    assert queue is not None
    if is_local(command, arguments):
        _check_local(parser, command, arguments, len(queue.local_calls))
    elif command.traits and Trait.SELECTS in command.traits:
        # Redis would continue in the previous database, which the next commands are not for.
        if not 0 <= parse_integer(arguments[1]) < databases_at(parser.level):
            raise RefusedError("DB index is out of range")
    elif queue.selected is None:
        parser.database(state)
    check_length(parser, transactions.length + 1)
    check_memory(parser, transactions.size + size)
    parser.check_sizes(command, arguments, size)
    if parser.level >= Since.LONG_TRANSACTIONS:
        added = size - (ARGUMENT_BYTES - FRAMING_BYTES) * len(arguments)
        watched = transactions.size - queue.size
        _check_encoded(parser, watched + queue.calls.encoded_bytes + added)


def check_watched(parser: Parser, size: int) -> None:
    """Refuses watched keys that take up too many bytes."""
    if parser.level >= Since.LONG_TRANSACTIONS:
        _check_encoded(parser, size)


def check_length(parser: Parser, commands: int) -> None:
    """Refuses a transaction of too many commands."""
    if parser.level < Since.LONG_TRANSACTIONS and commands > parser.limits.transaction_commands:
        most = parser.limits.transaction_commands
        raise RefusedError(f"transaction exceeds maximum allowed length ({most} commands)")


def check_memory(parser: Parser, size: int) -> None:
    """Refuses a transaction that takes up too many bytes while it is executed."""
    if parser.level < Since.LONG_TRANSACTIONS:
        _check_encoded(parser, size)
    elif size > parser.max_transaction_bytes:
        limit = parser.max_transaction_bytes
        raise RefusedError(f"transaction exceeds maximum allowed memory ({limit} bytes)")


def not_allowed() -> RefusedError:
    return RefusedError("Command not allowed inside a transaction")


def _check_encoded(parser: Parser, size: int) -> None:
    limit = parser.max_request_bytes
    if size > limit:
        raise RefusedError(f"transaction exceeds maximum allowed size ({limit} bytes)")


def _check_local(parser: Parser, command: Definition, arguments: Arguments, earlier: int) -> None:
    """Checks a command that this node executes alone, after `earlier` such commands."""
    if Trait.NOT_IN_TRANSACTION in command.traits_of(arguments):
        raise not_allowed()
    most = parser.limits.transaction_local_commands
    if earlier >= most:
        raise RefusedError(
            f"transaction has more than {most} commands about the connection or the server"
        )
