"""The messages between servers: one struct for each message of the protocol.

Each Raft message is a request or an answer. A request's `id` is unique for its sender, even across
restarts, and the answer repeats it. A request has at most one answer, which may be lost or late.
So the protocol fits both streams of frames and remote procedure calls. No message names its
sender, because the link knows it.

Names and fields follow Figure 2 of the Raft paper where possible. `ReplicaReport` and `StepReport`
use the same links, but bypass Raft.
"""

from typing import Annotated, final

import msgspec

from quorate.raft.entry import Entry
from quorate.raft.snapshot import SnapshotMetadata

Number = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
"""An index, term, id or size. `codec.peer` rejects a message with a number outside this range.

The range leaves room to increment any such number and still send and store the result.
"""


class PreVote(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Would you vote for me in `term`? Changes nothing at either end (dissertation §9.6)."""

    id: Number
    term: Number
    last_log_index: Number
    last_log_term: Number


class PreVoteAnswer(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """The answer to `PreVote`; `term` is the answering server's current term."""

    id: Number
    term: Number
    vote_granted: bool


class RequestVote(msgspec.Struct, frozen=True, array_like=True, tag=3, gc=False):
    """The RequestVote RPC (Raft §5.2, §5.4.1).

    Attributes:
        id: the request's id.
        term: the candidate's term.
        last_log_index: the index of the candidate's last entry.
        last_log_term: the term of the candidate's last entry.
        is_transfer: whether the leader has told it to stand (`TimeoutNow`). Voters then do not
            refuse merely because they still hear that leader (dissertation §4.2.3).
    """

    id: Number
    term: Number
    last_log_index: Number
    last_log_term: Number
    is_transfer: bool = False


class RequestVoteAnswer(msgspec.Struct, frozen=True, array_like=True, tag=4, gc=False):
    """The results of the RequestVote RPC.

    `time_ms` is the current cluster time, as the voter knows it; 0 if it does not.
    """

    id: Number
    term: Number
    vote_granted: bool
    time_ms: Number = 0


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag=14, gc=False):
    """The leader of `term` wants the receiver to lead: stand for election at once (§3.10).

    It has no answer but the request for votes that follows.
    """

    id: Number
    term: Number


