"""A Clerk against nodes that cause every fault that the protocol allows.

The model holds one copy of the replicated state and follows the rules of sessions. Everything
between the model and the Clerk is random: replies are lost; connections break, and each request on
them is executed later, twice or never; nodes refuse a request before or after executing it, name
wrong leaders, give wrong lists of nodes, and drop sessions. At the end the faults stop, and
requests that are still delayed are executed last.
"""

import random
from collections import Counter, deque
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.client.core.scripted_clerk import IDENTITY

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import append, get
from quorate.client.core.clerk.requests import Arguments
from quorate.client.core.errors import ClerkError, NotExecutedError, OutcomeUnknownError
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply

SERVERS = ("a:1", "b:1", "c:1")
QUERIES = {(b"QUORATE.LEADER",), (b"QUORATE.SERVERS",), (b"QUORATE.BUSY",)}
WINDOW = 4
SETTINGS = ClerkSettings(window=WINDOW, max_in_flight=6, leader_check_us=300_000)


@dataclass
class Session:
    acked: int = 0
    stored: dict[int, tuple[Arguments, int]] = field(default_factory=dict)


class Model:
    """The replicated state: the sessions, and one key with the tokens that were appended to it."""

    def __init__(self):
        self.tokens = []
        self.sessions = {}
        self.last_session = 0

    def execute(self, request):
        match request:
            case (b"QUORATE.IDENTITY",):
                return IDENTITY
            case (b"QUORATE.SESSION",):
                self.last_session += 1
                self.sessions[self.last_session] = Session()
                return self.last_session
            case (b"ONCE", session, seq, acked, *command):
                return self.once(int(session), int(seq), int(acked), tuple(command))
            case (b"GET", _):
                return b" ".join(self.tokens)
        raise AssertionError(request)

    def once(self, session_id, seq, acked, command):
        session = self.sessions.get(session_id)
        if session is None:
            return ErrorReply("SESSIONEXPIRED")
        session.acked = max(session.acked, acked)
        session.stored = {s: stored for s, stored in session.stored.items() if s > session.acked}
        if seq <= session.acked:
            return ErrorReply("STALE")
        if seq > session.acked + WINDOW:
            return ErrorReply("WINDOW")
        if seq in session.stored:
            sent_before, length = session.stored[seq]
            return length if sent_before == command else ErrorReply("MISMATCH")
        self.tokens.append(command[2])
        session.stored[seq] = (command, len(self.tokens))
        return len(self.tokens)


class Connection:
    """A connection of the Clerk, with the requests that have no reply yet."""

    def __init__(self):
        self.is_connected = False
        self.requests = deque()


class World:
    """One Clerk, its connections, and the delayed requests of broken connections."""

    def __init__(self, rng):
        self.rng = rng
        self.model = Model()
        self.core = ClerkCore(SERVERS, rng, SETTINGS)
        self.now = 0
        self.connections = {}
        self.delayed = []
        self.token_of = {}
        self.outcome_of = {}
        self.acknowledged_before = {}
        self.unknown_before = {}

    def of_outcome(self, kind):
        return {
            self.token_of[ticket]
            for ticket, outcome in self.outcome_of.items()
            if ticket in self.token_of and isinstance(outcome, kind)
        }

    # ----------------------------------------------------------------- the driver

    def drain(self):
        ready = self.core.take_ready()
        for number in ready.disconnect:
            if number in self.connections:  # else it was lost
                self.break_connection(number)
        for connect in ready.connect:
            self.connections[connect.number] = Connection()
        for number, requests in ready.requests.items():
            if number in self.connections:
                self.connections[number].requests += requests
        for outcome in ready.outcomes:
            assert outcome.ticket not in self.outcome_of
            self.outcome_of[outcome.ticket] = outcome.result

    def break_connection(self, number):
        """Every request on it may be executed later, once or more often, or never."""
        for request in self.connections.pop(number).requests:
            self.delayed += [request] * self.rng.choice((0, 1, 1, 2))

    def any_connection(self, *, is_connected, has_requests=False):
        numbers = [
            number
            for number, connection in self.connections.items()
            if connection.is_connected == is_connected and (connection.requests or not has_requests)
        ]
        return self.rng.choice(numbers) if numbers else None

    # ----------------------------------------------------------------- what may happen

    def call_append(self):
        token = b"%d" % len(self.token_of)
        timeout = self.rng.choice((None, None, 1_000, 20_000, 600_000))
        deadline = None if timeout is None else self.now + timeout
        ticket = self.core.call(append("k", token), self.now, deadline)
        self.token_of[ticket] = token

    def call_get(self):
        ticket = self.core.call(get("k"), self.now)
        self.acknowledged_before[ticket] = self.of_outcome(int)
        self.unknown_before[ticket] = self.of_outcome(OutcomeUnknownError)

    def abandon(self):
        self.drain()
        waiting = [ticket for ticket in self.token_of if ticket not in self.outcome_of]
        if waiting:
            ticket = self.rng.choice(waiting)
            self.outcome_of[ticket] = "abandoned"
            self.core.abandon(ticket, self.now)

    def connect(self):
        number = self.any_connection(is_connected=False)
        if number is not None:
            self.connections[number].is_connected = True
            self.core.connected(number, self.now)

    def lose(self):
        if self.connections:
            number = self.rng.choice(list(self.connections))
            self.break_connection(number)
            self.core.connection_lost(number, self.now)

    def answer(self):
        number = self.any_connection(is_connected=True, has_requests=True)
        if number is not None:
            request = self.connections[number].requests.popleft()
            if request == (b"QUORATE.LEADER",):
                reply = self.rng.choice((None, b"a:1", b"b:1", b"d:1"))
            elif request == (b"QUORATE.BUSY",):
                reply = self.rng.randrange(2)
            elif request == (b"QUORATE.SERVERS",):
                as_of = self.rng.randrange(5)
                reply = [as_of, *self.rng.sample((b"a:1", b"b:1", b"d:1"), self.rng.randint(0, 3))]
            else:
                reply = self.model.execute(request)
            self.core.received(number, reply, self.now)

    def refuse(self):
        number = self.any_connection(is_connected=True, has_requests=True)
        if number is None or self.connections[number].requests[0] in QUERIES:
            return
        request = self.connections[number].requests.popleft()
        kind = self.rng.choice(("NOTEXECUTED", "NOTLEADER c:1", "UNKNOWN", "UNAVAILABLE", "ODD"))
        if kind == "UNKNOWN":
            fate = self.rng.choice(("executed", "executed later", "never executed"))
            if fate == "executed":
                self.model.execute(request)
            elif fate == "executed later":
                self.delayed.append(request)
        code, _, text = kind.partition(" ")
        self.core.received(number, ErrorReply(code, text), self.now)

    def execute_delayed(self):
        if self.delayed:
            request = self.delayed.pop(self.rng.randrange(len(self.delayed)))
            if request not in QUERIES:
                self.model.execute(request)

    def expire(self):
        self.model.sessions.clear()

    def pass_time(self):
        self.now += self.rng.choice((1_000, 20_000, 600_000))
        self.core.wake(self.now)

    def reach_deadline(self):
        deadline = self.core.deadline()
        if deadline is not None:
            self.now = max(self.now, deadline)
            self.core.wake(self.now)
            self.drain()
            after = self.core.deadline()
            assert after is None or after > self.now, "the core would spin"

    # ----------------------------------------------------------------- a run

    def run(self, steps):
        events = {
            self.call_append: 8,
            self.call_get: 6,
            self.abandon: 1,
            self.connect: 12,
            self.lose: 2,
            self.answer: 30,
            self.refuse: 3,
            self.execute_delayed: self.rng.choice((0, 4)),  # 0: only in `heal`
            self.expire: 1,
            self.pass_time: 6,
            self.reach_deadline: 6,
        }
        for event in self.rng.choices(list(events), list(events.values()), k=steps):
            event()
            if self.rng.random() < 0.8:  # a driver may report several events before `take_ready`
                self.drain()

    def heal(self):
        """Stops all faults; every call must end."""
        self.drain()
        calls = self.token_of.keys() | self.acknowledged_before.keys()
        for _ in range(2_000):
            if calls <= self.outcome_of.keys() and self.core.deadline() is None:
                break
            if self.any_connection(is_connected=False) is not None:
                self.connect()
            elif self.any_connection(is_connected=True, has_requests=True) is not None:
                self.answer()
            else:
                self.reach_deadline()
            self.drain()
        assert calls <= self.outcome_of.keys(), "a call never ended"
        while self.delayed:
            self.execute_delayed()


