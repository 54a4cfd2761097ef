"""`SUBSCRIBE` and related commands, and the restrictions on a subscribed connection.

These commands have no ordinary replies. The `Broker` pushes their confirmations once this node has
applied the new subscriber counts, and the connection waits until then. In RESP2, a subscribed
client may send few other commands, because it could not distinguish most replies from messages.
"""

import re
from typing import Final

from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from quorate.kv.definitions.access import MAX_CHANNEL_BYTES
from quorate.kv.definitions.definition import Definition
from quorate.kv.errors import RefusedError
from quorate.kv.formats.subscriptions import MAX_PATTERN_BYTES
from quorate.node.calls.requests import Immediate
from quorate.node.calls.sizes import MANY_ARGUMENTS, longest_argument
from quorate.node.calls.traits import Trait
from quorate.node.connections.connection import Connection
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.connections.state import ConnectionState
from quorate.node.definitions.node_command import CommandResult, NodeContext, NodeFamily
from quorate.node.definitions.parser import Arguments, parse_number
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.features.pubsub.broker import Broker
from quorate.node.turn import NodeParts
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply

SUBSCRIPTIONS = NodeFamily(
    "pubsub",
    Trait.WHILE_SUBSCRIBED,
    Trait.NOT_IN_TRANSACTION,
    Trait.SHOWN_IF_VALID,
)

RESUMING = NodeFamily("quorate", Trait.NO_RULE, Trait.NOT_IN_TRANSACTION)

_NO_REPLY: Final = Immediate(b"")
_MAX_NAME_BYTES: Final = 64
_match_position: Final = re.compile(rb"(\w{0,64}):(\d{1,30})").fullmatch


def _define(syntax: str, summary: str, kind: bytes, *, joins: bool) -> None:
    @SUBSCRIPTIONS.command(
        syntax, "pubsub noscript loading stale", summary, level=Since.MESSAGES, is_raw=True
    )
    def run(context: NodeContext) -> CommandResult:
        return _change(context, kind, joins=joins)


_define("SUBSCRIBE channel [channel ...]", "Subscribes to channels.", CHANNEL, joins=True)
_define(
    "PSUBSCRIBE pattern [pattern ...]",
    "Subscribes to the channels that match patterns.",
    PATTERN,
    joins=True,
)
_define(
    "SSUBSCRIBE shardchannel [shardchannel ...]",
    "Subscribes to shard channels, which `SPUBLISH` reaches.",
    SHARD_CHANNEL,
    joins=True,
)
_define(
    "UNSUBSCRIBE [channel [channel ...]]",
    "Unsubscribes from the given channels, or from all.",
    CHANNEL,
    joins=False,
)
_define(
    "PUNSUBSCRIBE [pattern [pattern ...]]",
    "Unsubscribes from the given patterns, or from all.",
    PATTERN,
    joins=False,
)
_define(
    "SUNSUBSCRIBE [shardchannel [shardchannel ...]]",
    "Unsubscribes from the given shard channels, or from all.",
    SHARD_CHANNEL,
    joins=False,
)


def _change(context: NodeContext, kind: bytes, *, joins: bool) -> CommandResult:
    connection, broker = context.connection, context.part(Broker)
    names = context.arguments[1:]
    limit = MAX_PATTERN_BYTES if kind == PATTERN else MAX_CHANNEL_BYTES
    if joins and longest_argument(names) > limit:
        what = "pattern" if kind == PATTERN else "channel"
        raise RefusedError(f"{what} exceeds maximum allowed size ({limit} bytes)")
    if connection.has_unanswered:
        return Wait(WaitReason.EARLIER_REPLIES)
    broker.request(connection, kind, names, context.now, joins=joins)
    return _NO_REPLY


@RESUMING.command(
    "QUORATE.FOLLOW [position count]",
    "noscript loading stale",
    "Adds positions to a subscriber's confirmations, and may resume from a position.",
    level=Since.MESSAGES,
    is_raw=True,
)
def follow(context: NodeContext) -> Reply:
    arguments, start = context.arguments[1:], None
    if len(arguments) == 2:
        match = _match_position(arguments[0])
        if match is None:
            raise RefusedError("invalid position")
        start = match[1], int(match[2]), parse_number(arguments[1], "the count", least=0)
    elif arguments:
        raise RefusedError("wrong number of arguments for 'quorate.follow' command")
    context.part(Broker).follow(context.connection, start)
    return OK


@RESUMING.command(
    "QUORATE.SUBSCRIBER name serial",
    "noscript loading stale",
    "Names a subscriber that moves between nodes, and lets the node renew its position.",
    level=Since.MESSAGES,
)
def name_subscriber(context: NodeContext, name: bytes, serial: bytes) -> Reply:
    number = parse_number(serial, "the serial", least=0)
    context.part(Broker).name(context.connection, _checked(name), number, level=context.level)
    return OK


@RESUMING.command(
    "QUORATE.UNFOLLOW name",
    "noscript loading stale",
    "Stops counting a named subscriber that has closed its connection, or is about to.",
    Trait.WHILE_SUBSCRIBED,
    level=Since.MESSAGES,
)
def unfollow(context: NodeContext, name: bytes) -> Reply:
    context.part(Broker).unfollow(context.connection, _checked(name), level=context.level)
    return OK


def _checked(name: bytes) -> bytes:
    if not 0 < len(name) <= _MAX_NAME_BYTES:
        raise RefusedError(f"a subscriber's name must have 1 to {_MAX_NAME_BYTES} bytes")
    return name


@RESUMING.command(
    "QUORATE.POSITION",
    "noscript loading stale",
    "Returns a subscriber's position, after all earlier messages.",
    Trait.WHILE_SUBSCRIBED,
    level=Since.MESSAGES,
)
def position(context: NodeContext) -> CommandResult:
    if context.connection.has_unanswered:
        return Wait(WaitReason.EARLIER_REPLIES)
    context.part(Broker).request_position(context.connection, context.now)
    return _NO_REPLY


def continue_subscribing(connection: Connection, parts: NodeParts, now: int) -> bool:
    """Ends the wait for confirmations if the next request is another subscription command.

    That command must be certain to be accepted immediately, since an error would overtake the
    confirmations. It must also list its channels or patterns: otherwise its meaning depends on the
    effect of the earlier commands.

    Returns:
        Whether the next request must be handled now.
    """
    last, following = connection.command, connection.unread[0]
    if (
        last is None
        or last.group != SUBSCRIPTIONS.group
        or not 1 < len(following) <= MANY_ARGUMENTS
    ):
        return False
    command = SUBSCRIPTIONS.commands.get(following[0].upper())
    return (
        command is not None
        and longest_argument(following) <= MAX_PATTERN_BYTES
        and parts.get(Authorizer).admits_at_once(connection, command, following)
        and parts.get(Broker).interrupt_wait(connection, now)
    )


def ping_as_subscriber(context: NodeContext, reply: Reply) -> CommandResult:
    """Answers a `PING` after all messages that were published before it, on any node."""
    connection = context.connection
    if connection.has_unanswered:
        return Wait(WaitReason.EARLIER_REPLIES)
    encoded = b"" if context.state.muted_requests else context.encode(reply)
    context.part(Broker).ping(connection, encoded, context.now)
    return _NO_REPLY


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
