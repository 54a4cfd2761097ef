"""Tests a lock, a semaphore and an election with contending clients and election observers.

The checks use only what these clients have seen, and never inspect a lock's keys. Recorded times
are virtual times, not readings of a client's clock. A semaphore is treated as a lock that allows
several holders.

- The number of clients that believe they hold a lock never exceeds its capacity.
- Waiters are served in order, and observers see leaders in order.
- Fencing tokens are unique and increasing, and no write commits with a lost lock.

Unless the run `has_good_clocks`, leases can expire early. Such a run does not check the number of
holders or the order of waiters.
"""

import random
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import count, permutations

import msgspec

from quorate.client.core.clerk.transactions import TransactionRun, read_types
from quorate.client.core.coordination.contender import Contender, ContenderState, LockTerms
from quorate.client.core.coordination.keeper import (
    Acquired,
    LeaseKeeper,
    LeaseLost,
    LockCall,
    LockEvent,
    NotAcquired,
    Released,
)
from quorate.client.core.coordination.scripts import (
    GONE,
    ElectedLeader,
    LockAction,
    Standing,
    leader_channel,
    read_leader,
    requirement,
)
from quorate.client.core.engine.deadlines import deadline_after
from quorate.client.core.errors import ClerkError, LockLostError, LockTimeoutError, OutOfMemoryError
from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.simulator.checks.history import NEVER, NumberedWrite
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.coordination.base import (
    PAUSE_US,
    CoordinationRun,
    CrashingClient,
    Program,
    SimulatedClerk,
    WatchingClient,
    call,
    commit,
    numbers_in,
    push_number,
)

# ---------------------------------------------------------------------- the check


class RecordedClaim(msgspec.Struct, eq=False):
    """One attempt to acquire the lock, up to its release."""

    name: str
    """The claim's unique name. In an election, this is also the leader's value."""
    begun: int
    queued: int = NEVER
    """When the contender last learned that it had joined the queue."""
    granted: int = NEVER
    """When the contender learned that it holds the lock."""
    token: int = 0
    released: int = NEVER
    """When its release was acknowledged."""


class LockHistory:
    """The claims on one lock, and the writes that required the lock.

    Args:
        places: the maximum number of simultaneous holders.
    """

    def __init__(self, name: str, places: int) -> None:
        self.name = name
        self.places = places
        self._granted: list[RecordedClaim] = []
        self._believers: dict[RecordedClaim, Callable[[], bool]] = {}
        self._writes: dict[int, tuple[NumberedWrite, RecordedClaim]] = {}
        self._leaders: dict[int, str] = {}

    @property
    def tokens(self) -> list[int]:
        return [claim.token for claim in self._granted]

    def grant(self, claim: RecordedClaim, is_held: Callable[[], bool]) -> None:
        """Records a granted claim. `is_held` queries the holder, even if paused or dead."""
        self._granted.append(claim)
        self._believers[claim] = is_held
        self.observe(claim.name, claim.token)

    def observe(self, name: str, token: int) -> None:
        """Records that a holder or an observer was told that a claim has a token."""
        if (other := self._leaders.setdefault(token, name)) != name:
            raise HistoryError(f"{self.name}: {other} and {name} have one token, {token}")

    def add_write(self, write: NumberedWrite, claim: RecordedClaim) -> None:
        self._writes[write.number] = write, claim

    def believers(self) -> list[str]:
        """Returns the claims that their contenders consider held at this instant."""
        return [claim.name for claim, is_held in self._believers.items() if is_held()]

    def check(self, journal: list[int]) -> None:
        """Checks tokens, order and writes, or raises `HistoryError`.

        Args:
            journal: the numbers of the writes that have committed, in their order.
        """
        for first, second in permutations(self._granted, 2):
            if first.granted <= second.begun and first.token >= second.token:
                raise HistoryError(f"{self.name}: the token does not grow from {first} to {second}")
            if first.queued <= second.begun and first.token >= second.token:
                raise HistoryError(f"{self.name}: {first} was overtaken by {second}")
        times = Counter(journal)
        for number, (write, claim) in self._writes.items():
            if not int(write.ended < NEVER) <= times[number] <= int(not write.is_refused):
                raise HistoryError(f"{self.name}: {write} has committed {times[number]} times")
            if times[number] and self._lost_at(claim) <= write.begun:
                raise HistoryError(f"{self.name}: {write} has committed with a lost lock: {claim}")
        self._check_overlap([self._writes[number][1] for number in journal])

    def _lost_at(self, claim: RecordedClaim) -> int:
        """Returns a time at which a claim had certainly lost the lock."""
        later = [each.granted for each in self._granted if each.token > claim.token]
        return min([claim.released, *later]) if self.places == 1 else claim.released

    def _check_overlap(self, writers: list[RecordedClaim]) -> None:
        """Checks that no more than `places` claims held the lock at once.

        A claim must have held the lock from its first committed write to its last.
        """
        last_write = {claim: place for place, claim in enumerate(writers)}
        holders: list[RecordedClaim] = []
        for place, claim in enumerate(writers):
            holders = [each for each in holders if each is not claim and last_write[each] > place]
            holders.append(claim)
            if len(holders) > self.places:
                raise HistoryError(f"{self.name}: one of {holders} has written with a lost lock")


