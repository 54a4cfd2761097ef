"""A connection's id and name, and its description in `CLIENT LIST` and `ACL LOG`.

A connection id starts with the node's id. Behind a load balancer, a client may get an id from one
node and use it on another, as in `CLIENT TRACKING ... REDIRECT`. The prefix keeps that id from
matching another client's connection there.
"""

from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from quorate.kv.errors import RefusedError
from quorate.node.connections.connection import Connection
from quorate.protocol.addresses import unix_path

_MAX_NAME_BYTES = 1024  # a name is kept in memory for as long as its connection

_IDS_PER_NODE = 10**10
_NODES = 100_000
"""Keeps the ids below 2**53, which is the largest exact integer of JavaScript."""


def describe_client(client: Connection, now: int) -> str:
    """Returns the line of `CLIENT LIST`."""
    state, transactions = client.state, client.state.transactions
    input_bytes = client.parser.kept_bytes + client.pending_bytes + transactions.kept_bytes
    output_bytes = client.output_bytes + client.unsent_bytes + client.push_bytes
    subscriptions = state.subscriptions or {}
    fields: dict[str, int | str] = {
        "id": client.id,
        "addr": client.addresses[0],
        "laddr": client.addresses[1],
        "fd": client.descriptor,
        "name": state.name.decode(),
        "age": (now - client.opened_at) // 1_000_000,
        "idle": (now - client.activity.input_at) // 1_000_000,
        "flags": _flags(client),
        "db": state.database or 0,
        "sub": subscriptions.get(CHANNEL, 0),
        "psub": subscriptions.get(PATTERN, 0),
        "ssub": subscriptions.get(SHARD_CHANNEL, 0),
        "multi": -1 if transactions.queue is None else transactions.length,
        "watch": len(transactions.watched),
        "qbuf": client.parser.kept_bytes,
        "qbuf-free": 0,  # a connection has no buffers of a fixed size
        "argv-mem": client.pending_bytes,
        "multi-mem": transactions.kept_bytes,
        "rbs": 0,
        "rbp": 0,
        "obl": 0,
        "oll": client.queued_replies,
        "omem": output_bytes,
        "tot-mem": input_bytes + output_bytes,
        "events": "r" * (not client.is_closing) + "w" * (not client.is_writable),
        "cmd": client.command_name or "NULL",
        "user": state.user_name.decode(errors="replace"),
        "redir": -1 if state.tracker is None else state.tracker.options.redirect,
        "resp": state.protocol,
        "lib-name": state.library.decode(),
        "lib-ver": state.library_version.decode(),
    }
    return " ".join(f"{name}={value}" for name, value in fields.items())


def _flags(client: Connection) -> str:
    """Returns the flag letters, in the same order as Redis."""
    state, tracker = client.state, client.state.tracker
    flags = {
        "O": state.is_monitor,
        "P": state.is_subscribed,
        "x": state.transactions.queue is not None,
        "b": client.is_blocked,
        "t": tracker is not None,
        "R": tracker is not None and tracker.is_redirect_broken,
        "B": tracker is not None and tracker.options.is_broadcast,
        "c": client.is_closing,
        "U": bool(unix_path(client.addresses[0])),
        "T": not state.touches,
    }
    return "".join(letter for letter, is_set in flags.items() if is_set) or "N"


def connection_name(name: bytes) -> bytes:
    """Returns the name, or raises `RefusedError` if it is not valid for a connection."""
    return printable_name(name, "Client names")


def printable_name(word: bytes, what: str) -> bytes:
    if len(word) > _MAX_NAME_BYTES:
        raise RefusedError(f"{what} cannot be longer than {_MAX_NAME_BYTES} bytes.")
    if any(not 0x21 <= byte <= 0x7E for byte in word):
        raise RefusedError(f"{what} cannot contain spaces, newlines or special characters.")
    return word


def first_connection_id(node: int) -> int:
    return node % _NODES * _IDS_PER_NODE + 1


def is_connection_of(node: int, connection_id: int) -> bool:
    """Whether a node would give out this id."""
    return 0 <= connection_id - first_connection_id(node) < _IDS_PER_NODE
