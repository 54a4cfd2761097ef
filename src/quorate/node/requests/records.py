"""What a node keeps about requests under way: records without logic."""

from quorate.kv.reads import Query
from quorate.node.connections.connection import ReplySlot


class PendingWrite:
    """Writes of one plain connection that arrived together. They are submitted together.

    Attributes:
        slot: gets the replies.
        commands: the writes, encoded for the state machine.
        seq: number of the first command in the session; 0 before it has one.
        submissions: how many submissions may have put the commands into a log.
        replies: the replies known so far, to the first commands.
        author: the `Write.author` of all commands.
    """

    __slots__ = ("author", "commands", "replies", "seq", "slot", "submissions")

    def __init__(self, slot: ReplySlot, commands: list[bytes]) -> None:
        self.slot = slot
        self.commands = commands
        self.seq = 0
        self.submissions = 0
        self.replies: tuple[bytes, ...] = ()
        self.author: Query | None = None

    @property
    def first_unanswered(self) -> int:
        """The number of the first command without a known reply."""
        return self.seq + len(self.replies)


class SubmittedWrites:
    """One submission of consecutive writes; without writes, it opens or renews the session.

    Attributes:
        session: id of the session.
        epoch: increases whenever the session submits all unanswered writes again.
        first_seq: number of the first command. Earlier commands of the first write are answered.
    """

    def __init__(
        self, session: int, epoch: int, first_seq: int, writes: tuple[PendingWrite, ...]
    ) -> None:
        self.session = session
        self.epoch = epoch
        self.first_seq = first_seq
        self.writes = writes


class PendingRelay:
    """A command that another member is to answer."""

    def __init__(self, ticket: int) -> None:
        self.ticket = ticket
