"""`LeaseKeeper` with a state machine. The tests decide when a call is executed and answered."""

import random

import pytest
from tests.kv.server import START_MS, Server

from quorate import (
    ClerkError,
    CommandError,
    LockLostError,
    LockTimeoutError,
    NoPermissionError,
    NotExecutedError,
    OutcomeUnknownError,
    UnavailableError,
)
from quorate.client.core.coordination.contender import Contender, lock_terms, with_value
from quorate.client.core.coordination.keeper import (
    Acquired,
    LeaseKeeper,
    LeaseLost,
    NotAcquired,
    Released,
)
from quorate.client.core.coordination.scripts import LockAction

SECOND = 1_000_000


class Client:
    """A keeper with leases of 9 s. It holds back its calls until `settle` or `execute`."""

    def __init__(self, server, name, seed=0):
        self.server = server
        self.keeper = LeaseKeeper(name, random.Random(seed))
        self.calls = []
        self.events = []
        self.subscriptions = 0

    @property
    def now(self):
        return (self.server.now_ms - START_MS) * 1000

    def collect(self):
        ready = self.keeper.take_ready()
        self.calls += ready.calls
        self.events += ready.events
        self.subscriptions += ready.subscribe

    def take_events(self):
        self.collect()
        events, self.events = self.events, []
        return events

    def take_call(self):
        self.collect()
        (call,), self.calls = self.calls, []
        return call

    def execute(self, call):
        try:
            return call.operation.result_of(self.server.transact(call.operation.arguments[3:]))
        except ClerkError as error:
            return error

    def settle(self):
        """Does all that is due; returns the number of calls."""
        self.keeper.wake(self.now)
        self.collect()
        count = 0
        while self.calls:
            call, count = self.calls.pop(0), count + 1
            self.keeper.answered(call, self.execute(call), self.now)
            self.collect()
        return count

    def begin(self, timeout_us=None, ttl=9):
        contender = Contender(lock_terms("a", 1, ttl))
        self.keeper.acquire(contender, self.now, timeout_us)
        return contender

    def acquire(self, timeout_us=None, ttl=9):
        contender = self.begin(timeout_us, ttl)
        self.settle()
        return contender

    def release(self, contender):
        self.keeper.release(contender, self.now)
        self.settle()

    def grant_message(self, contender):
        token = self.server.read("HGET", "quorate:lock:a:holders", contender.id)
        return token + b" " + contender.id


@pytest.fixture(scope="module")
def shared_server():
    return Server()


@pytest.fixture
def server(shared_server):
    shared_server.write("DEL", "none", *shared_server.read("KEYS", "*"))
    return shared_server


@pytest.fixture
def ann(server):
    return Client(server, b"ann")


@pytest.fixture
def bob(server):
    return Client(server, b"bob")


@pytest.fixture
def holder(ann):
    contender = ann.acquire()
    assert ann.take_events() == [Acquired(contender)]
    return contender


def failure_of(client):
    (event,) = client.take_events()
    assert isinstance(event, NotAcquired | Released)
    return event.error


@pytest.mark.usefixtures("holder")
def test_clone_of_a_client_waits_for_its_turn(server):
    """Both clones had the same contender, so both held the lock with the same token."""
    clone = Client(server, b"ann", seed=1)
    clone.acquire()
    assert clone.take_events() == []


@pytest.mark.usefixtures("holder")
@pytest.mark.parametrize("serial", [b"0", b"1", b"2", pytest.param(b"9" * 5000, id="huge")])
def test_grant_with_a_guessed_serial_is_ignored(bob, serial):
    bob.acquire()
    bob.keeper.notified(b"%d bob:%b" % (2**62, serial), bob.now)
    assert bob.take_events() == []


@pytest.mark.usefixtures("holder")
def test_holder_and_waiter_each_call_three_times_in_a_lease(server, ann, bob):
    bob.acquire()
    calls = 0
    for _ in range(18):
        server.now_ms += 1000
        calls += ann.settle() + bob.settle()
    assert (calls, ann.subscriptions, bob.subscriptions) == (12, 0, 1)
    assert ann.take_events() == bob.take_events() == []


