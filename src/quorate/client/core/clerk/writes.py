"""Numbers and retries a Clerk's writes, so that each is executed at most once.

This module owns the Clerk's session, chooses the next request to send, and interprets the replies.
It follows three rules:

1. A write keeps its sequence number across retries, so the nodes execute it at most once.
2. A write moves to a new session only if every attempt in the old session was answered with "not
   executed". Otherwise the write's outcome is unknown.
3. If a write may still be executed when its call ends, a `Fence` is sent before any read. The fence
   prevents the write from taking effect later.

This module does not know about connections. It returns requests, and `ClerkCore` reports their
replies or a lost connection.
"""

import random
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from quorate.client.core.backoff import Backoff
from quorate.client.core.clerk.requests import ClerkSession, Fence, SessionRequest, WriteCall
from quorate.client.core.engine.interface import Ticket
from quorate.client.core.errors import (
    ClerkError,
    Meaning,
    NotExecutedError,
    OutcomeUnknownError,
    ScriptError,
    SessionExpiredError,
    TooManySessionsError,
    access_error_of,
    error_of,
    exception_of,
    is_slow_write,
    is_too_large,
    is_undone,
    meaning_of,
)
from quorate.protocol.overload import SLOW_RETRY_US, WriteWindow
from quorate.protocol.replies import ErrorReply

MIN_IN_FLIGHT: Final = 8
"""This many writes may be in flight even under overload."""

FailedWrites = list[tuple[WriteCall, ClerkError]]
"""Writes that have just ended, each with the error for its caller."""
WriteFilter = Callable[[WriteCall], bool]


def _bring_forward(queue: OrderedDict[Ticket, WriteCall], is_withheld: WriteFilter | None) -> bool:
    """Moves the first write that is not withheld to the front; returns whether there is one."""
    if is_withheld is None:
        return bool(queue)
    for write in queue.values():
        if not is_withheld(write):
            queue.move_to_end(write.ticket, last=False)
            return True
    return False


