"""Targets that send input to whole nodes, from clients and from other servers.

Raft trusts its members, and a peer that has passed the handshake is one. So only this is promised:
the codec refuses messages that no server can send; an answer counts only for a request that was
sent; and a server that sees Raft's rules broken (two leaders in a term, a committed entry that
changes) stops with one of the messages in `BROKEN_RAFT`, so that its state never differs from that
of the others.
"""

import msgspec
from tests.fuzz.choices import Choices
from tests.fuzz.wire_targets import pieces_of
from tests.node.memory_cluster import SECOND, Client, Cluster, Packet
from tests.support.configurations import configuration_of

from quorate.codec.batch import BatchOperation, OpenSession, Submission, encode_batch
from quorate.codec.errors import DecodeError
from quorate.codec.peer import decode_message, encode_message
from quorate.kv.formats.short_writes import Append, Delete, Put, PutMany
from quorate.kv.machine import KeyValueMachine
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    Forward,
    ForwardAnswer,
    InstallSnapshot,
    InstallSnapshotAnswer,
    PeerMessage,
    PreVote,
    ReadIndexAnswer,
    RequestVote,
    RequestVoteAnswer,
    SnapshotNeeded,
    TimeoutNow,
)
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.wire.announcement import LEVELS

BROKEN_RAFT = (
    "a committed entry never changes",
    "at most one leader in a term",
    "terms in the log never decrease",
    "cluster time never goes back",
    "is committed but no batch",
)
"""Assertions that stop a server after an impossible message from a leader."""

OF_LEADERS = (AppendEntries, InstallSnapshot, ReadIndexAnswer, ForwardAnswer)
"""Messages that a server trusts because they come from a leader."""


def is_believed(message: PeerMessage) -> bool:
    """Whether a server trusts the message: from a leader, a vote, or an acknowledged entry.

    Any other message must be harmless, whatever it holds.
    """
    match message:
        case RequestVoteAnswer():
            return message.vote_granted
        case AppendEntriesAnswer():
            return message.success
        case _:
            return isinstance(message, OF_LEADERS)


MADE_UP: tuple[PeerMessage, ...] = (
    PreVote(1, 1, 1, 1),
    RequestVote(1, 1, 1, 1, is_transfer=True),
    TimeoutNow(1, 1),
    SnapshotNeeded(1, 1, 1),
    InstallSnapshotAnswer(1, 1, 1),
    AppendEntriesAnswer(1, 1, True, 1, 0, 0),
    ReadIndexAnswer(1, 1, 1),
    Forward(1, 1, encode_batch((OpenSession(),))),
    AppendEntries(1, 1, 0, 0, 1, (Entry(1, 1, 1, EntryKind.NO_OP),)),
    InstallSnapshot(1, 1, SnapshotMetadata(9, 1, 9, configuration_of((1, 2, 3))), 10, 0, b"piece"),
)
"""Examples of messages, some of which are rare in a healthy cluster."""

LAST_TERM = 2**62
"""Later terms are not sent: after the greatest possible term there can be no election."""

MOST_STEPS = 12
PASSES_ON = NodeId(2)


# ---------------------------------------------------------------------- clients


def client(data: bytes) -> None:
    """Any input from a client affects only its own connection."""
    cluster = Cluster(1)
    cluster.run_until_led()
    server = cluster.leader
    other, hostile = server.connect(), server.connect()
    hostile.send_raw(*pieces_of(data))
    cluster.settle()
    replies = hostile.take_replies()
    if hostile.is_closed:
        assert replies[-1] == b"OK" or str(replies[-1]).startswith("ERR Protocol error")
    check_is_served(cluster, other)


def check_is_served(cluster: Cluster, client: Client) -> None:
    """Checks that a client can write and read."""
    client.send("SET", "alive", "yes")
    client.send("GET", "alive")
    cluster.run(SECOND)
    replies = client.take_replies()
    assert replies == [b"OK", b"yes"], replies


# ---------------------------------------------------------------------- forwarded writes


def forwarded(data: bytes) -> None:
    """Any forwarded batch is harmless, since all servers apply it from the log.

    Afterwards the state can still be written as a snapshot and restored.
    """
    choices = Choices(data)
    cluster = Cluster(1)
    leader = cluster.run_until_led()
    cluster.loses = lambda packet: packet.to == PASSES_ON
    for number in range(1 + choices.below(4)):
        batch = (
            choices.edited(some_batch(choices)) if choices.below(3) == 2 else some_batch(choices)
        )
        leader.receive(Packet(PASSES_ON, leader.id, Forward(number, 1, batch)))
        cluster.run(choices.pick((0, 1, 100 * SECOND, 4000 * SECOND)))
    leader.node.replica.request_snapshot()
    leader.has_input = True
    cluster.run(SECOND)
    state = leader.node.state
    assert leader.node.raft.snapshot.index == state.last_applied
    restored = ReplicatedState(
        KeyValueMachine(), SessionTable(SessionLimits()), latest_level=LEVELS.highest
    )
    for section in leader.store.snapshots.sections():
        restored.restore(section)
    assert restored.digest() == state.digest()
    # The batches may have ended the node's own session, so that writes are refused or have an
    # unknown outcome. Reads need no session.
    client = leader.connect()
    client.send("STRLEN", "alive")
    cluster.run(SECOND)
    assert client.take_replies() == [0]