def test_grant_needs_no_further_call_and_keeps_the_lease_of_the_wait(server, ann, bob, holder):
    waiter, began_at = bob.acquire(), bob.now
    server.now_ms += 2000
    ann.release(holder)
    bob.keeper.notified(bob.grant_message(waiter), bob.now)
    assert (bob.take_events(), bob.calls) == ([Acquired(waiter)], [])
    assert waiter.token > holder.token
    assert waiter.expires_at == began_at + 8_100_000


def test_lease_counts_from_the_sending_and_ends_before_the_clusters(server, ann, bob, holder):
    server.now_ms += 3000
    ann.keeper.wake(ann.now)
    renewal = ann.take_call()
    reply = ann.execute(renewal)
    server.now_ms += 4000
    ann.keeper.answered(renewal, reply, ann.now)
    assert ann.keeper.deadline() <= holder.expires_at == renewal.sent_at + 8_100_000
    server.now_ms += 4100
    assert not holder.is_held(ann.now)
    ann.keeper.wake(ann.now)
    assert ann.take_events() == [LeaseLost(holder)]
    bob.acquire(0)
    assert isinstance(failure_of(bob), LockTimeoutError)


def test_late_reply_does_not_bring_a_lock_back(server, ann, holder):
    server.now_ms += 3000
    ann.keeper.wake(ann.now)
    renewal = ann.take_call()
    reply = ann.execute(renewal)
    server.now_ms += 5100
    ann.keeper.answered(renewal, reply, ann.now)
    assert (ann.take_events(), ann.keeper.is_idle) == ([LeaseLost(holder)], True)
    ann.release(holder)
    assert server.read("DBSIZE") == 0


def test_grant_that_has_lapsed_during_a_pause_does_not_count(server, ann, bob, holder):
    waiter = bob.acquire()
    ann.release(holder)
    message = bob.grant_message(waiter)
    server.now_ms += 9000
    ann.acquire()
    bob.keeper.notified(message, bob.now)
    bob.settle()  # it joins the queue again, with a new lease
    bob.keeper.notified(message, bob.now)
    assert bob.take_events() == []


def test_message_may_overtake_the_reply_waiting(server, ann, bob, holder):
    waiter = bob.acquire()
    server.now_ms += 3000
    bob.keeper.wake(bob.now)
    renewal = bob.take_call()
    reply = bob.execute(renewal)
    ann.release(holder)
    bob.keeper.notified(bob.grant_message(waiter), bob.now)
    bob.keeper.answered(renewal, reply, bob.now)
    assert (bob.take_events(), waiter.confirmed_at) == ([Acquired(waiter)], renewal.sent_at)


def test_waiter_calls_again_when_it_may_have_missed_a_message(ann, bob, holder):
    waiter = bob.begin()
    call = bob.take_call()
    reply = bob.execute(call)
    ann.release(holder)
    bob.keeper.subscribed(bob.now)
    bob.keeper.answered(call, reply, bob.now)
    bob.settle()
    assert bob.take_events() == [Acquired(waiter)]


@pytest.mark.usefixtures("holder")
def test_waiter_with_a_long_lease_replaces_a_dead_holder_on_time(bob):
    began_at = bob.now
    bob.acquire(ttl=600)
    assert bob.keeper.deadline() == began_at + 9 * SECOND


@pytest.mark.parametrize("is_answered", [True, False])
def test_contender_that_leaves_passes_on_a_grant_in_flight(server, bob, is_answered):
    contender = bob.begin()
    call = bob.take_call()
    reply = bob.execute(call)
    bob.keeper.release(contender, bob.now)
    bob.keeper.answered(call, reply if is_answered else OutcomeUnknownError(), bob.now)
    bob.settle()
    assert (bob.take_events(), bob.keeper.is_idle, server.read("DBSIZE")) == ([], True, 0)


@pytest.mark.usefixtures("holder")
def test_waiter_leaves_at_its_timeout(server, bob):
    bob.acquire(SECOND)
    server.now_ms += 1000
    bob.settle()
    assert isinstance(failure_of(bob), LockTimeoutError)
    assert server.read("EXISTS", "quorate:lock:a:queue") == 0


