"""What Raft returns to its driver and to the layer above, and what it gets from the disk.

`take_events()` returns results for the layer above. `take_ready()` tells the driver what to do:
send the messages at once, write to the log, and call `persisted(number)` when that write is
durable. Messages that depend on a write (votes, answers to AppendEntries) stay in Raft until then,
so no driver can send them too early.
"""

import msgspec

from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.messages import InstallSnapshot, PeerMessage
from quorate.raft.snapshot import LogStart, SnapshotMetadata


class LogWrite(msgspec.Struct, frozen=True):
    """One write to the durable log. All of it becomes durable together, or nothing.

    Attributes:
        number: the number of the write, counted from 1 at each start of the process.
        term: the current term.
        voted_for: the candidate that this server voted for in that term.
        entries: consecutive entries. They replace everything in the log from the first one's index
            on. Empty if only term and vote changed. Entries that do not fit come with the next
            write.
        start: where the log begins from now on, if a snapshot has changed that; see `LogStart`.
            Applies before `entries`.
        is_large: whether there is one entry, with more than `LARGE_DATA_BYTES`.
    """

    number: int
    term: int
    voted_for: NodeId | None
    entries: tuple[Entry, ...] = ()
    start: LogStart | None = None
    is_large: bool = False


class DurableState(msgspec.Struct, frozen=True):
    """What the disk holds when a server starts: term, vote, a snapshot and the log after it.

    Attributes:
        term: the current term.
        voted_for: the candidate that this server voted for in that term.
        snapshot: what the newest snapshot covers.
        entries: consecutive entries, from `start` on, at least up to `snapshot.index`.
        log_start: the entry after which the log begins. That is the end of the snapshot, unless the
            log keeps some entries before it.
        snapshot_size: the snapshot's size in bytes, as sent by `InstallSnapshot`.
        snapshot_is_lost: whether the snapshot is unreadable. `snapshot` then holds what the log
            records about it. Such a server votes, but needs a snapshot before it takes entries or
            stands for election.
    """

    term: int
    voted_for: NodeId | None
    snapshot: SnapshotMetadata
    entries: tuple[Entry, ...] = ()
    log_start: LogStart | None = None
    snapshot_size: int = 0
    snapshot_is_lost: bool = False

    @property
    def is_blank(self) -> bool:
        """Whether this server has never voted and has no data."""
        return self.term == 0 and self.snapshot.index == 0 and not self.entries

    @property
    def start(self) -> LogStart:
        """The entry after which the log begins."""
        return self.log_start or LogStart(self.snapshot.index, self.snapshot.term)


class Envelope(msgspec.Struct, frozen=True, gc=False):
    """A message and its receiver."""

    to: NodeId
    message: PeerMessage


class ChunkToSend(msgspec.Struct, frozen=True):
    """A chunk of this server's newest snapshot, or of the one before, for a follower.

    The driver reads the bytes, adds them to the request and sends it. If the snapshot was removed,
    the driver sends nothing; to Raft that is a lost message.

    Attributes:
        to: the follower.
        request: the request to send, once `data` is filled with `length` bytes from its `offset`
            on.
        length: the size of the chunk in bytes.
        is_doubted: whether to check the whole snapshot first. If it is damaged, send nothing and
            call `Raft.snapshot_damaged`.
    """

    to: NodeId
    request: InstallSnapshot
    length: int
    is_doubted: bool = False


class ReceivedChunk(msgspec.Struct, frozen=True):
    """A chunk of the leader's snapshot, to write; then call `Raft.chunk_written`.

    It continues the previous chunk, and no further chunk is returned before that call. Offset 0
    always begins a new file, even if part of the same snapshot exists, because another leader
    encodes the same state in different bytes.
    """

    sender: NodeId
    request: InstallSnapshot


class ReadyRead(msgspec.Struct, frozen=True, gc=False):
    """A read that is linearizable once the state machine has applied `index`."""

    ticket: int
    index: int


