"""What a subscribed client may send. In RESP2 it could not tell most replies from messages."""

from quorate.kv.errors import RefusedError
from quorate.kv.table.definition import Definition
from quorate.node.connections.state import ConnectionState
from quorate.node.parsing.parser import Arguments
from quorate.node.traits import Trait


def check_while_subscribed(
    state: ConnectionState, command: Definition, arguments: Arguments, level: int
) -> None:
    """Raises `RefusedError` unless a subscribed client may make a call."""
    if state.protocol == 2 and Trait.WHILE_SUBSCRIBED not in command.traits:
        command.syntax.check_length(arguments)
        if command.subcommands is not None and len(arguments) > 1:
            command.subcommands.resolve(arguments[1:], level)
        error = RefusedError(
            f"Can't execute '{command.name_of(arguments)}': only (P|S)SUBSCRIBE / "
            "(P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        )
        raise state.transactions.refuse(command, error)