class Writes:
    """The writes in progress, both sent and unsent.

    Args:
        window: the session's window; see `ClerkSession`.
        backoff: the delays after an error that every node would return.
        rng: decides which numbers are skipped.
    """

    def __init__(self, window: int, backoff: Backoff, rng: random.Random) -> None:
        self._window = window
        self._load = WriteWindow(MIN_IN_FLIGHT)
        self._in_flight = 0  # includes abandoned writes, which still cost the cluster time
        self._backoff = backoff
        self._rng = rng
        self._session: ClerkSession | None = None
        self._is_opening_session = False
        self._has_too_many_sessions = False  # the cluster has rejected a new session
        self._unnumbered: OrderedDict[Ticket, WriteCall] = OrderedDict()
        self._to_resend: OrderedDict[Ticket, WriteCall] = OrderedDict()
        self._fence: Fence | None = None
        self._resume_at: int | None = None

    @property
    def session(self) -> ClerkSession | None:
        return self._session

    @property
    def needs_fence(self) -> bool:
        """Whether reads must wait: an abandoned write may still be executed."""
        return self._fence is not None

    @property
    def has_fence_to_send(self) -> bool:
        return self._fence is not None and not self._fence.is_suspended

    @property
    def resume_at(self) -> int | None:
        """When sending resumes after a pause; None if there is no pause."""
        return self._resume_at

    def add(self, write: WriteCall) -> None:
        self._unnumbered[write.ticket] = write
        if write.operation.keeps_lease and not self._has_room_for_any(len(self._to_resend)):
            self._unnumbered.move_to_end(write.ticket, last=False)

    def resume(self, now: int) -> None:
        """Ends the pause if it is due."""
        if self._resume_at is not None and self._resume_at <= now:
            self._resume_at = None

    def take_too_late(self, now: int) -> WriteCall | None:
        """Ends and returns the next unsent write, if it would not be answered in time."""
        queue = self._unnumbered
        if not self._load.needed_us or not queue:
            return None
        oldest, newest = next(iter(queue.values())), next(reversed(queue.values()))
        if oldest.deadline is None or oldest.operation.keeps_lease:
            return None
        if not self._load.should_reject(
            now, queued_at=oldest.queued_at, deadline=oldest.deadline, newest_at=newest.queued_at
        ):
            return None
        assert not oldest.may_be_executed, "such a write keeps its number"
        self.abandon(oldest)
        self._load.note_rejected(1)
        return oldest

    def next_request(
        self, now: int, is_withheld: WriteFilter | None = None
    ) -> WriteCall | SessionRequest | Fence | None:
        """Returns the next request, which counts as sent; None if there is none to send now."""
        if self._resume_at is not None:
            return None
        session = self._session
        if session is None:
            return self._next_session_request()
        fence = self._fence
        if (
            fence is not None
            and not (fence.is_in_flight or fence.is_suspended)
            and fence.can_be_sent
        ):
            fence.is_in_flight = True
            return fence
        if _bring_forward(self._to_resend, is_withheld):
            _, write = self._to_resend.popitem(last=False)
        elif (
            _bring_forward(self._unnumbered, is_withheld)
            and session.has_room
            and self._may_send_new
        ):
            _, write = self._unnumbered.popitem(last=False)
            write.session = session
            write.seq = session.take_number(self._rng)
        else:
            return None
        if not write.in_doubt:
            write.sent_at = now
        write.is_in_flight = True
        self._in_flight += 1
        self._load.note_sent(1, now, in_flight=self._in_flight)
        if write.deadline is not None:
            self._load.note_timeout(write.deadline - write.queued_at)
        return write

    @property
    def _may_send_new(self) -> bool:
        if self._has_room_for_any(0):
            return True
        return next(iter(self._unnumbered.values())).operation.keeps_lease

    def _has_room_for_any(self, earlier: int) -> bool:
        """Whether a write that keeps no lease could be sent, after this many earlier ones."""
        is_reserved = self._session is not None and self._session.has_only_reserve
        return self._in_flight + earlier < self._load.limit and not is_reserved

    def _next_session_request(self) -> SessionRequest | None:
        if self._is_opening_session or not self._unnumbered:
            return None
        self._is_opening_session = True
        return SessionRequest()

    # ------------------------------------------------------------------ replies to a write

    def answered(self, write: WriteCall, now: int) -> None:
        """Handles a reply that is not an error: the write was executed."""
        self._backoff.reset()
        write.is_in_flight = False
        self._in_flight -= 1
        self._load.note_answer(now, in_flight=self._in_flight, has_queue=bool(self._unnumbered))
        write.in_doubt = False  # no earlier attempt with this number can execute it again
        if not write.has_ended:
            self._end(write)
        if self._session is not None and self._session.is_used_up and self._fence is None:
            self._session = None

    def refused(self, write: WriteCall, refusal: ErrorReply, now: int) -> FailedWrites:
        """Handles an error reply to a write."""
        write.is_in_flight = False
        self._in_flight -= 1
        meaning = meaning_of(refusal.code)
        failed: FailedWrites = []
        if meaning is Meaning.SESSION_EXPIRED:
            failed = self._session_expired(write.session, now)
        elif is_slow_write(refusal):
            self._load.note_returned(now, in_flight=self._in_flight)
            self._resume_at = now + SLOW_RETRY_US
        elif meaning is Meaning.TRY_LATER:
            self._pause(now)
        elif meaning in {Meaning.UNKNOWN, Meaning.SESSION_MISUSED}:
            write.in_doubt = True
        # These errors are decided in the log, so they apply to every attempt.
        elif refusal.code == "OOM" or is_undone(refusal):
            write.in_doubt = False
        if write.has_ended:
            return failed
        if meaning in {Meaning.INVALID, Meaning.SESSION_MISUSED}:
            failed.append((write, self._final_error(write, refusal)))
            self._end(write)
            if meaning is Meaning.SESSION_MISUSED:  # a clone has overtaken this process
                failed += self._session_expired(write.session, now)
        else:
            failed += self._send_again(write)
        return failed

    def lost(self, write: WriteCall) -> FailedWrites:
        """Handles a connection that was lost before the write's reply arrived."""
        write.is_in_flight = False
        self._in_flight -= 1
        self._load.note_failure()
        write.in_doubt = True
        return [] if write.has_ended else self._send_again(write)

    def _final_error(self, write: WriteCall, refusal: ErrorReply) -> ClerkError:
        error = error_of(refusal)
        if is_undone(refusal) and write.operation.is_script:
            return ScriptError(str(refusal))
        if write.in_doubt and not isinstance(error, OutcomeUnknownError):
            # A node with different limits may have executed the write that this node rejects.
            reason = refusal if is_too_large(refusal) else error
            return OutcomeUnknownError(f"sent before without a reply, then refused: {reason}")
        return error

    def _send_again(self, write: WriteCall) -> FailedWrites:
        if write.session is self._session:
            queue = self._to_resend
        elif write.in_doubt:
            write.has_ended = True
            return [(write, SessionExpiredError("the session expired; sent more than once"))]
        else:
            write.session = None
            write.seq = 0
            queue = self._unnumbered
        queue[write.ticket] = write
        queue.move_to_end(write.ticket, last=False)
        return []

    # ------------------------------------------------------------------ the session

    def session_opened(self, session_id: int) -> None:
        self._is_opening_session = False
        self._has_too_many_sessions = False
        self._session = ClerkSession(session_id, self._window)

    def session_refused(self, refusal: ErrorReply, now: int) -> FailedWrites:
        """Handles an error reply to the request for a session."""
        self._is_opening_session = False
        meaning = meaning_of(refusal.code)
        self._has_too_many_sessions = meaning is Meaning.TRY_LATER
        if self._has_too_many_sessions:
            self._pause(now)
        if meaning is not Meaning.INVALID:
            return []
        failed: FailedWrites = []
        for write in self._unnumbered.values():
            write.has_ended = True
            failed.append((write, exception_of(refusal.code)(str(refusal))))
        self._unnumbered.clear()
        return failed

    def opening_lost(self) -> None:
        """Handles a connection that was lost while a session request was in flight."""
        self._is_opening_session = False

    def abandon_session(self, now: int) -> FailedWrites:
        """Drops the session after a switch of clusters, since the new cluster may reuse its id."""
        return [] if self._session is None else self._session_expired(self._session, now)

    def _session_expired(self, session: ClerkSession | None, now: int) -> FailedWrites:
        if session is not self._session:
            return []  # the expiry of that session is known already
        self._session = None
        self._fence = None  # the nodes execute nothing in an expired session
        self._pause(now)
        failed: FailedWrites = []
        waiting = list(self._to_resend.values())
        self._to_resend.clear()
        for other in reversed(waiting):
            failed += self._send_again(other)
        return failed

    def _pause(self, now: int) -> None:
        self._resume_at = now + self._backoff.next_us()

    # ------------------------------------------------------------------ abandoned writes and fences

    def abandon(self, write: WriteCall) -> None:
        """Stops sending a write whose caller no longer waits."""
        self._unnumbered.pop(write.ticket, None)
        self._to_resend.pop(write.ticket, None)
        self._end(write)

    def _end(self, write: WriteCall) -> None:
        """Settles the write's number, and prepares a fence if the write may still be executed."""
        write.has_ended = True
        session = write.session
        if session is None:
            return
        session.settle(write.seq)
        if not write.may_be_executed or session is not self._session:
            return
        if self._fence is None or self._fence.seq < write.seq:
            self._fence = Fence(session, write.seq, write.operation.arguments)

    def error_of_abandoning(self, write: WriteCall, why: str) -> ClerkError:
        """Returns the error for the caller of a write that ends now."""
        if write.may_be_executed:
            return OutcomeUnknownError(why)
        return (TooManySessionsError if self._has_too_many_sessions else NotExecutedError)(why)

    def fenced(self, fence: Fence) -> None:
        """Handles the reply that shows that the fence was committed."""
        fence.is_in_flight = False
        if self._fence is fence:
            self._fence = None

    def fence_refused(self, fence: Fence, refusal: ErrorReply, now: int) -> FailedWrites:
        """Handles an error reply to a fence. STALE means that the fence was committed."""
        fence.is_in_flight = False
        meaning = meaning_of(refusal.code)
        if meaning is Meaning.SESSION_EXPIRED:
            return self._session_expired(fence.session, now)
        if meaning is Meaning.TRY_LATER:
            self._pause(now)
        elif access_error_of(refusal) is not None:
            fence.is_suspended = True  # the write may still arrive once the user regains access
        elif meaning in {Meaning.SESSION_MISUSED, Meaning.INVALID}:
            # Retrying an invalid fence does not help. Later writes carry `acked` too.
            self.fenced(fence)
        return []

    def suspend_fence(self) -> None:
        if self._fence is not None:
            self._fence.is_suspended = True

    def resume_fence(self) -> None:
        if self._fence is not None:
            self._fence.is_suspended = False

    def fence_lost(self, fence: Fence) -> None:
        """Handles a connection that was lost before the fence's reply arrived."""
        fence.is_in_flight = False
