"""The line that the node's log gets for each change of members, users or settings."""

from quorate.kv.acl.user_changes import prepare_rules, without_hash
from quorate.kv.table.definition import Command
from quorate.node.connections.connection import Connection
from quorate.node.connections.requests import printable
from quorate.node.parsing.parser import Arguments

_AUDITED = frozenset(
    {
        "acl|deluser",
        "acl|setuser",
        "config|resetstat",
        "config|set",
        "quorate.date",
        "quorate.level",
        "quorate.member",
    }
)
_SHOWN_WORDS = 500


def audit_lines(connection: Connection, command: Command, arguments: Arguments) -> list[str]:
    """Returns the line for a call that this node has accepted, if it needs one."""
    name = command.permission(arguments)[0]
    if (printable(arguments[2]).lower() if name == "quorate.ask" else name) not in _AUDITED:
        return []
    shown = [printable(word) for word in arguments[:_SHOWN_WORDS]]
    if name == "acl|setuser":
        shown[3:] = map(without_hash, prepare_rules(arguments[3:]))
    return [f"{describe_client(connection)} sent: {' '.join(map(_quoted, shown))}"]


def describe_client(connection: Connection) -> str:
    """Returns the user and the address of a client, for the node's log."""
    return f"user {_quoted(printable(connection.state.user_name))} at {connection.addresses[0]}"


def _quoted(word: str) -> str:
    """Returns a word so that it cannot be taken for several words or lines."""
    return word if word and word.isprintable() and not {" ", "'", '"'} & set(word) else repr(word)