# ---------------------------------------------------------------------- the keeper

_LockResult = Standing | int | ClerkError


class _SimulatedKeeper:
    """Drives a `LeaseKeeper` as `client.clerk.locks.keepers` does: calls, subscription and timer.

    `on_result` sees each result before the keeper does.
    """

    def __init__(
        self,
        client_id: bytes,
        clerk: SimulatedClerk,
        *,
        on_event: Callable[[LockEvent], None],
        on_result: Callable[[LockCall, _LockResult], None],
    ) -> None:
        self._keeper = LeaseKeeper(client_id, random.Random(client_id))
        self._clerk = clerk
        self._process = clerk.process
        self._on_event = on_event
        self._on_result = on_result
        self._alarm: int | None = None

    @property
    def is_idle(self) -> bool:
        return self._keeper.is_idle

    def acquire(self, contender: Contender, timeout_us: int | None) -> None:
        self._keeper.acquire(contender, self._process.now, timeout_us)
        self._turn()

    def release(self, contender: Contender) -> None:
        self._keeper.release(contender, self._process.now)
        self._turn()

    def _turn(self) -> None:
        ready = self._keeper.take_ready()
        for event in ready.events:
            self._on_event(event)
        for each in ready.calls:
            self._clerk.call(each.operation, each.deadline, partial(self._answered, each))
        if ready.subscribe:
            self._clerk.subscribe(self._keeper.channel, self._receive)
        due = self._keeper.deadline()
        if due is not None and (self._alarm is None or due < self._alarm):
            self._alarm = due
            self._process.at(due, partial(self._wake, due))

    def _wake(self, alarm: int) -> None:
        if alarm == self._alarm:
            self._alarm = None
            self._keeper.wake(self._process.now)
            self._turn()

    def _answered(self, call: LockCall, result: _LockResult) -> None:
        self._on_result(call, result)
        self._keeper.answered(call, result, self._process.now)
        self._turn()

    def _receive(self, item: object) -> None:
        match item:
            case [b"message", _, bytes(message)]:
                self._keeper.notified(message, self._process.now)
            case ClerkError():
                self._keeper.subscription_failed(item, self._process.now)
            case _:  # the confirmation, or a gap
                self._keeper.subscribed(self._process.now)
        self._turn()


# ---------------------------------------------------------------------- the clients

_PLACES = {"lock": 1, "semaphore": 2, "election": 1}
_TTLS_US = (300_000, 300_000, 1_000_000)
"""Lease TTLs, shorter than applications may choose, so that leases often expire in a short run."""
_MAX_FAILED_CALLS = 20
"""After this many failed calls, a waiter starts over with the long lease.

A leader on slow links may commit too few entries to keep up with the renewals of short leases, and
such a leader may outlast the faults.
"""
_LAST_TTL_US = 300_000_000
"""The final holders' TTL. They need no renewals, so all nodes can catch up with the log."""
_TIMEOUTS_US = (None, None, None, 0, 100_000, 1_000_000)
_CANCELLATIONS = 0.15
_LONG_PAUSES = 0.06
"""The fraction of first calls and of grants after which the process pauses for about one TTL."""
_EARLY_RELEASES = 0.1
"""The fraction of writes whose lock is released by another thread between check and commit."""
_CLAIMS_PER_PROCESS = 2