class AppendEntries(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The AppendEntries RPC (Raft §5.3); without entries it is a heartbeat (§5.2).

    `time_ms` is the current cluster time.

    Raft only carries the last three fields (`Raft.report_pace`).
    `majority_applied` is the last entry that a majority has applied or is applying. `stalled_ms` is
    how long a long command has held up the leader; None before the leader's first report.
    `is_in_debt` asks the follower to hold slow writes back.
    """

    id: Number
    term: Number
    prev_log_index: Number
    prev_log_term: Number
    leader_commit: Number
    entries: tuple[Entry, ...]
    time_ms: Number = 0
    majority_applied: Number = 0
    stalled_ms: Number | None = None
    is_in_debt: bool = False


class AppendEntriesAnswer(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The results of the AppendEntries RPC, with the fast backtracking of §5.3.

    Attributes:
        id: the request's id.
        term: the follower's current term.
        success: whether the follower's log matches the leader's up to `match_index`.
        match_index: on success the last index that the request vouched for, durable at the
            follower; 0 otherwise.
        conflict_index: on failure the first index that the leader should try: the first entry
            of the conflicting term, or the one after the follower's last entry.
        conflict_term: on failure the term of the follower's entry at `prev_log_index`; 0 if it
            has none there.
        applied_index: on success the last entry that the follower has applied or is applying.
        wants_commits: on success whether clients of the follower wait for what others write, so
            that it should not learn of commits only with the next heartbeat.
        is_applying: whether the entry at `applied_index` is unfinished.
    """

    id: Number
    term: Number
    success: bool
    match_index: Number
    conflict_index: Number
    conflict_term: Number
    applied_index: Number = 0
    wants_commits: bool = False
    is_applying: bool = False


class SnapshotNeeded(msgspec.Struct, frozen=True, array_like=True, tag=11, gc=False):
    """The answer of a follower whose own snapshot cannot be read any more.

    It answers `AppendEntries`, and `InstallSnapshot` with a snapshot that is too old.

    Attributes:
        id: the id of the request.
        term: the follower's current term.
        index: the lowest index that the requested snapshot must cover.
    """

    id: Number
    term: Number
    index: Number


class InstallSnapshot(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """The InstallSnapshot RPC (Raft §7): a chunk of the leader's snapshot.

    Attributes:
        id: the request's id.
        term: the leader's term.
        snapshot: what the snapshot covers.
        size: the size of the whole snapshot.
        offset: the position of `data` in the snapshot.
        data: the chunk; with the last one, `offset + len(data) == size`.
    """

    id: Number
    term: Number
    snapshot: SnapshotMetadata
    size: Number
    offset: Number
    data: bytes


class InstallSnapshotAnswer(msgspec.Struct, frozen=True, array_like=True, tag=13, gc=False):
    """The results of the InstallSnapshot RPC.

    Attributes:
        id: the id of the request.
        term: the follower's current term.
        next_offset: the offset up to which the follower has the snapshot. If it equals the size,
            the snapshot is installed and durable, or was not needed.
    """

    id: Number
    term: Number
    next_offset: Number


class ReadIndex(msgspec.Struct, frozen=True, array_like=True, tag=7, gc=False):
    """Asks the leader for the index at which a read is linearizable (§6.4)."""

    id: Number
    term: Number


class ReadIndexAnswer(msgspec.Struct, frozen=True, array_like=True, tag=8, gc=False):
    """The answer to `ReadIndex`; without `read_index` if the server does not lead.

    `time_ms` is the current cluster time.
    """

    id: Number
    term: Number
    read_index: Number | None
    time_ms: Number = 0


@final
class Forward(msgspec.Struct, frozen=True, array_like=True, tag=9, gc=False):
    """Passes proposals on to the leader; `data` is opaque to Raft."""

    id: Number
    term: Number
    data: bytes


class ForwardAnswer(msgspec.Struct, frozen=True, array_like=True, tag=10, gc=False):
    """The answer to `Forward`; without `data` if the server does not lead."""

    id: Number
    term: Number
    data: bytes | None


class ForwardPlaced(msgspec.Struct, frozen=True, array_like=True, tag=19, gc=False):
    """The leader has appended the `Forward` with `forward_id` at `index`, and answers it later.

    It has no answer, and `id` is 0.
    """

    id: Number
    term: Number
    forward_id: Number
    index: Number


class CommitOffer(msgspec.Struct, frozen=True, array_like=True, tag=20, gc=False):
    """The entries up to `index` are committed once the receiver has stored them (`offers`).

    It has no answer, and `id` is 0.
    """

    id: Number
    term: Number
    index: Number


class ReplicaReport(msgspec.Struct, frozen=True, array_like=True, tag=17, gc=False):
    """Checksums of the sender's state machine. It bypasses Raft, and has no answer.

    Only servers with the feature `replica-comparison` get it. `id` and `term` are 0.
    """

    id: Number
    term: Number
    data: bytes


class StepReport(msgspec.Struct, frozen=True, array_like=True, tag=18, gc=False):
    """Reports whether the sender's state machine failed or succeeded at a step of an entry.

    The message bypasses Raft, and exists since level 8. `id` and `term` are 0.
    """

    id: Number
    term: Number
    entry: Number
    position: Number
    has_failed: bool
    data_id: str


PeerMessage = (
    PreVote
    | PreVoteAnswer
    | RequestVote
    | RequestVoteAnswer
    | TimeoutNow
    | AppendEntries
    | AppendEntriesAnswer
    | SnapshotNeeded
    | InstallSnapshot
    | InstallSnapshotAnswer
    | ReadIndex
    | ReadIndexAnswer
    | Forward
    | ForwardAnswer
    | ForwardPlaced
    | CommitOffer
    | ReplicaReport
    | StepReport
)
