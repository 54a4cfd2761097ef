"""The line that the node's log gets for each change of members, users or settings."""

from quorate.kv.errors import printable
from quorate.node.connections.connection import Connection

MAX_AUDITED_WORDS = 500


def audit_line(connection: Connection, words: list[str]) -> str:
    """Returns the line for a call that this node has accepted."""
    return f"{describe_client(connection)} sent: {' '.join(map(_quoted, words))}"


def describe_client(connection: Connection) -> str:
    """Returns the user and the address of a client, for the node's log."""
    return f"user {_quoted(printable(connection.state.user_name))} at {connection.addresses[0]}"


def _quoted(word: str) -> str:
    """Quotes an argument if it could be mistaken for several arguments or lines."""
    return word if word and word.isprintable() and not {" ", "'", '"'} & set(word) else repr(word)