class Locks:
    """The histories of a run's locks: the election, and either a lock or a semaphore."""

    def __init__(self, run: CoordinationRun) -> None:
        self._run = run
        names = ("election", run.rng.choice(("lock", "semaphore")))
        self.histories = [LockHistory(name, _PLACES[name]) for name in names]
        self.election = self.histories[0]
        self._serials = count(1)

    def new_name(self, client: str) -> str:
        return f"{client}.{next(self._serials)}"

    def terms(self, history: LockHistory, claim_name: str, ttl_us: int) -> LockTerms:
        value = claim_name.encode() if history is self.election else None
        return LockTerms(history.name.encode(), history.places, ttl_us, value)

    def check_believers(self, history: LockHistory) -> None:
        """Checks that at most `history.places` contenders believe that they hold the lock.

        Call this whenever a contender may have started or resumed believing so.
        """
        believers = history.believers()
        if len(believers) > history.places:
            self.lease_failed(f"{history.name}: {believers} all believe that they hold it")

    def lease_failed(self, text: str) -> None:
        if self._run.options.has_good_clocks:
            raise HistoryError(f"a lease has ended early: {text}")
        self._run.counts["leases ended early by bad clocks"] += 1

    def check(self, node: Node) -> None:
        tokens = [token for history in self.histories for token in history.tokens]
        if len(set(tokens)) < len(tokens):
            raise HistoryError(f"two locks have granted one token: {sorted(tokens)}")
        for history in self.histories:
            journal = node.state.query(read(b"LRANGE", _journal(history), b"0", b"-1"))
            history.check(numbers_in(journal))


def _journal(history: LockHistory) -> bytes:
    return b"fenced:" + history.name.encode()


class _Attempt(msgspec.Struct):
    """A contender's record, and the callback that resumes its waiting program."""

    history: LockHistory
    claim: RecordedClaim
    resume: Callable[[object], None] | None = None
    failed_calls: int = 0

    def end_wait(self, *, is_acquired: bool) -> None:
        resume, self.resume = self.resume, None
        if resume is not None:
            resume(is_acquired)


def _check_requirements(transaction: TransactionRun) -> Program[None]:
    for required in transaction.requirements:
        transaction.watch((yield read_types(transaction.keys_to_watch(required))))
        if (error := (yield required)) is not None:
            raise error


