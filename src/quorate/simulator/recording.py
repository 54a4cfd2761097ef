"""Records a simulated run for display: server states, messages, faults and client calls.

A world reports its events to a `RunRecorder`, which does not affect the run. `page` renders
the resulting `Recording` as a web page. In a long run, the oldest messages, calls and log index
changes are dropped. Leaders, terms, faults and the reasons why servers were down are always kept.

All times are virtual microseconds, and all lists are in chronological order.
"""

import re
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import msgspec

from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    CommitOffer,
    Forward,
    ForwardAnswer,
    ForwardPlaced,
    InstallSnapshot,
    InstallSnapshotAnswer,
    PeerMessage,
    PreVote,
    PreVoteAnswer,
    ReadIndexAnswer,
    RequestVote,
    RequestVoteAnswer,
    SnapshotNeeded,
)
from quorate.simulator.checks.history import History, RecordedAppend, RecordedOperation
from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import HistoryError

_UNDER_WAY, _ARRIVED, _LOST, _CUT_OFF = "under way", "arrived", "lost", "cut off"
"""The possible fates of a message."""


class ServerSample(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The state of a server, starting at the time `at`.

    While the server is down, all fields except the first four are 0.
    """

    at: int
    node: int
    role: str
    """`leader`, `candidate`, `pre-candidate`, `follower`, `learner`, `outsider` (not a member by
    its own configuration) or `down`."""
    why: str = ""
    """Why the server is down."""
    is_paused: bool = False
    term: int = 0
    leader: int = 0
    """The leader according to this server; 0 for none."""
    commit_index: int = 0
    last_applied: int = 0
    durable_index: int = 0
    log_start: int = 0
    """The entry before the first one in its log."""
    last_index: int = 0
    last_term: int = 0
    snapshot_index: int = 0
    """The last entry that its newest snapshot covers."""


class RecordedMessage(msgspec.Struct, array_like=True, kw_only=True):
    """One copy of a message between servers."""

    kind: str
    """The message's type name. Heartbeats and their replies have their own names."""
    sender: int
    to: int
    sent: int
    ended: int | None = None
    """When the copy arrived or was lost; None if it was still in flight at the end of the run."""
    fate: str = _UNDER_WAY
    """`arrived`, `lost` when it was sent, `cut off` later, or `under way` at the end."""
    id: int
    """The request id, which the reply shares; 0 if the message has no id."""
    fields: str
    """The message's content as text."""
    is_twin: bool
    """Whether it is the second copy of a message that is delivered twice."""


class RecordedFault(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """A fault, or a command of the operator."""

    at: int
    until: int | None
    """When the fault ended or was scheduled to end; None if it has no duration."""
    what: str
    nodes: tuple[int, ...]
    """The affected servers; empty if the fault targets no particular server."""


class RecordedCall(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """A client's call."""

    client: str
    connection: str
    """The number of the connection, if the client is a plain one."""
    what: str
    """The command as a text."""
    begun: int
    ended: int | None
    """When the client got an outcome; None if never."""
    outcome: str
    """The call's outcome.

    An append is `acknowledged`, `unknown`, `not executed` or `pending`. A read is `answered` or
    `not answered`.
    """
    result: str
    is_wrong: bool
    """Whether it is one of the calls that contradict each other."""


class RecordedFailure(msgspec.Struct, frozen=True, kw_only=True):
    """The error that ended a run."""

    kind: str
    """The name of the exception."""
    text: str
    at: int
    nodes: tuple[int, ...]
    """The servers that the message names, or else those that had just acted."""


class Recording(msgspec.Struct, frozen=True, kw_only=True):
    """The recorded events of one run.

    Messages are complete from `messages_since`, states from `details_since`, and calls from
    `calls_since`.
    """

    ended: int
    nodes: tuple[int, ...]
    """The servers that ever ran."""
    states: Sequence[ServerSample]
    messages: Sequence[RecordedMessage]
    marks: Sequence[RecordedFault]
    calls: Sequence[RecordedCall]
    failure: RecordedFailure | None
    messages_since: int
    details_since: int
    calls_since: int


# ---------------------------------------------------------------------- the recorder

_MAX_MESSAGES, _MAX_DETAILS, _MAX_CALLS = 60_000, 50_000, 20_000
"""The default limits of `RunRecorder`. They keep a recording's web page to about 15 MB."""
MAX_TEXT = 4_000
"""Longer texts are shortened in the middle, because a failure message may quote whole values."""
_SHOWN_ELEMENTS = 3
_HEARTBEAT = "Heartbeat"


class _ProcessState(NamedTuple):
    """The state of a server that can change while the server does nothing."""

    node: Node | None
    is_paused: bool


class _MessageCopy:
    """Records whether a copy of a message arrives."""

    def __init__(self, message: RecordedMessage, scheduler: Scheduler) -> None:
        self._message = message
        self._scheduler = scheduler

    def arrived(self) -> None:
        self._end(_ARRIVED)

    def lost(self) -> None:
        self._end(_CUT_OFF if self._scheduler.now > self._message.sent else _LOST)

    def _end(self, fate: str) -> None:
        self._message.fate = fate
        self._message.ended = self._scheduler.now


class RunRecorder:
    """Records one run. Pass the recorder to the `World`.

    Args:
        max_details: the number of states to keep in which only log indices changed.
        max_calls: the number of calls to keep, in addition to those that contradict each other.
        describe: formats a call and its result, for calls that are not real appends or reads.
    """

    def __init__(
        self,
        *,
        max_messages: int = _MAX_MESSAGES,
        max_details: int = _MAX_DETAILS,
        max_calls: int = _MAX_CALLS,
        describe: Callable[[RecordedOperation], tuple[str, str]] | None = None,
    ) -> None:
        self._describe = describe or _describe_call
        self._max_messages = max_messages
        self._max_details = max_details
        self._max_calls = max_calls
        self._scheduler = Scheduler()
        self._servers: Iterable[SimulatedServer] = ()
        self._history = History()
        self._seen: dict[NodeId, _ProcessState] = {}
        self._last_active: list[NodeId] = []
        self._latest: dict[NodeId, ServerSample] = {}
        self._turning_points: list[ServerSample] = []
        self._details: deque[ServerSample] = deque()
        self._details_since = 0
        self._messages: deque[RecordedMessage] = deque()
        self._messages_since = 0
        self._heartbeats: set[tuple[NodeId, int]] = set()
        self._marks: list[RecordedFault] = []
        self._failure: RecordedFailure | None = None
        self._wrong: tuple[object, ...] = ()

    # ------------------------------------------------------------------ called by the world

    def begin(
        self, scheduler: Scheduler, servers: Iterable[SimulatedServer], history: History
    ) -> None:
        """Attaches the recorder to a run. `servers` must include every server that may start."""
        self._scheduler = scheduler
        self._servers = servers
        self._history = history

    def after_event(self) -> None:
        """Records the new states of servers; called before `has_acted` is reset."""
        active: list[NodeId] = []
        for server in self._servers:
            seen = _ProcessState(server.node, server.is_paused)
            if server.has_acted or self._seen.get(server.id) != seen:
                self._seen[server.id] = seen
                self._note_state(server)
                active.append(server.id)
        if active:
            self._last_active = active

    def sent(
        self, sender: NodeId, to: NodeId, message: PeerMessage | None, *, is_twin: bool = False
    ) -> _MessageCopy:
        """See `network.Watcher`."""
        kind = _kind_of(message)
        message_id = 0 if message is None else message.id
        if kind == _HEARTBEAT:
            self._heartbeats.add((sender, message_id))
        elif kind == "AppendEntriesAnswer" and (to, message_id) in self._heartbeats:
            kind = "HeartbeatAnswer"  # only its request distinguishes it from other answers
        recorded = RecordedMessage(
            kind=kind,
            sender=sender,
            to=to,
            sent=self._scheduler.now,
            id=message_id,
            fields="" if message is None else _describe_message(message),
            is_twin=is_twin,
        )
        self._messages.append(recorded)
        if len(self._messages) > self._max_messages:
            oldest = self._messages.popleft()
            self._messages_since = oldest.sent + 1
        return _MessageCopy(recorded, self._scheduler)

    def mark(self, what: str, nodes: Sequence[NodeId], until: int | None) -> None:
        """Records a fault, or a command of the operator; see `RecordedFault`."""
        self._marks.append(
            RecordedFault(at=self._scheduler.now, until=until, what=what, nodes=tuple(nodes))
        )

    def failed(self, error: Exception) -> None:
        """Records the error that ends the run."""
        self.after_event()
        text = str(error)
        named = [
            NodeId(int(number))
            for numbers in re.findall(r"\bnodes? \(?(\d+)(?:,[^)]*\))?(?: and \(?(\d+))?", text)
            for number in numbers
            if number
        ]
        self._failure = RecordedFailure(
            kind=type(error).__name__,
            text=_shorten(text) or "an assertion does not hold",
            at=self._scheduler.now,
            nodes=tuple(dict.fromkeys(named or self._last_active)),
        )
        if isinstance(error, HistoryError):
            self._failure = msgspec.structs.replace(self._failure, nodes=())
            self._wrong = error.calls

    # ------------------------------------------------------------------ the recording

    def recording(self) -> Recording:
        operations = self._history.operations
        left_out = max(0, len(operations) - self._max_calls)
        calls = [
            self._call(operation)
            for position, operation in enumerate(operations)
            if position >= left_out or self._is_wrong(operation)
        ]
        return Recording(
            ended=self._scheduler.now,
            nodes=tuple(sorted(self._latest)),
            states=[*self._turning_points, *self._details],
            messages=list(self._messages),
            marks=self._marks,
            calls=calls,
            failure=self._failure,
            messages_since=self._messages_since,
            details_since=self._details_since,
            calls_since=operations[left_out - 1].begun + 1 if left_out else 0,
        )

    def _note_state(self, server: SimulatedServer) -> None:
        before = self._latest.get(server.id)
        if before is None and server.node is None and not server.why_down:
            return  # it was never started
        now = _state_of(server, self._scheduler.now)
        if before is not None and msgspec.structs.replace(before, at=now.at) == now:
            return
        self._latest[server.id] = now
        self._details.append(now)
        if len(self._details) > self._max_details:
            self._drop_detail()

    def _drop_detail(self) -> None:
        """Drops the oldest state if only log indices changed in it; otherwise archives it."""
        oldest = self._details.popleft()
        before = next(
            (state for state in reversed(self._turning_points) if state.node == oldest.node), None
        )
        if before is None or _without_indices(before) != _without_indices(oldest):
            self._turning_points.append(oldest)
        else:
            self._details_since = oldest.at + 1

    def _is_wrong(self, operation: RecordedOperation) -> bool:
        return any(operation is wrong for wrong in self._wrong)

    def _call(self, operation: RecordedOperation) -> RecordedCall:
        writer = operation.writer
        name = writer.name.decode()
        client, connection = (name, "") if writer.settles else name.rsplit("-", 1)
        what, result = self._describe(operation)
        if isinstance(operation, RecordedAppend):
            outcome = operation.outcome
        else:
            outcome = "not answered" if operation.value is None else "answered"
        return RecordedCall(
            client=client,
            connection=connection,
            what=what,
            begun=operation.begun,
            ended=operation.ended,
            outcome=outcome,
            result=result,
            is_wrong=self._is_wrong(operation),
        )


def _state_of(server: SimulatedServer, now: int) -> ServerSample:
    if server.node is None:
        return ServerSample(at=now, node=server.id, role="down", why=_shorten(server.why_down))
    raft = server.node.raft
    role = raft.role_name
    if role == "follower" and not raft.configuration.is_voter(server.id):
        is_member = raft.configuration.member(server.id) is not None
        role = "learner" if is_member else "outsider"
    return ServerSample(
        at=now,
        node=server.id,
        role=role,
        is_paused=server.is_paused,
        term=raft.current_term,
        leader=raft.leader or 0,
        commit_index=raft.commit_index,
        last_applied=server.node.state.last_applied,
        durable_index=raft.durable_index,
        log_start=raft.log_start.index,
        last_index=raft.last_index,
        last_term=raft.last_term,
        snapshot_index=raft.snapshot.index,
    )


def _without_indices(state: ServerSample) -> tuple[object, ...]:
    return state.role, state.why, state.is_paused, state.term, state.leader


# ---------------------------------------------------------------------- texts


def _describe_call(operation: RecordedOperation) -> tuple[str, str]:
    key = operation.key.decode()
    if isinstance(operation, RecordedAppend):
        result = "" if operation.length is None else f"length {operation.length}"
        return f"append {_without_padding(operation.element)} to {key}", result
    return f"read {key}", "" if operation.value is None else _describe_value(operation.value)


def _describe_value(value: bytes) -> str:
    """Returns the length of a value and its last elements."""
    last = value.rsplit(b";", _SHOWN_ELEMENTS + 1)[1:]
    end = _without_padding(b";".join(last))
    return f"{len(value)} bytes" + (f", ending with {end}" if value else "")


def _without_padding(element: bytes) -> str:
    """Shortens the padding in writer names that were made long on purpose."""
    return re.sub("x{10,}", "x…", element.decode())


def _shorten(text: str) -> str:
    if len(text) <= MAX_TEXT:
        return text
    half = MAX_TEXT // 2
    return f"{text[:half]} … {len(text) - MAX_TEXT} characters … {text[-half:]}"


def _kind_of(message: PeerMessage | None) -> str:
    """Returns the name of a message's type; None stands for a hello."""
    match message:
        case None:
            return "Hello"
        case AppendEntries(entries=()):
            return _HEARTBEAT
        case _:
            return type(message).__name__


def _describe_message(message: PeerMessage) -> str:
    """Returns all fields of a message but its id, in one line."""
    return f"term {message.term}, {_describe_fields(message)}".removesuffix(", ")


def _describe_fields(message: PeerMessage) -> str:  # noqa: PLR0912 - one for each message
    match message:
        case PreVote() | RequestVote():
            is_transfer = isinstance(message, RequestVote) and message.is_transfer
            reason = ", as its leader has asked it to" if is_transfer else ""
            return f"last entry {message.last_log_index} of term {message.last_log_term}{reason}"
        case PreVoteAnswer(vote_granted=granted) | RequestVoteAnswer(vote_granted=granted):
            return "vote granted" if granted else "vote refused"
        case AppendEntries():
            previous = f"after entry {message.prev_log_index} of term {message.prev_log_term}"
            return f"{_describe_entries(message)} {previous}, commit index {message.leader_commit}"
        case AppendEntriesAnswer(success=True):
            return f"success up to entry {message.match_index}"
        case AppendEntriesAnswer():
            term = f", where it has term {message.conflict_term}" * (message.conflict_term > 0)
            return f"conflict, continue from entry {message.conflict_index}{term}"
        case SnapshotNeeded(index=index):
            return f"needs a snapshot of entry {index} or a later one"
        case InstallSnapshot(snapshot=snapshot, offset=offset):
            piece = f"bytes {offset} to {offset + len(message.data)} of {message.size}"
            return f"snapshot of entry {snapshot.index} of term {snapshot.term}, {piece}"
        case InstallSnapshotAnswer(next_offset=offset):
            return f"has {offset} bytes"
        case ReadIndexAnswer(read_index=index):
            return "no read index" if index is None else f"read index {index}"
        case Forward(data=data):
            return f"{len(data)} bytes of proposals"
        case ForwardAnswer(data=data):
            return "does not lead" if data is None else f"{len(data)} bytes of answers"
        case ForwardPlaced(index=index):
            return f"proposals are in entry {index}"
        case CommitOffer(index=index):
            return f"commit up to entry {index} once it is stored"
        case _:  # ReadIndex, ReplicaReport, TimeoutNow
            return ""


def _describe_entries(message: AppendEntries) -> str:
    if not message.entries:
        return "no entries"
    first, last = message.entries[0], message.entries[-1]
    if first is last:
        return f"entry {first.index} of term {first.term}"
    terms = f"terms {first.term} to {last.term}"
    term = f"term {first.term}" if first.term == last.term else terms
    return f"entries {first.index} to {last.index} of {term}"
