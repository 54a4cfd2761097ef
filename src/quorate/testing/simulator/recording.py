"""The recording of one simulated run: states of servers, messages, faults and clients' calls.

A `recorder.RunRecorder` makes it, and the web page of `quorate swarm --record` shows it.
"""

from collections.abc import Sequence

import msgspec

UNDER_WAY, ARRIVED, LOST, CUT_OFF = "under way", "arrived", "lost", "cut off"
"""The possible fates of a message."""


class ServerSample(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The state of a server from some time on.

    While it is down, all fields but the first four are 0.

    Attributes:
        at: the time from which this state holds.
        node: the id of the server.
        role: `leader`, `candidate`, `pre-candidate`, `follower`, `learner`, `outsider` (not a
            member by its own configuration) or `down`.
        why: why it is down.
        is_paused: whether its process is paused.
        term: its current term.
        leader: the leader that it knows; 0 for none.
        commit_index: as in Raft.
        last_applied: as in Raft.
        durable_index: the last entry on its disk.
        log_start: the entry before the first one in its log.
        last_index: the last entry in its log.
        last_term: the term of that entry.
        snapshot_index: the last entry that its newest snapshot covers.
    """

    at: int
    node: int
    role: str
    why: str = ""
    is_paused: bool = False
    term: int = 0
    leader: int = 0
    commit_index: int = 0
    last_applied: int = 0
    durable_index: int = 0
    log_start: int = 0
    last_index: int = 0
    last_term: int = 0
    snapshot_index: int = 0


class RecordedMessage(msgspec.Struct, array_like=True, kw_only=True):
    """One copy of a message between servers.

    Attributes:
        kind: the name of its type; heartbeats and the answers to them have names of their own.
        sender: the server that sent it.
        to: the server that it is for.
        sent: when it was sent.
        ended: when it arrived, or would have; None if it is under way when the run ends.
        fate: `arrived`, `lost` when it was sent, `cut off` later, or `under way` at the end.
        id: the id of the request, also in the answer to it; 0 if it has none.
        fields: its content as a text.
        is_twin: whether it is the second copy of a message that is delivered twice.
    """

    kind: str
    sender: int
    to: int
    sent: int
    ended: int | None = None
    fate: str = UNDER_WAY
    id: int
    fields: str
    is_twin: bool


class RecordedFault(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """A fault, or a command of the operator.

    Attributes:
        at: when it happened.
        until: when it ended, or was to end; None if it has no duration.
        what: the name of the fault or command.
        nodes: the servers that it concerns; empty if it concerns none in particular.
    """

    at: int
    until: int | None
    what: str
    nodes: tuple[int, ...]


class RecordedCall(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """A client's call.

    Attributes:
        client: the name of the client.
        connection: the number of the connection, if the client is a plain one.
        what: the command as a text.
        begun: when it was sent.
        ended: when the client got an outcome; None if never.
        outcome: `acknowledged`, `unknown`, `not executed` or `pending` of an append; `answered` or
            `not answered` of a read.
        result: the reply as a text.
        is_wrong: whether it is one of the calls that contradict each other.
    """

    client: str
    connection: str
    what: str
    begun: int
    ended: int | None
    outcome: str
    result: str
    is_wrong: bool


class RecordedFailure(msgspec.Struct, frozen=True, kw_only=True):
    """The error that ended a run.

    Attributes:
        kind: the name of the exception.
        text: its message.
        at: when it was raised.
        nodes: the servers that the message names, or else those that had just acted.
    """

    kind: str
    text: str
    at: int
    nodes: tuple[int, ...]


class Recording(msgspec.Struct, frozen=True, kw_only=True):
    """One run. All times are virtual microseconds, and all lists are in the order of time.

    In a long run, only the last messages, states and calls are kept.

    Attributes:
        ended: how long it lasted.
        nodes: the servers that ever ran.
        states: the states of these servers.
        messages: the messages between them.
        marks: faults, and commands of the operator.
        calls: the calls of clients.
        failure: how it failed; None if it passed.
        messages_since: all messages from this time on are kept.
        details_since: all states from this time on are kept.
        calls_since: all calls that began from this time on are kept.
    """

    ended: int
    nodes: tuple[int, ...]
    states: Sequence[ServerSample]
    messages: Sequence[RecordedMessage]
    marks: Sequence[RecordedFault]
    calls: Sequence[RecordedCall]
    failure: RecordedFailure | None
    messages_since: int
    details_since: int
    calls_since: int