def some_batch(choices: Choices) -> bytes:
    """Unusual but encodable operations."""
    operations: list[BatchOperation] = []
    for _ in range(choices.below(4)):
        if choices.below(2):
            operations.append(OpenSession(whole(choices), whole(choices)))
            continue
        commands = tuple(some_command(choices) for _ in range(choices.below(4)))
        session, acked, first_seq, owner = (whole(choices) for _ in range(4))
        operations.append(Submission(session, acked, first_seq, commands, owner))
    return encode_batch(tuple(operations))


def whole(choices: Choices) -> int:
    """An integer that MessagePack can encode."""
    return max(-(2**63), min(choices.integer(range(8)), 2**64 - 1))


def some_command(choices: Choices) -> bytes:
    """A command of the table, sometimes damaged."""
    key, value = choices.take(choices.below(3)), choices.take(choices.below(9))
    commands: tuple[object, ...] = (
        Put(key, value),
        Append(key, value),
        Delete((key, key)),
        PutMany(((key, value),)),
    )
    encoded = msgspec.msgpack.encode(choices.pick(commands))
    return choices.edited(encoded) if choices.below(4) == 3 else encoded


# ---------------------------------------------------------------------- peers


class HostilePeer:
    """One server of three that sends arbitrary messages to the others.

    Args:
        cluster: a cluster with a leader.
        choices: decide what it sends.
    """

    def __init__(self, cluster: Cluster, choices: Choices) -> None:
        self._cluster = cluster
        self._choices = choices
        self.id = choices.pick(tuple(cluster.servers))
        self.others = [server for server in cluster.up if server.id != self.id]
        self.may_lie = choices.below(2) == 1
        """Whether it also sends false messages of the kinds that are trusted."""
        self._seen: list[PeerMessage] = []
        cluster.loses = self._listen

    def _listen(self, packet: Packet) -> bool:
        if self.id in (packet.sender, packet.to):
            self._seen.append(packet.message)
        return False

    def act(self) -> None:
        """Sends a message to one of the others."""
        data = self._message()
        to = self._choices.pick(self.others)
        try:
            message = decode_message(data)
        except DecodeError:
            # The connection is closed and opened again.
            to.link_changed(self.id, up=False)
            to.link_changed(self.id, up=True)
            return
        if message.term > LAST_TERM or (is_believed(message) and not self.may_lie):
            return
        to.receive(Packet(self.id, to.id, message))

    def _message(self) -> bytes:
        """A message that was seen or a made-up one, mostly with changes."""
        choices = self._choices
        message = choices.pick(MADE_UP)
        if self._seen and choices.below(4) < 3:
            message = self._seen[-1 - choices.below(min(len(self._seen), 60))]
        if choices.below(4) == 3:
            return choices.edited(encode_message(message))
        kind = type(message)
        values = {name: getattr(message, name) for name in kind.__struct_fields__}
        for _ in range(choices.below(4)):
            name = choices.pick(kind.__struct_fields__)
            values[name] = self._instead_of(values[name])
        return msgspec.msgpack.encode(kind(**values))

    def _instead_of(self, value: object) -> object:
        """Another value of this type, near the present indices and terms."""
        choices = self._choices
        if isinstance(value, bool):
            return not value
        if isinstance(value, int) or value is None:
            raft = choices.pick(self.others).node.raft
            near = (value or 0, raft.commit_index, raft.last_index, raft.current_term)
            return max(-(2**63), min(choices.integer(near), 2**64 - 1))
        if isinstance(value, bytes):
            return choices.edited(value)
        return value


def peer(data: bytes) -> None:
    """One server of three sends the others any messages that their codec accepts.

    The others go on serving without it. Only after false messages of a kind that is trusted may
    they stop, with one of the messages in `BROKEN_RAFT`.
    """
    choices = Choices(data)
    cluster = Cluster(3)
    cluster.run_until_led()
    cluster.settle()
    hostile = HostilePeer(cluster, choices)
    clients = [server.connect() for server in hostile.others]
    try:
        for _ in range(MOST_STEPS):
            if choices.are_over:
                break
            take_step(cluster, hostile, clients, choices)
    except AssertionError as error:
        if hostile.may_lie and any(text in str(error) for text in BROKEN_RAFT):
            return
        raise
    if not hostile.may_lie:
        for server in hostile.others:
            server.writes_are_stalled = False
        cluster.isolate(hostile.id)
        cluster.run(10 * SECOND)
        for server in hostile.others:
            check_is_served(cluster, server.connect())


def take_step(
    cluster: Cluster, hostile: HostilePeer, clients: list[Client], choices: Choices
) -> None:
    match choices.below(8):
        case 0:
            choices.pick(clients).send("APPEND", "key", choices.take(2))
            cluster.settle()
        case 1:
            choices.pick(clients).send("GET", "key")
            cluster.settle()
        case 2:
            cluster.run(choices.pick((1, 10, 100, 300, 600, 2000)) * 1000)
        case 3:
            server = choices.pick(hostile.others)
            server.writes_are_stalled = not server.writes_are_stalled
        case _:
            hostile.act()
            if choices.below(2):
                cluster.settle()