class _LockProcess:
    """One process with its keeper. It records what happens to its contenders."""

    def __init__(
        self, name: str, run: CoordinationRun, locks: Locks, clerk: SimulatedClerk
    ) -> None:
        self._name = locks.new_name(name)
        self._run = run
        self._locks = locks
        self._process = clerk.process
        self._attempts: dict[Contender, _Attempt] = {}
        self.have_faults_ended = False
        self.keeper = _SimulatedKeeper(
            self._name.encode(), clerk, on_event=self._note_event, on_result=self._note_result
        )

    def acquire(
        self, history: LockHistory, ttl_us: int, *, is_patient: bool = False
    ) -> Program[Contender | None]:
        """Waits for a lock; returns its holder, or None after a timeout, cancellation or error.

        A patient waiter has no timeout, and is not cancelled.
        """
        rng, name = self._run.rng, self._locks.new_name(self._name)
        contender = Contender(self._locks.terms(history, name, ttl_us))
        self._attempts[contender] = attempt = _Attempt(history, RecordedClaim(name, self._run.now))

        def begin(resume: Callable[[object], None]) -> None:
            attempt.resume = lambda result: self._process.after(1, partial(resume, result))
            self.keeper.acquire(contender, None if is_patient else rng.choice(_TIMEOUTS_US))
            self._maybe_pause(ttl_us, "contenders paused before a reply")

        if not is_patient and rng.random() < _CANCELLATIONS:
            self._process.after(rng.randrange(1, PAUSE_US), partial(self._cancel, contender))
        if not (yield begin):
            if attempt.failed_calls >= _MAX_FAILED_CALLS:
                return (yield from self.acquire(history, max(_TTLS_US), is_patient=True))
            return None
        self._maybe_pause(ttl_us, "holders paused")
        return contender

    def _maybe_pause(self, ttl_us: int, event: str) -> None:
        if ttl_us in _TTLS_US and self._run.rng.random() < _LONG_PAUSES:
            self._run.counts[event] += 1
            self._process.pause(self._run.rng.randrange(ttl_us // 2, 2 * ttl_us))

    def _cancel(self, contender: Contender) -> None:
        if (attempt := self._attempts[contender]).resume is not None:
            self._run.counts["waits cancelled"] += 1
            attempt.end_wait(is_acquired=False)
            self.keeper.release(contender)

    def write(self, contender: Contender) -> Program[None]:
        """Makes a fenced write without checking the local clock: only the cluster can reject it."""
        attempt, write = self._attempts[contender], self._run.begin_write()
        attempt.history.add_write(write, attempt.claim)
        error = yield from self._run.record(write, self._push(contender, write))
        self._run.counts["fenced writes"] += error is None
        self._run.counts["fenced writes refused"] += isinstance(error, LockLostError)

    def _push(self, contender: Contender, write: NumberedWrite) -> Program[None]:
        while True:
            transaction = TransactionRun()
            transaction.require(requirement(contender))
            push_number(transaction, _journal(self._attempts[contender].history), write.number)
            yield from _check_requirements(transaction)
            if self._run.rng.random() < _EARLY_RELEASES:
                self.keeper.release(contender)
                yield PAUSE_US
            write.begun = self._run.now  # no earlier run of the transaction has written
            if (yield from commit(transaction)):
                return
            self._run.counts["fenced writes in conflict"] += 1

    def _note_result(self, lock_call: LockCall, result: _LockResult) -> None:
        """Records a release, or that a waiter joined the queue, also after its lease expired."""
        if isinstance(result, OutOfMemoryError):
            raise HistoryError(f"a full cluster has refused {lock_call}")
        contender = lock_call.contender
        attempt = self._attempts[contender]
        self._process.after(0, partial(self._locks.check_believers, attempt.history))
        if isinstance(result, ClerkError) and self._is_lease_too_short(contender):
            attempt.failed_calls += 1
            if attempt.failed_calls == _MAX_FAILED_CALLS:
                self._process.after(0, partial(self._cancel, contender))
        is_late = contender.state is ContenderState.WAITING and (
            self._process.now >= contender.expires_at
        )
        if isinstance(result, Standing) and (is_late or contender.state is ContenderState.JOINING):
            self._run.counts["waiters past their lease"] += is_late
            if self._run.options.has_good_clocks:
                attempt.claim.queued = self._run.now
        if lock_call.action is LockAction.RELEASE and not isinstance(result, ClerkError):
            self._run.counts["releases"] += 1
            attempt.claim.released = self._run.now

    def _is_lease_too_short(self, contender: Contender) -> bool:
        if not self.have_faults_ended or contender.terms.ttl_us > min(_TTLS_US):
            return False
        cluster = self._run.cluster
        return any(
            2 * cluster.network.count_slow_links(server.id) > len(cluster.in_use)
            for server in cluster.in_use
            if server.node is not None and server.node.raft.is_leader
        )

    def _note_event(self, event: LockEvent) -> None:
        contender, counts = event.contender, self._run.counts
        attempt = self._attempts[contender]
        history, claim = attempt.history, attempt.claim
        match event:
            case Acquired():
                counts["grants"] += 1
                counts["grants after a wait"] += contender.stale_token > 0
                claim.granted, claim.token = self._run.now, contender.token
                history.grant(claim, lambda: contender.is_held(self._process.now))
                self._locks.check_believers(history)
                attempt.end_wait(is_acquired=True)
            case NotAcquired(error=error):
                counts["waits timed out"] += isinstance(error, LockTimeoutError)
                self._run.check_error(error)
                attempt.end_wait(is_acquired=False)
            case LeaseLost() if contender.loss != GONE:
                counts["leases lost"] += 1
            case LeaseLost() | Released(error=LockLostError()):
                self._locks.lease_failed(f"{history.name}: the cluster has removed {claim}")
            case Released(error=ClerkError() as failure):
                self._run.check_error(failure)


class ContendingClient(CrashingClient):
    """Acquires locks, writes while it believes that it holds them, and releases them."""

    def __init__(self, name: str, run: CoordinationRun, locks: Locks) -> None:
        super().__init__(name, run)
        self._locks = locks
        self._process: _LockProcess | None = None

    @property
    def is_idle(self) -> bool:
        return super().is_idle and (self._process is None or self._process.keeper.is_idle)

    def stop(self) -> None:
        super().stop()
        if self._process is not None:
            self._process.have_faults_ended = True

    def _programs(self, clerk: SimulatedClerk) -> list[Program[None]]:
        self._process = process = _LockProcess(self.name, self._run, self._locks, clerk)
        return [self._contend(process) for _ in range(_CLAIMS_PER_PROCESS)]

    def _contend(self, process: _LockProcess) -> Program[None]:
        rng = self._run.rng
        while not self._stopped:
            history = rng.choice(self._locks.histories)
            contender = yield from process.acquire(history, rng.choice(_TTLS_US))
            if contender is not None:
                for _ in range(rng.choice((0, 1, 2, 2))):
                    yield from process.write(contender)
                    yield rng.choice((PAUSE_US // 10, PAUSE_US))
                process.keeper.release(contender)
            yield PAUSE_US


def hold_all(run: CoordinationRun, locks: Locks, clerk: SimulatedClerk) -> Program[None]:
    """Acquires and keeps every slot of every lock, to show that no dead contender blocks one."""
    process = _LockProcess("last", run, locks, clerk)
    for history in locks.histories:
        for _ in range(history.places):
            while (yield from process.acquire(history, _LAST_TTL_US, is_patient=True)) is None:
                yield PAUSE_US


class ElectionObserver(WatchingClient):
    """Reads the leader after each message and when the leader's lease ends, as `observe` does."""

    def __init__(self, name: str, run: CoordinationRun, locks: Locks) -> None:
        super().__init__(name, run)
        self._history = locks.election
        self._terms = locks.terms(locks.election, name, _LAST_TTL_US)
        self._has_message = False
        self._resume: Callable[[object], None] | None = None

    def _programs(self, clerk: SimulatedClerk) -> list[Program[None]]:
        self._has_message, self._resume = False, None
        self._subscribe(clerk)
        return [self._observe(clerk)]

    def _subscribe(self, clerk: SimulatedClerk) -> None:
        clerk.subscribe(leader_channel(self._terms.name), partial(self._receive, clerk))

    def _receive(self, clerk: SimulatedClerk, item: object) -> None:
        if isinstance(item, ClerkError):
            self._run.check_error(item)
            clerk.process.after(PAUSE_US, partial(self._subscribe, clerk))
        else:
            self._has_message = True
            self._wake(self._resume)

    def _observe(self, clerk: SimulatedClerk) -> Program[None]:
        lease_end: int | None = None
        while True:
            if not self._has_message:
                yield partial(self._sleep, clerk, lease_end)
            self._has_message = False
            try:
                reading = yield from call(read_leader(self._terms))
            except ClerkError as error:
                self._run.check_error(error)
                lease_end = clerk.process.now + PAUSE_US
            else:
                lease_end = deadline_after(reading.lease_left_s, clerk.process.now)
                if reading.leader is not None:
                    self._note(reading.leader)

    def _sleep(
        self, clerk: SimulatedClerk, until: int | None, resume: Callable[[object], None]
    ) -> None:
        self._resume = resume
        if until is not None:
            clerk.process.at(until, partial(self._wake, resume))

    def _wake(self, resume: Callable[[object], None] | None) -> None:
        if resume is not None and resume is self._resume:
            self._resume = None
            resume(None)

    def _note(self, leader: ElectedLeader) -> None:
        if leader.token < self.progress:
            raise HistoryError(f"{self.name} has seen {leader} after token {self.progress}")
        self._run.counts["leaders observed"] += leader.token > self.progress
        self.progress = leader.token
        self._history.observe(leader.value.decode(), leader.token)
