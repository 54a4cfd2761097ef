"""The basic connection commands: `PING`, `ECHO`, `SELECT`, `RESET` and `QUIT`."""

from typing import Final

from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import RefusedError
from quorate.node.calls.requests import EMPTY_QUERY, Read
from quorate.node.calls.traits import Trait
from quorate.node.definitions.node_command import Barrier, CommandResult, NodeContext, NodeFamily
from quorate.node.features.pubsub.broker import Broker
from quorate.node.features.pubsub.commands import ping_as_subscriber
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.monitoring.meter import Meter
from quorate.protocol.integers import matches_integer
from quorate.protocol.replies import OK, Reply, SimpleString

CONNECTION = NodeFamily("connection")

_PONG: Final = SimpleString("PONG")


@CONNECTION.command(
    "PING [message]", "fast", "Answers PONG, or its argument.", Trait.WHILE_SUBSCRIBED
)
def ping(context: NodeContext, *message: bytes) -> CommandResult:
    if len(message) > 1:
        raise RefusedError("wrong number of arguments for 'ping' command")
    reply: Reply = message[0] if message else _PONG
    if context.is_queued:
        return reply
    if context.state.is_subscribed:
        if context.state.protocol == 2:
            reply = [b"pong", message[0] if message else b""]
        return ping_as_subscriber(context, reply)
    if context.state.tracker is not None:
        # Run as a read, so the reply follows the invalidations for all writes answered earlier.
        return Barrier(Read(EMPTY_QUERY, lambda _: reply))
    return reply


@CONNECTION.command("ECHO message", "fast", "Answers its argument.")
def echo(_: NodeContext, message: bytes) -> Reply:
    return message


@CONNECTION.command("SELECT index", "fast", "Chooses a database.", Trait.SELECTS)
def select(context: NodeContext, index: bytes) -> Reply:
    """Selects a database. After an error, `ConnectionState.note_rejection` leaves none selected."""
    if not matches_integer(index):
        raise RefusedError("value is not an integer or out of range")
    if not 0 <= int(index) < databases_at(context.level):
        raise RefusedError("DB index is out of range")
    context.state.database = int(index)
    return OK


@CONNECTION.command(
    "RESET",
    "noscript loading stale fast no_auth",
    "Resets the connection's state.",
    Trait.NOT_QUEUED,
    Trait.WHILE_SUBSCRIBED,
)
def reset(context: NodeContext) -> Reply:
    context.part(Meter).monitors.remove(context.connection)
    context.part(Trackers).forget(context.connection, context.now)
    context.part(Broker).forget(context.connection, context.now)
    context.connection.reset_state()
    return SimpleString("RESET")


@CONNECTION.command(
    "QUIT",
    "fast noscript no_auth",
    "Ends the connection.",
    Trait.NOT_QUEUED,
    Trait.WHILE_SUBSCRIBED,
)
def quit_(context: NodeContext) -> Reply:
    context.close()
    return OK
