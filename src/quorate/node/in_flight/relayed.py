"""Commands that a node passes on to another member, for clients that cannot reach that member.

An operator's machine may reach only one node of the cluster. Through that node it can read the
status of the others, and send commands to the leader.
"""

from quorate.node.calls.requests import RelayedCommand
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.monitoring.overview import Overview
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.replies import ErrorReply, Reply
from quorate.wire.resp_reply import encode_reply

MAX_RELAYED_COMMANDS = 8
"""The most commands that are relayed at a time, each over a connection of its own."""

_TOO_MANY = ErrorReply(
    "TRYAGAIN", f"not now: {MAX_RELAYED_COMMANDS} other commands are being passed on"
)
_NO_ANSWER = ErrorReply("TRYAGAIN", "the other member has not answered in time")


class Relays(NodePart):
    """Tracks unanswered relayed commands. This part is awake while some are not yet sent."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._unanswered: dict[int, ReplySlot] = {}
        self._new: list[tuple[int, RelayedCommand]] = []
        self.settled: list[ReplySlot] = []
        """What `take_settled` returns next; read-only."""
        self.sleep()

    def add(self, ticket: int, relayed: RelayedCommand, slot: ReplySlot) -> None:
        """Adds a command; its reply goes to this slot."""
        slot.move_to(Stage.SENT)
        self._unanswered[ticket] = slot
        if len(self._unanswered) > MAX_RELAYED_COMMANDS:
            self.answer(ticket, _TOO_MANY)
        else:
            self._new.append((ticket, relayed))
            self.wake()

    def submit(self, turn: Turn) -> None:
        for ticket, relayed in self._new:
            address = self.parts.get(Overview).client_address(relayed.member)
            if address is None:
                self.take_reply(ticket, ErrorReply("ERR", f"there is no member {relayed.member}"))
            else:
                turn.ready.relays.append((ticket, address, relayed))
        self._new.clear()
        self.sleep()

    def take_reply(self, ticket: int, reply: Reply) -> None:
        """Handles another member's reply."""
        slot = self.answer(ticket, reply)
        if slot is not None and not slot.connection.is_gone:
            slot.connection.activate()

    def answer(self, ticket: int, reply: Reply = _NO_ANSWER) -> ReplySlot | None:
        """Answers a command; returns its slot, or None if it was answered before."""
        slot = self._unanswered.pop(ticket, None)
        if slot is not None:
            slot.finish(encode_reply(reply, slot.protocol))
            self.settled.append(slot)
        return slot

    def take_settled(self) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self.settled = self.settled, []
        return settled


class PendingRelay:
    """A command that another member is to answer."""

    def __init__(self, ticket: int) -> None:
        self.ticket = ticket
