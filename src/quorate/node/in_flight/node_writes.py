"""Writes that the node makes on its own behalf, and retries without a timeout.

A client's write can time out, and its reply is then lost. That is not acceptable for a pop whose
element may have to be put back, or for a subscriber count that must reach the cluster. Such writes
use a second session of the node, so that retrying them delays no client.

The session is opened for the first write, and has no keep-alive, so a node that does not use it
adds nothing to the log.
"""

from collections.abc import Callable
from typing import Final

from quorate.kv.errors import MalformedError
from quorate.kv.formats.entries import decode_reply
from quorate.node.calls.requests import Write
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.in_flight.own_session import OwnSession, PendingWrite, SessionUse
from quorate.node.limits import NodeLimits
from quorate.node.turn import TicketHolder
from quorate.protocol.replies import ErrorReply, Reply
from quorate.replica.outcomes import Report
from quorate.wire.resp_reply import RespVersion

OUTCOME_UNKNOWN: Final = ErrorReply(
    "UNKNOWN", "the outcome is unknown: it may have been executed, once"
)
"""Replaces the reply if the session has expired, or the node stops without a leader."""

OnReply = Callable[[Reply, int], None]
"""A callback that takes the state machine's reply, or `OUTCOME_UNKNOWN`, and the current time.

It runs in the pausable task that handles outcomes, so it may pause. The state may be busy, and a
follower may not have applied the write yet.
"""


def _unchanged(reply: bytes, _protocol: RespVersion) -> bytes:
    return reply


class NodeWrites(TicketHolder):
    """Executes each write once, in the order of `add`. Each caller bounds its own writes."""

    def __init__(self, first_session: OwnSession, limits: NodeLimits) -> None:
        self.session = first_session.sibling(SessionUse.NODE_WRITES, _unchanged)
        """Carries the writes. It is driven only while some are unanswered."""
        self.unanswered: dict[ReplySlot, OnReply] = {}
        self._no_client = Connection.without_client(limits)

    def add(self, command: bytes, on_reply: OnReply, now: int) -> None:
        """Queues an encoded write. It is submitted once the cluster has `Since.NODE_WRITES`."""
        if not self.unanswered:
            self.session.replace_if_idle(now)
        slot = ReplySlot(self._no_client, Write, len(command), now, 0)
        self.unanswered[slot] = on_reply
        self.session.add(PendingWrite(slot, [command]))

    def take_report(self, report: Report, now: int) -> None:
        self.session.take_report(report, now)
        self._report_outcomes(now)

    def _report_outcomes(self, now: int) -> None:
        """Passes on the replies that the session has received."""
        for slot in self.session.take_settled():
            reply = _decoded(slot)
            self.unanswered[slot](reply, now)
            del self.unanswered[slot]  # only now, since the node must not stop during a pause

    def abandon_all(self, now: int) -> None:
        """Reports `OUTCOME_UNKNOWN` for every write, because the node stops and has no leader."""
        self.session.abandon_all()
        self._report_outcomes(now)


def _decoded(slot: ReplySlot) -> Reply:
    assert slot.reply is not None
    try:
        return decode_reply(slot.reply)
    except MalformedError:  # the session's own `UNKNOWN`, or a wrong answer of another node
        return OUTCOME_UNKNOWN
