"""The node's own session, which writes for plain connections, against a cluster with many faults.

The cluster is a simple model: one copy of the replicated state. The test decides when and how often
each submission is applied to it: at once, late, twice or never. Its result is reported, or it is
interrupted or refused. Sessions expire, leaders change, clients disconnect, and the node restarts.
In the end all faults stop, and copies of submissions that are still on their way are applied last.
"""

import random
from types import SimpleNamespace

import hiredis
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.node.promises import Sent, check_promises

from quorate.cluster.levels import ClusterLevel
from quorate.codec.batch import (
    OpenSession,
    Refusal,
    Submission,
    SubmissionOutcomes,
    encode_batch,
)
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import read
from quorate.node.admission.admission import Admission
from quorate.node.admission.condition import Condition
from quorate.node.admission.timeouts import Timeouts
from quorate.node.connection_table import ConnectionTable
from quorate.node.definitions.parser import Parser
from quorate.node.features.logins.logins import KnownUsers
from quorate.node.gateway import Gateway, OpenConnections
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.reads import ReadQueue
from quorate.node.limits import NodeLimits
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import Overview
from quorate.node.monitoring.serving_state import ServingState
from quorate.node.parts import COMMAND_TABLE, PARTS
from quorate.node.ready import GatewayReady
from quorate.node.responder import Responder, SettledReplies
from quorate.node.service import TABLE
from quorate.node.settings import NodeSettings
from quorate.node.turn import NodeParts
from quorate.protocol.status import NodeInfo, Statistics
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.outcomes import Completed, Interrupted, NotProposed, ReadReady
from quorate.replica.pace import Pace
from quorate.replica.reads import ReadsBeforeWrites
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits, SnapshotSettings
from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.replica.tasks import Tasks

pytestmark = pytest.mark.interpreted

NODE = NodeId(1)
SECOND = 1_000_000
LIMITS = NodeLimits(own_window=8, retry_delay_us=500)
SESSION_LIMITS = SessionLimits(ordered_window=10, ttl_ms=20_000)
KEY = b"k"
REQUEST_PARTS = {
    Admission,
    Condition,
    ConnectionTable,
    InFlight,
    OpenConnections,
    ReadQueue,
    Responder,
    SettledReplies,
    Timeouts,
}


class Connection:
    def __init__(self, number):
        self.number = number
        self.reader = hiredis.Reader(notEnoughData=Ellipsis)
        self.sent = []
        self.answered = 0
        self.answered_at = 0


class Replica:
    """Replaces a node's replica, and passes all submissions and reads to the world."""

    def __init__(self, world):
        self.world = world
        self.state = world.state
        self.raft = SimpleNamespace(me=1, current_term=0, handles_large_entry=False)
        self.moved_at = None
        self.is_in_debt = False
        taker = SnapshotTaker(SnapshotSettings())
        self.tasks = Tasks(None, taker, lambda: 0)
        self.pace = Pace(self.raft, self.tasks, taker, SECOND)

    def is_working(self, _now):
        return False

    def submit(self, ticket, operation):
        self.world.under_way.append((ticket, operation))

    def read(self, ticket, query):
        self.world.reads[ticket] = query

    def cancel_read(self, ticket):
        self.world.reads.pop(ticket, None)  # absent if it was submitted together with a write

    def read_before_write(self, ticket, query, *, session, seq):
        self.world.placed_reads.add(ticket, query, session=session, seq=seq)

    def query(self, query):
        return self.world.state.query(query)


