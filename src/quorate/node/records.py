"""What a node keeps about requests under way: records without logic."""

import msgspec

from quorate.node.connection import Slot
from quorate.node.requests import Read


class PendingWrite(msgspec.Struct, eq=False):
    """Writes of one plain connection that arrived together. They are submitted together.

    Attributes:
        slot: gets the replies.
        commands: encoded for the state machine.
        seq: number of the first command in the session; 0 before it has one.
        submissions: how many submissions may have put the commands into a log.
        replies: to the first commands, as far as they are known.
    """

    slot: Slot
    commands: list[bytes]
    seq: int = 0
    submissions: int = 0
    replies: tuple[bytes, ...] = ()

    @property
    def first_unanswered(self) -> int:
        """The number of the first command without a known reply."""
        return self.seq + len(self.replies)


class SubmittedWrites(msgspec.Struct, frozen=True):
    """One submission of consecutive writes; without writes, it opens or keeps the session.

    Attributes:
        session: id of the session.
        epoch: of the session; see `OwnSession._repeat`.
        first_seq: number of the first command. Earlier commands of the first write are answered.
        writes: the writes.
    """

    session: int
    epoch: int
    first_seq: int
    writes: tuple[PendingWrite, ...]


class PendingRead(msgspec.Struct, frozen=True):
    """A read that may not be answered yet.

    Attributes:
        ticket: at the replica.
        slot: gets the reply.
        read: the request.
        reserved_bytes: for the reply, if the read runs with a write.
    """

    ticket: int
    slot: Slot
    read: Read
    reserved_bytes: int = 0


class PendingQuestion(msgspec.Struct, frozen=True):
    """A command that another member is to answer."""

    ticket: int
