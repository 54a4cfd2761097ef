"""Follows the subscriptions of one pub/sub connection, so that they can resume on another node.

Every node applies the same messages in the same order. After `QUORATE.FOLLOW`, a node reports its
*position* in that order with each confirmation, and in reply to `QUORATE.POSITION`. The last
position and the number of messages since then say exactly what the subscriber has received. The
next node gets both and the confirmed subscriptions, and sends the messages that were missed.

If no node has those messages any more, there is a *gap*. The subscriptions then start afresh.

A frozen or partitioned node is silent, just like a node that has no messages. A heartbeat tells
them apart, because a node answers it only while it is in contact with a majority.
"""

from typing import Any

from quorate.client.core.engine.connections import ServerConnections
from quorate.client.core.errors import Meaning, is_busy, meaning_of
from quorate.client.core.pipelines.replies import RawReply, value_of
from quorate.client.core.pipelines.requests import Words
from quorate.protocol.replies import ErrorReply
from quorate.protocol.sentinel import EVENT_CHANNELS

HEARTBEAT_US = 1_000_000
"""How often the position is renewed. Nodes keep only recent messages, so traffic is no excuse."""
PROMPT_US = 250_000
"""A heartbeat that takes longer may bring a position that other nodes are about to forget."""
MAX_NAMES_PER_REQUEST = 512
SUBSCRIBE_COMMANDS = (b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE")
SUBSCRIPTION_COMMANDS = frozenset(
    {*SUBSCRIBE_COMMANDS, b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE"}
)

_FOLLOW = b"QUORATE.FOLLOW"
_POSITION = b"QUORATE.POSITION"
_MESSAGES = (b"message", b"pmessage", b"smessage")


class OwnCommand(list[bytes]):
    """A command from `Subscriptions`, whose replies the application does not see."""


class Subscriptions:
    """The confirmed subscriptions of a connection, and its position among the messages.

    The owner sends the commands from `take_commands` before the application's, and holds the
    application's back while `is_moving`. It reports each message, each reply to an `OwnCommand` or
    to a change of subscriptions, and the end of each connection.

    Invariant: with a position, the owner has received exactly `_count` messages since that
    position, and `names` has not changed since.
    """

    def __init__(self, connections: ServerConnections) -> None:
        self.names: dict[bytes, dict[bytes, None]] = {kind: {} for kind in SUBSCRIBE_COMMANDS}
        """The confirmed names, by the command that subscribes to them; read-only."""
        self.heartbeat_at = 0
        """When to send a `heartbeat`, if no reply is due; read-only."""
        self.is_up_to_date = False
        """Whether the last reply brought a recent position, so that a move is safe; read-only."""
        self._connections = connections
        self._position: bytes | None = None
        self._count = 0
        self._change: Words = []  # the command of the last confirmation
        self._confirmed = 0  # how many of its names are confirmed, while others are not
        self._unsent = [OwnCommand([_FOLLOW])]
        self._moving_commands = 0  # the unanswered commands that restore `names` on a node

    @property
    def is_subscribed(self) -> bool:
        return any(self.names.values())

    @property
    def is_moving(self) -> bool:
        """Whether the subscriptions have lost their node, and are not yet active on another."""
        return self._moving_commands > 0

    @property
    def has_gap(self) -> bool:
        """Whether the subscriptions are moving, and will miss messages."""
        return self.is_moving and self._position is None

    def take_commands(self) -> list[OwnCommand]:
        commands, self._unsent = self._unsent, []
        return commands

    def heartbeat(self) -> OwnCommand:
        return OwnCommand([_POSITION])

    # ------------------------------------------------------------------ what a node sends

    def note_message(self, message: list[Any]) -> None:
        """Counts a message, unless it is a Sentinel event or an invalidation, which are local."""
        self._count += isinstance(message[-1], bytes) and message[-2] not in EVENT_CHANNELS

    def note_reply(self, command: Words, value: Any, now: int) -> bool:
        """Handles a reply to the oldest unanswered command. Returns whether it is the last."""
        name, position, self.is_up_to_date = command[0], None, False
        if isinstance(value, ErrorReply):
            self._note_rejection(command)
        elif name == _POSITION:
            position = value[1]
        elif name in SUBSCRIPTION_COMMANDS:
            position = value[3] if len(value) > 3 else None
            if position is None and not self.is_moving:
                # The node rejected `QUORATE.FOLLOW` before the feature level was raised. The
                # position of the last heartbeat does not cover this change.
                self._position = None
            if not self._confirm(command, value[1]):
                self._note_position(position)
                return False
        self._moving_commands -= self.is_moving
        self._note_position(position)
        if not self.is_moving and name != _FOLLOW:  # which a node accepts without a majority
            self._connections.node_answered(now)
            self.is_up_to_date = position is not None and now < self.heartbeat_at + PROMPT_US
            if name != b"PING":
                self.heartbeat_at = now + HEARTBEAT_US
        return True

    def _note_position(self, position: bytes | None) -> None:
        if position is not None and not self.is_moving:  # or it would not cover all names
            self._position, self._count = position, 0

    def _confirm(self, command: Words, name: bytes) -> bool:
        """Records one confirmation; returns whether it is the last of its command."""
        names = self.names[command[0].replace(b"UN", b"")]
        if command[0] in SUBSCRIBE_COMMANDS:
            names[name] = None
        else:
            names.pop(name, None)
        if len(command) == 1:  # without names, the command ends all subscriptions of its kind
            return not names
        self._change, self._confirmed = command, (self._confirmed + 1) % (len(command) - 1)
        return not self._confirmed

    def _note_rejection(self, command: Words) -> None:
        if not isinstance(command, OwnCommand) or command[0] not in SUBSCRIBE_COMMANDS:
            return
        if len(command) > 2:  # the user may have lost access to only one of the names
            self._unsent += [OwnCommand([command[0], name]) for name in command[1:]]
            self._moving_commands += len(command) - 1
        else:
            del self.names[command[0]][command[1]]

    # ------------------------------------------------------------------ changing nodes

    def is_refusal(self, value: object) -> bool:
        """Whether a reply says that this node cannot serve or resume the subscriptions."""
        is_resuming = self.is_moving and not self.has_gap
        return isinstance(value, ErrorReply) and (is_resuming or is_outage(value))

    def note_refusal(self, connection: int, error: ErrorReply, now: int) -> None:
        """Fails the connection. Gives the position up once no node can resume from it."""
        self._connections.request_refused(connection, error, now)
        if error.code == "GAP" or not is_outage(error):
            had_all_turns = self._connections.avoid_node(connection)
            self._position = None if had_all_turns else self._position

    def leave_node(self) -> None:
        """Prepares the commands for the next node.

        A partly confirmed command loses its confirmed names, so that the owner can send it again.
        """
        del self._change[1 : 1 + self._confirmed]
        self._confirmed = 0
        commands: list[Words] = []
        for kind, subscribed in self.names.items():
            names, size = list(subscribed), MAX_NAMES_PER_REQUEST
            commands += [[kind, *names[at : at + size]] for at in range(0, len(names), size)]
        if commands and self._position is not None:
            commands = [[_FOLLOW, self._position, b"%d" % self._count], *commands, [_POSITION]]
        else:
            self._position, commands = None, [[_FOLLOW], *commands]
        self._unsent = [OwnCommand(each) for each in commands]
        self._moving_commands = len(commands) if self.is_subscribed else 0


def without_position(reply: Any) -> Any:
    """Returns a confirmation in the form that Redis sends."""
    value = value_of(reply)
    if not isinstance(value, list) or len(value) < 4:
        return reply
    if reply is value:
        return value[:3]
    end = -len(b"$%d\r\n%b\r\n" % (len(value[3]), value[3]))
    return RawReply(value[:3], reply.data[:1] + b"3" + reply.data[2:end])


def is_message(value: object) -> bool:
    return isinstance(value, list) and len(value) > 2 and value[0] in _MESSAGES


def is_outage(reply: object) -> bool:
    """Whether an error is about the node, so that another node may accept the request."""
    return isinstance(reply, ErrorReply) and (
        is_busy(reply) or meaning_of(reply.code) is not Meaning.INVALID
    )