@pytest.mark.long
@given(seed=st.integers(min_value=0, max_value=2**32))
@settings(max_examples=200, deadline=None)
def test_outcomes_are_true(seed):
    world = World(random.Random(seed))
    world.run(steps=150)
    world.heal()
    count = Counter(world.model.tokens)
    for ticket, token in world.token_of.items():
        match world.outcome_of[ticket]:
            case int():
                assert count[token] == 1, "acknowledged: exactly once"
            case NotExecutedError():
                assert count[token] == 0, "not executed: never"
            case OutcomeUnknownError() | "abandoned":
                assert count[token] <= 1, "unknown: at most once"
            case other:
                raise AssertionError(other)


@pytest.mark.long
@given(seed=st.integers(min_value=0, max_value=2**32))
@settings(max_examples=200, deadline=None)
def test_reads_are_final(seed):
    world = World(random.Random(seed))
    world.run(steps=150)
    world.heal()
    world.call_get()  # when no delayed request is left
    world.drain()
    world.heal()
    final = set(world.model.tokens)
    for ticket, acknowledged in world.acknowledged_before.items():
        value = world.outcome_of[ticket]
        assert isinstance(value, bytes), value
        shown = set(value.split())
        assert acknowledged <= shown
        unknown = world.unknown_before[ticket]
        assert unknown & shown == unknown & final


def test_model_answers_the_probe_of_a_silent_node():
    """The model did not know `QUORATE.BUSY`, and failed in the rare runs with a long silence."""
    world = World(random.Random(0))
    world.call_get()
    world.heal()  # only a node that has completed the handshake is probed
    world.call_get()
    for _ in range(20):
        world.drain()
        world.connect()
        world.drain()
        if any((b"QUORATE.BUSY",) in each.requests for each in world.connections.values()):
            break
        world.reach_deadline()
    else:
        pytest.fail("the Clerk sends no probe")
    while world.any_connection(is_connected=True, has_requests=True) is not None:
        world.answer()
    world.delayed.append((b"QUORATE.BUSY",))
    world.heal()
    assert list(world.outcome_of.values()) == [b"", b""]


@pytest.mark.long
def test_runs_have_every_outcome():
    """Otherwise the two tests above would prove little."""
    kinds = Counter()
    for seed in range(60):
        world = World(random.Random(seed))
        world.run(steps=150)
        world.heal()
        kinds.update(
            type(outcome).__name__ if isinstance(outcome, ClerkError) else "acknowledged"
            for ticket, outcome in world.outcome_of.items()
            if ticket in world.token_of
        )
    assert kinds.keys() == {
        "acknowledged",
        "NotExecutedError",
        "OutcomeUnknownError",
        "SessionExpiredError",
    }
    assert min(kinds.values()) >= 10, kinds
