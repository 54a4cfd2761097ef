"""Acquires, renews and releases all locks of one client, without any I/O.

A driver reports events, each with `now` (microseconds of a monotonic clock). It then calls
`take_ready()` and performs the returned actions. It calls `wake` when `deadline()` is reached. The
events are:

    acquire, cancel,
    release, close             requests from the application
    answered                   a call from `KeeperReady.calls` has finished
    subscribed, notified,
    subscription_failed        events of the subscription to `channel`

Both holders and waiters have a lease, which they renew. When the cluster *grants* the lock to a
waiter, it publishes a message on the client's `channel`. These messages only reduce latency: a
waiter also learns of a grant from its next renewal.

Three rules ensure that two holders never overlap:

1. The client counts a lease from when it first sent the renewing call, and subtracts a margin. The
   cluster counts from when it executed the call, which is later.
2. A grant does not change the lease, so a waiter that is granted the lock knows when its lease
   ends.
3. A grant message counts only if its token is greater than the token in the last `waiting` reply.
   An older grant may have expired before the waiter rejoined the queue.

Each contender's id contains a random serial number. The clones of a virtual machine, which share
their client id, therefore contend separately. And a user who may only publish cannot forge a grant,
because the message must name the contender.
"""

import random
from typing import Any

import msgspec

from quorate.client.core.clerk.operations import Operation
from quorate.client.core.coordination.contender import Contender, ContenderState, LockTerms
from quorate.client.core.coordination.scripts import (
    GONE,
    LockAction,
    ScriptMissingError,
    Standing,
    grants_channel,
    lock_operation,
)
from quorate.client.core.engine.deadlines import DeadlineHeap
from quorate.client.core.errors import (
    AccessError,
    ClerkError,
    CommandError,
    LockTimeoutError,
    NotExecutedError,
    OutOfMemoryError,
    ScriptError,
    TooManyCallsError,
    UnavailableError,
    WrongClusterError,
)

MAX_CONTENDERS = 16_384
SERIAL_DIGITS = 18
RENEWALS_PER_LEASE = 3
RETRIES_PER_LEASE = 20
"""A failed call is retried after the lease duration divided by this number."""
MIN_FIRST_ANSWER_US = 1_000_000
"""Even with a shorter timeout, `acquire` waits up to this long to learn if the lock is free."""
MAX_RELEASE_WAIT_US = 5_000_000
"""The application waits up to this long for a release, or until the lease ends. The release then
continues in the background.
"""

NOT_RENEWED = "its lease was not renewed in time"
CLOSED = "the Clerk is closed"

_REFUSALS = (AccessError, CommandError, OutOfMemoryError, ScriptError, WrongClusterError)
"""The errors after which a retry does not help."""


class LockCall(msgspec.Struct, frozen=True, eq=False):
    """A call that the driver must execute, concurrently with other calls.

    The driver tries `operation` until `deadline`, and reports the result with `answered`.
    """

    contender: Contender
    action: LockAction
    operation: Operation[Any]
    sent_at: int
    deadline: int


class Acquired(msgspec.Struct, frozen=True):
    contender: Contender


class NotAcquired(msgspec.Struct, frozen=True):
    """The contender has stopped waiting. It leaves the queue without a call of `release`."""

    contender: Contender
    error: ClerkError


class LeaseLost(msgspec.Struct, frozen=True):
    """The contender no longer holds the lock. `Contender.loss` gives the reason."""

    contender: Contender


class Released(msgspec.Struct, frozen=True):
    """A holder's release has finished."""

    contender: Contender
    error: ClerkError | None = None
    """`LockLostError` if the lock was already lost; another error if the release is unconfirmed."""


LockEvent = Acquired | NotAcquired | LeaseLost | Released


class KeeperReady(msgspec.Struct):
    """What the driver has to do."""

    events: list[LockEvent] = []
    """Report these events to the application before sending the calls."""
    calls: list[LockCall] = []
    subscribe: bool = False
    """Subscribe to `LeaseKeeper.channel`, and stay subscribed."""