class ForwardedProposal(msgspec.Struct, frozen=True, gc=False):
    """Proposals of another server, to answer once with `answer_forward`."""

    origin: NodeId
    request_id: int
    data: bytes


class ForwardAnswered(msgspec.Struct, frozen=True, gc=False):
    """The leader's answer to a `forward` of this server."""

    ticket: int
    data: bytes


class ForwardRefused(msgspec.Struct, frozen=True, gc=False):
    """The server that received the proposals was not the leader, and did nothing.

    If the network delivered the request twice, the earlier copy may have been executed.
    """

    ticket: int


class ForwardLost(msgspec.Struct, frozen=True, gc=False):
    """There is no answer: the leader changed, its link broke, or time ran out.

    The proposals may have been executed.
    """

    ticket: int


ForwardOutcome = ForwardAnswered | ForwardRefused | ForwardLost


class Acknowledged(msgspec.Struct, frozen=True, gc=False):
    """What another server has reported to this leader as durable.

    Attributes:
        term: the term of the acknowledgement, which is durable there too.
        index: the index up to which its log matches the leader's.
    """

    term: int
    index: int


class FollowerState(msgspec.Struct, frozen=True, gc=False):
    """What a leader knows of another member.

    Attributes:
        match_index: the index up to which its log is known to be durable and equal to the leader's.
        silent_us: the time since its last answer.
        is_in_touch: whether `silent_us` is less than an election timeout, and its link was not lost
            since.
        lacks_log: whether it needs a snapshot or much of the log.
        answer_us: how long one of its last answers took.
        applied_index: the last entry that it has reported as applied; 0 if none.
        is_applying: whether it had not finished that entry.
    """

    match_index: int
    silent_us: int
    is_in_touch: bool
    lacks_log: bool
    answer_us: int
    applied_index: int = 0
    is_applying: bool = False

    @property
    def is_able(self) -> bool:
        """Whether the follower could take over leadership at once, and can help commit writes."""
        return self.is_in_touch and not self.lacks_log


class Ready(msgspec.Struct, frozen=True):
    """What the driver has to do.

    Attributes:
        messages: the messages to send at once, in order.
        write: the write to make durable. There is never more than one that is not yet `persisted`.
        chunks: parts of this server's snapshot to read and send.
        received: chunks of a snapshot to write, in order.
    """

    messages: list[Envelope]
    write: LogWrite | None
    chunks: list[ChunkToSend] = msgspec.field(default_factory=list)
    received: list[ReceivedChunk] = msgspec.field(default_factory=list)


ReadyFields = tuple[list[Envelope], LogWrite | None, list[ChunkToSend], list[ReceivedChunk]]


class Events(msgspec.Struct):
    """The new results for the layer above; each list is in order.

    Attributes:
        snapshot: a snapshot on this server's disk, found at the start or received from the leader.
            It replaces the state. `committed` continues after it when `Raft.snapshot_restored` was
            called. If another snapshot comes before that, only the newer one counts.
        snapshot_wanted: if not 0, take a snapshot that covers at least this index, because a
            follower needs one. The request is repeated until there is one.
        committed: entries to apply, consecutive except after a snapshot or a restart.
        reads: reads that may be served when their index is applied.
        forwarded: proposals of other servers, for this leader to propose.
        forward_outcomes: one outcome for each `forward` of this server.
    """

    snapshot: SnapshotMetadata | None = None
    snapshot_wanted: int = 0
    committed: tuple[Entry, ...] = ()
    reads: list[ReadyRead] = msgspec.field(default_factory=list)
    forwarded: list[ForwardedProposal] = msgspec.field(default_factory=list)
    forward_outcomes: list[ForwardOutcome] = msgspec.field(default_factory=list)

    @property
    def is_something(self) -> bool:
        """Whether there is anything to take, apart from entries and snapshots."""
        return bool(self.reads or self.forwarded or self.forward_outcomes)


EventFields = tuple[
    SnapshotMetadata | None,
    int,
    tuple[Entry, ...],
    list[ReadyRead],
    list[ForwardedProposal],
    list[ForwardOutcome],
]
