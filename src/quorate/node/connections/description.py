"""How a connection is named, and described in `CLIENT LIST` and `ACL LOG`."""

from quorate.kv.errors import CommandError
from quorate.node.connections.connection import Connection

_MAX_NAME_BYTES = 1024  # a name is kept in memory for as long as its connection


def describe_client(client: Connection, now: int) -> str:
    """Returns the line of `CLIENT LIST`."""
    state, transactions = client.state, client.state.transactions
    fields: dict[str, int | str] = {
        "id": client.id,
        "addr": client.addresses[0],
        "laddr": client.addresses[1],
        "name": state.name.decode(),
        "age": (now - client.opened_at) // 1_000_000,
        "idle": (now - client.active_at) // 1_000_000,
        "flags": "O" * state.is_monitor + "x" * (transactions.queue is not None) or "N",
        "db": state.database or 0,
        "sub": 0,
        "psub": 0,
        "multi": -1 if transactions.queue is None else transactions.length,
        "watch": len(transactions.watched),
        "qbuf": client.parser.kept_bytes,
        "omem": client.output_bytes,
        "cmd": "" if client.command is None else client.command.name,
        "user": state.user_name.decode(errors="replace"),
        "resp": state.protocol,
        "lib-name": state.library.decode(),
        "lib-ver": state.library_version.decode(),
    }
    return " ".join(f"{name}={value}" for name, value in fields.items())


def connection_name(name: bytes) -> bytes:
    """Returns the name, or raises `CommandError` if it is not valid for a connection."""
    return printable_name(name, "Client names")


def printable_name(word: bytes, what: str) -> bytes:
    if len(word) > _MAX_NAME_BYTES:
        raise CommandError(f"{what} cannot be longer than {_MAX_NAME_BYTES} bytes.")
    if any(not 0x21 <= byte <= 0x7E for byte in word):
        raise CommandError(f"{what} cannot contain spaces, newlines or special characters.")
    return word