class LeaseKeeper:
    """The contenders of one client.

    Args:
        client_id: a name that only this client and its clones have, without a colon or a space.
        rng: the source of the serial numbers, which others must not be able to predict.

    Attributes:
        channel: where the cluster announces the grants to this client.
    """

    def __init__(self, client_id: bytes, rng: random.Random) -> None:
        self.channel = grants_channel(client_id)
        self._client_id = client_id
        self._rng = rng
        self._contenders: dict[int, Contender] = {}  # unfinished contenders, by serial number
        self._timers = DeadlineHeap()
        self._ready = KeeperReady()
        self._has_subscription = False  # active or requested
        self._is_script_cached = True  # until the cluster says otherwise
        self._is_closed = False

    @property
    def is_idle(self) -> bool:
        """Whether no contender is waiting for, holding or releasing a lock."""
        return not self._contenders

    def take_ready(self) -> KeeperReady:
        """Returns the driver's next actions; none is returned twice."""
        ready, self._ready = self._ready, KeeperReady()
        return ready

    # ------------------------------------------------------------------ the application

    def acquire(self, contender: Contender, now: int, timeout_us: int | None) -> None:
        """Starts waiting for the lock. A timeout of 0 tries once.

        An `Acquired` or `NotAcquired` event follows.
        """
        assert contender.state is ContenderState.NEW, "a contender is used once"
        if self._is_closed:
            self._refuse(contender, NotExecutedError(CLOSED))
            return
        if len(self._contenders) >= MAX_CONTENDERS:
            error = TooManyCallsError(f"this Clerk holds or awaits {MAX_CONTENDERS} locks")
            self._refuse(contender, error)
            return
        contender.id = b"%b:%d" % (self._client_id, self._rng.randrange(1, 10**SERIAL_DIGITS))
        if contender.terms.value is not None:
            contender.id += b" " + contender.terms.value
        contender.state = ContenderState.JOINING
        contender.tries_once = timeout_us == 0
        contender.next_call_at = now
        if timeout_us is not None:
            contender.give_up_at = now + (timeout_us or contender.terms.ttl_us)
        self._advance(contender, now)

    def _refuse(self, contender: Contender, error: ClerkError) -> None:
        contender.state = ContenderState.ENDED
        self._ready.events.append(NotAcquired(contender, error))

    def cancel(self, contender: Contender, now: int) -> None:
        """Ends a wait with `NotAcquired`. A holder keeps the lock."""
        if contender.state in {ContenderState.JOINING, ContenderState.WAITING}:
            self._give_up(contender, cancelled_error(contender.terms), now)
            self._advance(contender, now)

    def release(self, contender: Contender, now: int) -> None:
        """Releases the lock or leaves its queue, in any state. A holder then gets `Released`."""
        if contender.state in {ContenderState.NEW, ContenderState.LEAVING, ContenderState.ENDED}:
            return
        self._check_lease(contender, now)
        if contender.state is ContenderState.HOLDING:
            contender.report_at = min(contender.expires_at, now + MAX_RELEASE_WAIT_US)
        self._leave(contender, now)
        self._advance(contender, now)

    def close(self, now: int) -> None:
        """Ends all waits and leases. The driver keeps running until `is_idle`, or gives up."""
        self._is_closed = True
        # Newest first, so that the lock is not granted to a waiter that is about to leave.
        for contender in reversed(list(self._contenders.values())):
            if contender.state is ContenderState.HOLDING:
                self._lose(contender, CLOSED)
                self._leave(contender, now)
            elif contender.state in {ContenderState.JOINING, ContenderState.WAITING}:
                self._give_up(contender, NotExecutedError(CLOSED), now)
            self._advance(contender, now)

    # ------------------------------------------------------------------ time

    def deadline(self) -> int | None:
        """Returns when to call `wake` next; None for never."""
        return self._timers.next()

    def wake(self, now: int) -> None:
        for serial in self._timers.take_due(now):
            self._advance(self._contenders[serial], now)

    # ------------------------------------------------------------------ the subscription

    def subscribed(self, now: int) -> None:
        """Reports that the subscription is in effect, for the first time or after a gap."""
        for contender in self._waiters():
            contender.next_call_at = now  # its grant may have been announced meanwhile
            self._advance(contender, now)

    def subscription_failed(self, error: ClerkError, now: int) -> None:
        """Reports that the subscription was rejected, and has ended."""
        self._has_subscription = False
        for contender in self._waiters():
            if contender.state is ContenderState.WAITING:
                self._give_up(contender, error, now)
                self._advance(contender, now)

    def notified(self, message: bytes, now: int) -> None:
        """Reports a message on `channel`: a token, a space and a contender's id."""
        token, _, contender_id = message.partition(b" ")
        contender = self._contenders.get(_serial_in(contender_id))
        if contender is None or contender.id != contender_id or not token.isdigit():
            return
        if contender.state in {ContenderState.JOINING, ContenderState.WAITING}:
            contender.token = max(contender.token, int(token))
            self._advance(contender, now)

    def _waiters(self) -> list[Contender]:
        waiting = {ContenderState.JOINING, ContenderState.WAITING}
        return [each for each in self._contenders.values() if each.state in waiting]

    # ------------------------------------------------------------------ replies

    def answered(self, call: LockCall, result: Standing | int | ClerkError, now: int) -> None:
        """Reports the result of a call, or its error."""
        contender = call.contender
        contender.is_calling = False
        self._check_lease(contender, now)  # a late reply must not bring a lost lock back
        if isinstance(result, ScriptMissingError):
            self._is_script_cached = False
            contender.next_call_at = now
        elif isinstance(result, ClerkError):
            self._failed(call, result, now)
        elif isinstance(result, Standing):
            self._is_script_cached = True
            contender.may_have_joined |= result.state != b"absent"
            contender.last_failure = ""
            if contender.state is ContenderState.HOLDING:
                self._holder_answered(call, result)
            elif contender.state in {ContenderState.JOINING, ContenderState.WAITING}:
                self._waiter_answered(call, result, now)
        else:
            # Only a release, a deletion or a restore can remove a lease that has not expired.
            is_gone = not result and not contender.may_have_left and now < contender.expires_at
            self._end(contender, contender.lost_error(GONE) if is_gone else None)
        self._advance(contender, now)

    def _holder_answered(self, call: LockCall, standing: Standing) -> None:
        contender = call.contender
        if standing.state == b"waiting":  # fine if the grant message overtook this reply
            is_confirmed = standing.token < contender.token
        else:
            is_confirmed = standing.token == contender.token
        if is_confirmed:
            contender.confirmed_at = call.sent_at
        else:
            self._lose(contender, GONE)

    def _waiter_answered(self, call: LockCall, standing: Standing, now: int) -> None:
        contender = call.contender
        if standing.state == b"absent" and standing.wait_us:
            self._give_up(contender, LockTimeoutError(f"{contender.terms} is taken"), now)
            return
        if standing.state == b"held":
            contender.token, contender.stale_token = standing.token, 0
        else:
            contender.next_call_at = min(contender.next_call_at, now + standing.wait_us)
        if standing.state == b"waiting":
            contender.stale_token = standing.token
            self._ready.subscribe |= not self._has_subscription
            self._has_subscription = True
        if standing.state != b"absent":
            contender.state, contender.confirmed_at = ContenderState.WAITING, call.sent_at

    def _failed(self, call: LockCall, error: ClerkError, now: int) -> None:
        contender = call.contender
        is_refusal = isinstance(error, _REFUSALS)
        # If a command in the script is rejected, the script's earlier writes stay in effect.
        contender.may_have_joined |= is_refusal or not isinstance(error, NotExecutedError)
        contender.last_failure = str(error)
        contender.next_call_at = now + contender.terms.ttl_us // RETRIES_PER_LEASE
        if call.action is LockAction.RELEASE:
            contender.may_have_left |= not isinstance(error, NotExecutedError)
            if is_refusal or self._is_closed:
                self._end(contender, error)
        elif contender.state is ContenderState.LEAVING:
            contender.next_call_at = now
        elif contender.state in {ContenderState.JOINING, ContenderState.WAITING}:
            if is_refusal:
                self._give_up(contender, error, now)
            elif contender.state is ContenderState.JOINING and _is_over(contender, now):
                why = f"{contender.terms} was not acquired, because no node answered: {error}"
                self._give_up(contender, UnavailableError(why), now)

    # ------------------------------------------------------------------ changes of state

    def _check_lease(self, contender: Contender, now: int) -> None:
        if contender.state is ContenderState.HOLDING and not contender.is_held(now):
            failure = f" ({contender.last_failure})" if contender.last_failure else ""
            self._lose(contender, NOT_RENEWED + failure)

    def _lose(self, contender: Contender, reason: str) -> None:
        """Marks the lock as lost, without releasing it in the cluster.

        The application may need the lease's safety margin to stop its work.
        """
        contender.loss, contender.state = reason, ContenderState.LOST
        self._ready.events.append(LeaseLost(contender))

    def _give_up(self, contender: Contender, error: ClerkError, now: int) -> None:
        self._ready.events.append(NotAcquired(contender, error))
        self._leave(contender, now)

    def _leave(self, contender: Contender, now: int) -> None:
        contender.state = ContenderState.LEAVING
        contender.next_call_at = now
        contender.give_up_at = now + contender.terms.ttl_us  # then the lease ends by itself

    def _end(self, contender: Contender, error: ClerkError | None) -> None:
        contender.state = ContenderState.ENDED
        self._report_release(contender, error)

    def _report_release(self, contender: Contender, error: ClerkError | None) -> None:
        if contender.report_at is not None:
            contender.report_at = None
            self._ready.events.append(Released(contender, error))

    # ------------------------------------------------------------------ what is due

    def _advance(self, contender: Contender, now: int) -> None:
        """Performs any state changes and any call that are due, and sets the contender's timer."""
        self._check_lease(contender, now)
        if contender.state is ContenderState.WAITING:
            self._advance_waiter(contender, now)
        if contender.state is ContenderState.LEAVING:
            self._advance_leaver(contender, now)
        serial = _serial_in(contender.id)
        self._timers.discard(serial)
        if contender.state in {ContenderState.LOST, ContenderState.ENDED}:
            self._contenders.pop(serial, None)
            return
        self._contenders[serial] = contender
        if not contender.is_calling and now >= contender.next_call_at:
            self._call(contender, now)
        if (due_at := _due_at(contender)) is not None:
            self._timers.add(serial, due_at)  # a replaced timer may fire too, which does no harm

    def _advance_waiter(self, contender: Contender, now: int) -> None:
        # With less than one renewal period left, the application would lose the lock immediately.
        # So wait for the renewal, which is due or in progress by then.
        period_us = contender.terms.ttl_us // RENEWALS_PER_LEASE
        is_fresh = now < contender.confirmed_at + contender.terms.ttl_us - period_us
        if contender.token > contender.stale_token and is_fresh:
            contender.state, contender.give_up_at = ContenderState.HOLDING, None
            self._ready.events.append(Acquired(contender))
        elif _is_over(contender, now):
            failure = f" ({contender.last_failure})" if contender.last_failure else ""
            error = LockTimeoutError(f"{contender.terms} was not free in time{failure}")
            self._give_up(contender, error, now)

    def _advance_leaver(self, contender: Contender, now: int) -> None:
        if contender.report_at is not None and now >= contender.report_at:
            self._report_release(contender, UnavailableError("no node has answered"))
        if not contender.is_calling and (_is_over(contender, now) or not contender.may_have_joined):
            self._end(contender, None)

    def _call(self, contender: Contender, now: int) -> None:
        ttl_us = contender.terms.ttl_us
        deadline = now + ttl_us
        match contender.state:
            case ContenderState.HOLDING:
                action = LockAction.RENEW
            case ContenderState.LEAVING:
                action = LockAction.RELEASE
            case _:
                action = LockAction.TRY if contender.tries_once else LockAction.ACQUIRE
        if contender.state is ContenderState.JOINING and contender.give_up_at is not None:
            deadline = min(deadline, max(contender.give_up_at, now + MIN_FIRST_ANSWER_US))
        operation = lock_operation(action, contender, with_source=not self._is_script_cached)
        self._ready.calls.append(LockCall(contender, action, operation, now, deadline))
        contender.is_calling = True
        if action is not LockAction.RELEASE:
            contender.next_call_at = now + ttl_us // RENEWALS_PER_LEASE


def cancelled_error(terms: LockTerms) -> NotExecutedError:
    return NotExecutedError(f"the wait for {terms} was cancelled")


def _serial_in(contender_id: bytes) -> int:
    """Returns the number in `CLIENT:SERIAL VALUE`; 0 if there is none."""
    serial = contender_id.partition(b" ")[0].partition(b":")[2]
    return int(serial) if serial.isdigit() and len(serial) <= SERIAL_DIGITS else 0


def _is_over(contender: Contender, now: int) -> bool:
    return contender.give_up_at is not None and now >= contender.give_up_at


def _due_at(contender: Contender) -> int | None:
    """Returns when the contender has something to do, unless a reply or message comes first."""
    times = [contender.report_at, None if contender.is_calling else contender.next_call_at]
    if contender.state is ContenderState.HOLDING:
        times.append(contender.expires_at)
    elif contender.state is ContenderState.WAITING:
        times.append(contender.give_up_at)
    return min([time for time in times if time is not None], default=None)