class World:
    """One gateway, its clients, and the cluster."""

    def __init__(self, seed=0):
        self.rng = random.Random(seed)
        self.now = 0
        self.index = 0
        self.time_ms = 0
        self.boot = 0
        self.tokens = 0
        self.has_leader = True
        self.state = ReplicatedState(KeyValueMachine(), SessionTable(SESSION_LIMITS))
        self.connections = []
        self.everyone = []
        self.under_way = []
        self.ghosts = []
        self.reads = {}
        self.start()

    def start(self):
        self.boot += 1
        self.ghosts += [operation for _, operation in self.under_way]
        self.under_way.clear()
        self.reads.clear()
        self.placed_reads = ReadsBeforeWrites()
        identity, settings = SimpleNamespace(node=NODE, boot=self.boot), NodeSettings(limits=LIMITS)
        self.parts = parts = NodeParts(Replica(self), identity, settings, NodeInfo(), TABLE, 0)
        overview = object.__new__(Overview)  # no client asks about the node
        overview.serving = ServingState("")
        level = object.__new__(ClusterLevel)  # only its date is read, for a late reply
        level.date_ms = lambda _now: self.time_ms
        parts.share(overview, level, Statistics(), Meter(), KnownUsers())
        parts.share(Parser(COMMAND_TABLE, LIMITS))
        parts.start([kind for kind in PARTS if kind in REQUEST_PARTS])
        self.gateway = Gateway(parts)
        self.connections = [self.connect() for _ in range(3)]

    def connect(self):
        connection = Connection(self.gateway.clients.open_connection())
        self.everyone.append(connection)
        return connection

    # ------------------------------------------------------------------ what can happen

    def step(self):
        rng = self.rng
        chance = rng.random()
        if chance < 0.2:
            self.send(rng.choice(self.connections), rng.randrange(1, 5))
        elif chance < 0.6 and self.under_way:
            self.decide(*self.take_under_way())
        elif chance < 0.7:
            self.serve_reads()
        elif chance < 0.75 and self.ghosts:
            self.apply(self.ghosts.pop(rng.randrange(len(self.ghosts))))
        elif chance < 0.85:
            self.now += rng.choice([1000, 20_000, SECOND // 2])
        elif chance < 0.9:
            self.has_leader = not self.has_leader
        elif chance > 0.9:
            self.misfortune()
        self.now += 100
        self.turn()

    def decide(self, ticket, operation):
        """Chooses the outcome of a submission."""
        match self.rng.randrange(7):
            case 0:
                self.parts.tickets.deliver(NotProposed(ticket), self.now)
            case 1:
                self.apply(operation)
                self.parts.tickets.deliver(Interrupted(ticket), self.now)
            case 2:
                self.ghosts.append(operation)
                self.parts.tickets.deliver(Interrupted(ticket), self.now)
            case _:
                self.execute((ticket, operation), repeat=self.rng.random() < 0.2)

    def misfortune(self):
        """Causes a rare fault."""
        match self.rng.randrange(60):
            case 0 | 1:
                self.time_ms += 30_000  # sessions that are idle now expire
            case 2 | 3 | 4 | 5 | 6:
                self.disconnect(self.rng.choice(self.connections))
            case 7 | 8:
                self.start()

    def send(self, connection, count):
        data = b""
        for _ in range(count):
            self.tokens += 1
            token = b"<%d>" % self.tokens if self.rng.random() < 0.7 else b""
            connection.sent.append(Sent(token, self.now))
            data += b"APPEND k %b\r\n" % token if token else b"GET k\r\n"
        self.gateway.clients.client_data(connection.number, data, self.now)

    def disconnect(self, connection):
        self.gateway.clients.close_connection(connection.number, self.now)
        self.connections.remove(connection)
        self.connections.append(self.connect())

    def take_under_way(self):
        # Mostly in order, as on one link.
        last = len(self.under_way) if self.rng.random() < 0.2 else 1
        return self.under_way.pop(self.rng.randrange(last))

    def execute(self, submitted, *, repeat):
        ticket, operation = submitted
        result = self.apply(operation)
        if repeat:
            self.ghosts.append(operation)
        self.parts.tickets.deliver(Completed(ticket, result), self.now)

    def apply(self, operation):
        self.index += 1
        self.time_ms += 1
        data = encode_batch((operation,))
        entry = Entry(self.index, 1, self.time_ms, EntryKind.DATA, data)
        (result,) = self.state.apply(entry, self.placed_reads)
        for answer in self.placed_reads.take_answered():
            self.parts.tickets.deliver(answer, self.now)
        return result

    def serve_reads(self):
        for ticket, query in self.reads.items():
            self.parts.tickets.deliver(ReadReady(ticket, query), self.now)
        self.reads.clear()

    # ------------------------------------------------------------------ its driver

    def turn(self):
        for _ in range(100):
            turn = self.parts.turn
            turn.now, turn.can_submit = self.now, self.has_leader
            self.parts.run_pass(turn)
            ready, turn.ready = turn.ready, GatewayReady()
            for number, data in ready.replies:
                self.receive(number, data)
            due = self.parts.deadline(self.now)
            if due is None or due > self.now:
                break
        else:
            raise AssertionError("a timer that stays due would spin the driver")
        for connection in self.connections:
            for sent in connection.sent[connection.answered :]:
                began = max(sent.at, connection.answered_at)
                assert self.now < began + LIMITS.command_timeout_us, "it has had its time"

    def receive(self, number, data):
        (connection,) = [each for each in self.connections if each.number == number]
        connection.reader.feed(data)
        while (reply := connection.reader.gets()) is not ...:
            connection.sent[connection.answered].answer(reply)
            connection.answered += 1
            connection.answered_at = self.now

    def heal(self):
        self.has_leader = True
        for _ in range(200):
            self.turn()
            for submitted in self.under_way[:]:
                self.under_way.remove(submitted)
                self.execute(submitted, repeat=True)
            self.serve_reads()
            self.now += LIMITS.retry_delay_us
        self.turn()


@pytest.mark.long
@settings(max_examples=settings().max_examples // 2)
@given(seed=st.integers(0, 2**32))
def test_plain_writes_take_effect_once(seed):
    world = World(seed)
    for _ in range(250):
        world.step()
    world.heal()
    for ghost in world.ghosts:
        world.apply(ghost)
    for connection in world.connections:
        assert connection.answered == len(connection.sent), "everything is answered"
    check_promises(
        world.state.query(read(b"GET", KEY)), [connection.sent for connection in world.everyone]
    )


# ---------------------------------------------------------------------- one rule at a time


class Quiet(World):
    """A world without random events."""

    def open(self):
        self.turn()
        self.execute(self.take_only(OpenSession), repeat=False)
        self.turn()

    def take_only(self, kind):
        (submitted,) = self.under_way
        self.under_way.clear()
        assert isinstance(submitted[1], kind)
        return submitted

    def write(self, client, *tokens):
        connection = self.connections[client]
        data = b""
        for token in tokens:
            connection.sent.append(Sent(token, self.now))
            data += b"APPEND k %b\r\n" % token
        self.gateway.clients.client_data(connection.number, data, self.now)
        self.turn()

    def read(self, client):
        connection = self.connections[client]
        connection.sent.append(Sent(b"", self.now))
        self.gateway.clients.client_data(connection.number, b"GET k\r\n", self.now)
        self.turn()

    def replies(self, client):
        return [
            sent.reply if sent.code is None else sent.code for sent in self.connections[client].sent
        ]


def test_session_opens_early():
    world = Quiet()
    world.turn()
    _, operation = world.take_only(OpenSession)
    assert operation == OpenSession(owner=NODE, incarnation=(1 << 20) + 1)


def test_interrupted_opening_is_repeated():
    world = Quiet()
    world.turn()
    ticket, first = world.take_only(OpenSession)
    world.parts.tickets.deliver(Interrupted(ticket), world.now)
    world.now += LIMITS.retry_delay_us
    world.turn()
    assert world.take_only(OpenSession)[1] == first


def test_refused_opening_is_repeated():
    world = Quiet()
    world.turn()
    ticket, first = world.take_only(OpenSession)
    world.parts.tickets.deliver(NotProposed(ticket), world.now)
    world.turn()
    assert world.under_way == []
    world.now += LIMITS.retry_delay_us
    world.turn()
    assert world.take_only(OpenSession)[1] == first


def test_later_incarnation_keeps_its_session():
    world = Quiet()
    world.apply(OpenSession(owner=NODE, incarnation=1 << 30))
    world.turn()
    world.execute(world.take_only(OpenSession), repeat=False)
    world.write(0, b"a")
    assert world.under_way == []
    world.now += LIMITS.command_timeout_us
    world.turn()
    assert world.replies(0) == ["NOTEXECUTED"]


@pytest.mark.parametrize(
    "nonsense",
    [Refusal.STALE, Refusal.MISMATCH, Refusal.TOO_MANY_SESSIONS, Refusal.SUPERSEDED],
)
def test_impossible_outcome_is_unknown(nonsense):
    # A leader's answer that is well formed but impossible must not stop this node.
    world = Quiet()
    world.open()
    world.write(0, b"a", b"b")
    ticket, operation = world.take_only(Submission)
    world.apply(operation)
    result = SubmissionOutcomes((nonsense, b"\x02"))
    world.parts.tickets.deliver(Completed(ticket, result, from_peer=True), world.now)
    world.turn()
    assert world.replies(0) == ["UNKNOWN", 2]
    # The node continues with the next number.
    world.write(0, b"c")
    world.execute(world.take_only(Submission), repeat=False)
    world.turn()
    assert world.replies(0)[2] == 3


def test_one_order_for_all_connections():
    world = Quiet()
    world.open()
    world.write(0, b"a", b"b")
    world.write(1, b"c")
    submissions = [operation for _, operation in world.under_way]
    assert [(s.first_seq, len(s.commands), s.acked) for s in submissions] == [
        (1, 2, 0),
        (3, 1, 0),
    ]


def test_submission_size_is_bounded():
    world = Quiet()
    world.open()
    value = b"v" * 1_000_000
    sizes = [100_000, 500_000, 500_000, 1_000_000, 10, 10]
    data = b"".join(
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%b\r\n" % (size, value[:size]) for size in sizes
    )
    world.gateway.clients.client_data(world.connections[0].number, data, world.now)
    world.turn()
    submissions = [operation for _, operation in world.under_way]
    assert [len(s.commands) for s in submissions if isinstance(s, Submission)] == [2, 1, 3]


def test_acked_follows_answers():
    world = Quiet()
    world.open()
    for client in (0, 1, 2):
        world.write(client, b"x")
    first, *others = world.under_way
    world.under_way = []
    # The leader executes all three in order, but the answer to the first arrives last.
    results = [(ticket, world.apply(operation)) for ticket, operation in [first, *others]]
    for ticket, result in results[1:]:
        world.parts.tickets.deliver(Completed(ticket, result), world.now)
    world.write(1, b"y")
    ((_, submission),) = world.under_way
    assert isinstance(submission, Submission)
    assert (submission.acked, submission.first_seq) == (0, 4)
    world.parts.tickets.deliver(Completed(*results[0]), world.now)
    world.write(2, b"z")
    assert isinstance(submission := world.under_way[-1][1], Submission)
    assert (submission.acked, submission.first_seq) == (3, 5)


def test_loss_repeats_everything_once():
    world = Quiet()
    world.open()
    for client in (0, 1, 2):
        world.write(client, b"x")
    lost, world.under_way = world.under_way, []
    for ticket, _ in lost:
        world.parts.tickets.deliver(Interrupted(ticket), world.now)
        world.turn()
    world.now += LIMITS.retry_delay_us
    world.turn()
    ((_, submission),) = world.under_way
    assert isinstance(submission, Submission)
    assert (submission.first_seq, len(submission.commands)) == (1, 3)


def test_refusal_repeats_nothing_that_is_in_the_log():
    """With large writes, the repetition filled the log further and was refused again."""
    world = Quiet()
    world.open()
    for client in (0, 1, 2):
        world.write(client, b"x")
    (_, *refused), world.under_way = world.under_way, []
    for ticket, _ in refused:
        world.parts.tickets.deliver(NotProposed(ticket), world.now)
    world.now += LIMITS.retry_delay_us
    world.turn()
    _, submission = world.take_only(Submission)
    assert (submission.first_seq, len(submission.commands)) == (2, 2)


def test_abandoned_first_write_is_fenced():
    world = Quiet()
    world.open()
    world.write(0, b"a")
    world.now += LIMITS.command_timeout_us
    world.turn()
    assert world.replies(0) == ["UNKNOWN"]
    world.write(0, b"b")
    assert isinstance(submission := world.under_way[-1][1], Submission)
    assert (submission.acked, submission.first_seq) == (1, 2)


def test_abandoned_later_write_is_unknown():
    # 1. The first client's write waits for its read, while the second's is submitted. The node is
    #    about to end, so the timeout of the first write counts from its arrival.
    world = Quiet()
    world.open()
    world.parts.get(Condition).leave()
    world.read(0)
    world.write(0, b"a")
    world.now += 1000
    world.write(1, b"b")
    # 2. The read is answered. The first client's write gets the number after the other one.
    world.serve_reads()
    world.turn()
    # 3. Both submissions are refused, so they are in no log. Then the first client's write times
    #    out.
    world.now += LIMITS.command_timeout_us - 2000
    for ticket, _ in world.under_way:
        world.parts.tickets.deliver(NotProposed(ticket), world.now)
    world.under_way = []
    world.now += 1000
    world.turn()
    assert world.replies(0) == [None, "UNKNOWN"]
    # 4. UNKNOWN is right: the write was repeated together with the other one, and is executed.
    world.execute(world.take_only(Submission), repeat=False)
    world.turn()
    assert world.replies(1) == [1]
    assert world.state.query(read(b"GET", KEY)) == b"ba"


def test_refused_write_was_not_executed():
    world = Quiet()
    world.open()
    world.write(0, b"a")
    for _ in range(3):
        ticket, _ = world.take_only(Submission)
        world.parts.tickets.deliver(NotProposed(ticket), world.now)
        world.now += LIMITS.retry_delay_us
        world.turn()
    ticket, _ = world.take_only(Submission)
    world.parts.tickets.deliver(NotProposed(ticket), world.now)
    world.has_leader = False
    world.now = LIMITS.command_timeout_us
    world.turn()
    assert world.replies(0) == ["NOTEXECUTED"]
    # It never will be: the next submission acknowledges its number.
    world.has_leader = True
    world.write(0, b"b")
    assert isinstance(submission := world.take_only(Submission)[1], Submission)
    assert (submission.acked, submission.first_seq) == (1, 2)


def test_expired_session_is_replaced_once():
    # 1. Two submissions are under way when the session expires.
    world = Quiet()
    world.open()
    world.write(0, b"a")
    world.write(1, b"b")
    first, second = world.under_way
    world.under_way = []
    world.time_ms += 30_000
    # 2. The answer to the first reports that. The outcome of all writes under way is unknown.
    world.execute(first, repeat=False)
    world.turn()
    assert world.replies(0) == world.replies(1) == ["UNKNOWN"]
    world.execute(world.take_only(OpenSession), repeat=False)
    # 3. The answer to the second reports it too. That concerns the old session, not the new one.
    world.execute(second, repeat=False)
    world.write(0, b"c")
    submitted = world.take_only(Submission)
    world.execute(submitted, repeat=False)
    world.turn()
    assert world.replies(0) == ["UNKNOWN", 1]
    assert world.state.query(read(b"GET", KEY)) == b"c"


def test_expired_writes_are_not_repeated():
    world = Quiet()
    world.open()
    world.write(0, b"a")
    world.write(1, b"b")
    first, second = world.under_way
    world.under_way = []
    world.time_ms += 30_000
    world.execute(first, repeat=False)
    world.turn()
    world.execute(world.take_only(OpenSession), repeat=False)
    world.parts.tickets.deliver(Interrupted(second[0]), world.now)
    world.now += LIMITS.retry_delay_us
    world.turn()
    assert world.under_way == []


# ---------------------------------------------------------------------- calls of clients' sessions


def call(world, *words):
    """Sends a call by the first client; returns its submission."""
    connection = world.connections[0]
    connection.sent.append(Sent(b"", world.now))
    world.gateway.clients.client_data(
        connection.number, " ".join(words).encode() + b"\r\n", world.now
    )
    world.turn()
    return world.take_only(OpenSession if words[0] == "QUORATE.SESSION" else Submission)


def test_refused_call_was_not_executed():
    world = Quiet()
    world.open()
    for ticket, _ in [call(world, "QUORATE.SESSION")]:
        world.parts.tickets.deliver(NotProposed(ticket), world.now)
    world.turn()
    assert world.under_way == []
    world.now += LIMITS.retry_delay_us
    world.turn()
    ticket, _ = world.take_only(OpenSession)
    world.parts.tickets.deliver(NotProposed(ticket), world.now)
    world.has_leader = False
    world.now = LIMITS.command_timeout_us
    world.turn()
    assert world.replies(0) == ["NOTEXECUTED"]


def test_abandoned_call_is_not_repeated():
    world = Quiet()
    world.open()
    ticket, _ = call(world, "ONCE 99 1 0 SET k v")
    world.now += LIMITS.command_timeout_us
    world.turn()
    assert world.replies(0) == ["UNKNOWN"]
    world.parts.tickets.deliver(Interrupted(ticket), world.now)
    world.now += LIMITS.retry_delay_us
    world.turn()
    assert world.under_way == []


def test_refusal_speaks_for_one_submission():
    # 1. The first submission is executed, and its answer is lost.
    world = Quiet()
    world.open()
    world.execute(call(world, "QUORATE.SESSION"), repeat=False)
    world.turn()
    (session,) = world.replies(0)
    ticket, operation = call(world, f"ONCE {session} 1 0 APPEND k a")
    world.apply(operation)
    world.parts.tickets.deliver(Interrupted(ticket), world.now)
    world.now += LIMITS.retry_delay_us
    world.turn()
    # 2. The session expires before the second submission. The client sent the write only once, so
    #    after SESSIONEXPIRED it would send it again in another session.
    world.time_ms += 30_000
    world.execute(world.take_only(Submission), repeat=False)
    world.turn()
    assert world.replies(0) == [session, "UNKNOWN"]
    # After a single submission, SESSIONEXPIRED is right.
    world.execute(call(world, f"ONCE {session} 2 0 APPEND k b"), repeat=False)
    world.turn()
    assert world.replies(0)[2] == "SESSIONEXPIRED"
