"""Follows the subscriptions of one pub/sub connection, so that they can resume on another node.

Every node applies the same messages in the same order. After `QUORATE.FOLLOW`, a node reports its
*position* in that order with each confirmation, and in reply to `QUORATE.POSITION`. The last
position and the number of messages since then say exactly what the subscriber has received. The
next node gets both and the confirmed subscriptions, and sends the messages that were missed.

If no node has those messages any more, there is a *gap*. The subscriptions then start afresh.

`QUORATE.POSITION` is also the heartbeat, because a node answers it only while it is in contact with
a majority. Most subscribers rarely send one (see `heartbeats`). After `QUORATE.SUBSCRIBER`, a node
itself sends a *renewal* of the position before that gets too old. That command also gives the
subscriber a name, by which the cluster counts it once while it moves.
"""

import random
from typing import Any, Final

from mypy_extensions import mypyc_attr

from quorate.client.core.engine.connections import ServerConnections
from quorate.client.core.engine.heartbeats import Heartbeat, SharedHeartbeats
from quorate.client.core.errors import Meaning, is_busy, meaning_of
from quorate.client.core.pipelines.replies import RawReply, value_of
from quorate.client.core.pipelines.requests import Words
from quorate.protocol.replies import NAME_TAKEN, ErrorReply
from quorate.protocol.sentinel import EVENT_CHANNELS

PROMPT_US = 250_000
"""A heartbeat that takes longer may bring a position that other nodes are about to forget."""
MAX_NAMES_PER_REQUEST = 512
SUBSCRIBE_COMMANDS = (b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE")
SUBSCRIPTION_COMMANDS = frozenset(
    {*SUBSCRIBE_COMMANDS, b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE"}
)

_FOLLOW: Final = b"QUORATE.FOLLOW"
_POSITION: Final = b"QUORATE.POSITION"
_SUBSCRIBER: Final = b"QUORATE.SUBSCRIBER"
_MESSAGES: Final = (b"message", b"pmessage", b"smessage")


@mypyc_attr(native_class=False)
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

    def __init__(
        self, connections: ServerConnections, heartbeats: SharedHeartbeats, rng: random.Random
    ) -> None:
        self.names: dict[bytes, dict[bytes, None]] = {kind: {} for kind in SUBSCRIBE_COMMANDS}
        """The confirmed names, by the command that subscribes to them; read-only."""
        self.heartbeat = Heartbeat(heartbeats)
        self.is_up_to_date = False
        """Whether the last reply brought a recent position, so that a move is safe; read-only."""
        self._connections = connections
        self._position: bytes | None = None
        self._count = 0
        self._change: Words = []  # the command of the last confirmation
        self._confirmed = 0  # how many of its names are confirmed, while others are not
        self._rng = rng
        self._name = self._draw_name()
        self._serial = 0  # grows with each connection, so that the cluster knows the latest
        self._is_renewed = False  # whether the node has accepted `_SUBSCRIBER`
        self._unsent = [OwnCommand([_FOLLOW]), OwnCommand([_SUBSCRIBER, self._name, b"0"])]
        self._moving_commands = 0  # the unanswered commands that restore `names` on a node

    def _draw_name(self) -> bytes:
        return self._rng.randbytes(12).hex().encode()

    @property
    def is_subscribed(self) -> bool:
        for names in self.names.values():  # noqa: SIM110 - a generator would be slower
            if names:
                return True
        return False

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

    def take_heartbeat(self, now: int) -> OwnCommand:
        self.heartbeat.note_sent(now)
        return OwnCommand([_POSITION])

    @property
    def farewell(self) -> Words:
        """The command, for any node, that ends the subscriber's count; empty if it has none."""
        return [b"QUORATE.UNFOLLOW", self._name] if self.is_subscribed else []

    def close(self) -> None:
        """Call this before closing the last connection, which gets the farewell if it works."""
        self.heartbeat.stop()
        self.heartbeat.wake = None
        if self._is_renewed and self.farewell:
            self._connections.send_last([tuple(self.farewell)])

    # ------------------------------------------------------------------ what a node sends

    def note_message(self, message: list[Any]) -> None:
        """Counts a message, unless it is a Sentinel event or an invalidation, which are local."""
        self._count += isinstance(message[-1], bytes) and message[-2] not in EVENT_CHANNELS

    def note_renewal(self, renewal: list[Any]) -> None:
        self._note_position(renewal[1])

    def note_reply(self, command: Words, value: Any, now: int) -> bool:
        """Handles a reply to the oldest unanswered command. Returns whether it is the last."""
        name, position, self.is_up_to_date = command[0], None, False
        if name == _SUBSCRIBER:
            self._is_renewed = not isinstance(value, ErrorReply)
        elif isinstance(value, ErrorReply):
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
        if self.is_moving or name in {_FOLLOW, _SUBSCRIBER}:  # these need no majority
            return True
        self._connections.node_answered(now)
        self.is_up_to_date = position is not None and now < self.heartbeat.due_at + PROMPT_US
        if not self.is_subscribed:
            self.heartbeat.stop()
        elif name != b"PING":
            server = self._connections.current_server or ""
            self.heartbeat.note_answer(server, now, may_rest=self._is_renewed)
        return True

    def _note_position(self, position: bytes | None) -> None:
        if position is not None and not self.is_moving:  # or it would not cover all names
            self._position, self._count = position, 0

    def _confirm(self, command: Words, name: Any) -> bool:
        """Records one confirmation; returns whether it is the last. `name` may be None."""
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
        if not isinstance(value, ErrorReply) or _SUBSCRIBER.decode() in value.text:
            return False  # a node of release 0.8.0 does not know that command
        return (self.is_moving and not self.has_gap) or is_outage(value)

    def note_refusal(self, connection: int, error: ErrorReply, now: int) -> None:
        """Fails the connection. Gives the position up once no node can resume from it."""
        self._connections.request_refused(connection, error, now)
        if error.text == NAME_TAKEN:
            self._name = self._draw_name()
        elif error.code == "GAP" or not is_outage(error):
            had_all_turns = self._connections.avoid_node(connection, now)
            self._position = None if had_all_turns else self._position

    def leave_node(self, now: int) -> None:
        """Prepares the commands for the next node.

        A partly confirmed command loses its confirmed names, so that the owner can send it again.
        """
        del self._change[1 : 1 + self._confirmed]
        self._confirmed, self._is_renewed = 0, False
        self._serial += self._rng.randrange(1, 2**32)  # the clones of a machine must differ
        self.heartbeat.note_failure(now)
        commands: list[Words] = []
        for kind, subscribed in self.names.items():
            names, size = list(subscribed), MAX_NAMES_PER_REQUEST
            commands += [[kind, *names[at : at + size]] for at in range(0, len(names), size)]
        if commands:
            self._connections.spread(self.heartbeat, now)
        if commands and self._position is not None:
            commands = [[_FOLLOW, self._position, b"%d" % self._count], *commands, [_POSITION]]
        else:
            self._position, commands = None, [[_FOLLOW], *commands]
        commands.insert(1, [_SUBSCRIBER, self._name, b"%d" % self._serial])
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


def is_renewal(value: object) -> bool:
    return isinstance(value, list) and len(value) == 2 and value[0] == b"renewal"


def is_outage(reply: object) -> bool:
    """Whether an error is about the node, so that another node may accept the request."""
    return isinstance(reply, ErrorReply) and (
        is_busy(reply) or meaning_of(reply.code) is not Meaning.INVALID
    )