@pytest.mark.parametrize(("timeout_us", "patience_s"), [(0, 9), (1, 1), (2 * SECOND, 2)])
def test_silent_cluster_is_not_taken_for_a_busy_lock(server, bob, timeout_us, patience_s):
    bob.begin(timeout_us)
    call = bob.take_call()
    server.now_ms += patience_s * 1000
    assert call.deadline == bob.now
    bob.keeper.answered(call, NotExecutedError("connection refused"), bob.now)
    assert isinstance(failure_of(bob), UnavailableError)
    assert bob.keeper.is_idle


@pytest.mark.usefixtures("holder")
def test_refused_subscription_ends_the_wait(bob):
    waiter, refusal = bob.acquire(), NoPermissionError()
    bob.keeper.subscription_failed(refusal, bob.now)
    assert bob.take_events() == [NotAcquired(waiter, refusal)]
    assert bob.take_call().action is LockAction.RELEASE


def test_removal_ends_the_holder_and_the_waiter_joins_again(server, ann, bob, holder):
    waiter = bob.acquire()
    server.write("DEL", *server.read("KEYS", "*"))
    server.now_ms += 3000
    ann.settle()
    bob.settle()
    assert (ann.take_events(), bob.take_events()) == ([LeaseLost(holder)], [Acquired(waiter)])
    assert waiter.token > holder.token


def test_release_reports_a_lock_that_was_gone(server, ann, holder):
    server.write("DEL", *server.read("KEYS", "*"))
    ann.release(holder)
    assert isinstance(failure_of(ann), LockLostError)


def test_repeated_release_reports_no_loss(server, ann, holder):
    ann.keeper.release(holder, ann.now)
    call = ann.take_call()
    ann.execute(call)
    ann.keeper.answered(call, OutcomeUnknownError(), ann.now)
    server.now_ms += 500
    ann.keeper.wake(ann.now)
    ann.settle()
    assert ann.take_events() == [Released(holder)]


def test_release_goes_on_after_the_program_has_stopped_waiting(server, ann, holder):
    ann.keeper.release(holder, ann.now)
    server.now_ms += 5000
    ann.keeper.wake(ann.now)
    assert isinstance(failure_of(ann), UnavailableError)
    ann.settle()
    assert (ann.take_events(), server.read("DBSIZE")) == ([], 0)


def test_closing_ends_waits_and_leases(server, ann, holder):
    ann.acquire()
    ann.keeper.close(ann.now)
    ann.settle()
    assert [type(event) for event in ann.take_events()] == [NotAcquired, LeaseLost]
    assert not holder.is_held(ann.now)
    assert (ann.keeper.is_idle, server.read("DBSIZE")) == (True, 0)


def test_script_is_sent_again_after_the_cluster_has_dropped_it(server, ann, holder):
    server.write("SCRIPT", "FLUSH")
    ann.release(holder)
    assert ann.take_events() == [Released(holder)]


def test_cluster_below_level_7_is_told_to_raise_it():
    client = Client(Server(6), b"ann")
    client.acquire()
    error = failure_of(client)
    assert isinstance(error, CommandError)
    assert "raise-level" in str(error)


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        (("a", 1, 0.5), ValueError, "too short to be renewed"),
        (("a", 1, float("inf")), ValueError, "at most"),
        (("a", 1, float("nan")), ValueError, "not nan"),
        (("a", 1, None), TypeError, "ttl must be a number"),
        (("a", 0, 10), ValueError, "limit must be between"),
        (("a", 2.0, 10), TypeError, "limit must be an int"),
        (("", 1, 10), ValueError, "a name has"),
        ((7, 1, 10), TypeError, "name must be bytes"),
    ],
)
def test_bad_terms_are_refused(arguments, error, text):
    with pytest.raises(error, match=text):
        lock_terms(*arguments)


def test_value_of_a_leader_has_a_limit():
    with pytest.raises(ValueError, match="at most 4096 bytes"):
        with_value(lock_terms("a", 1, 10), "x" * 4097)
