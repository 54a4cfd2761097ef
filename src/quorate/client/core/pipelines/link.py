"""The *link*: a core that delivers the requests of any number of callers, with safe retries.

Reads are sent unchanged. Queued writes are merged into a batch, which borrows a session until it is
answered. Three rules ensure that each write is executed at most once:

1. A batch is *in doubt* once an attempt to send it may have been executed. From then on, it keeps
   its session, sequence numbers and commands, even if some of its callers stop waiting.
2. Only a batch that is not in doubt may be split up or moved to another session.
3. A batch in doubt is dropped only if no caller is waiting and it contains no pop (see
   `core.pops`). The next batch in the same session has higher sequence numbers. That *fences* the
   dropped batch, which can no longer be executed afterwards.
"""

import random
from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Final

from quorate.client.core.engine.connections import Unanswered
from quorate.client.core.engine.deadlines import DeadlineHeap
from quorate.client.core.engine.interface import CallOutcome, ClerkReady, Ticket
from quorate.client.core.engine.route import BatchSession, IdleSessions, Route
from quorate.client.core.engine.routed import RoutedCore
from quorate.client.core.errors import (
    NOT_READ,
    AuthenticationError,
    ClerkError,
    Meaning,
    OutcomeUnknownError,
    ReplyLostError,
    SessionExpiredError,
    access_error_of,
    ends_connection,
    error_of,
    is_busy,
    is_error,
    meaning_of,
)
from quorate.client.core.pipelines.errors import ClusterMovedError, NoRouteError, OverloadedError
from quorate.client.core.pipelines.replies import RawReply, elements_of, value_of
from quorate.client.core.pipelines.requests import (
    CANCELLED,
    FREELY,
    IN_SESSION,
    UNKNOWN,
    LinkRequest,
)
from quorate.client.core.pipelines.runs import SCRIPT_WORK, BatchRoom
from quorate.client.core.pops import undo_of
from quorate.protocol.integers import MAX_TOKEN
from quorate.protocol.overload import WriteWindow
from quorate.protocol.replies import ErrorReply

MAX_BATCHES: Final = 4
"""The maximum number of batches in flight on one link. With more, writes wait for each other
less often. With fewer, the nodes do less work.
"""
NO_ROOM_PAUSE_US = 250_000
"""The retry delay when the cluster has no room for a new session, or for a put-back element."""
MIN_WORK: Final = 2 * SCRIPT_WORK
"""This much `BatchRoom.work` may always be in flight."""
MAX_EXPECTED_SILENCE_US: Final = 1_000_000
"""Under overload, the link waits up to this much longer before it suspects its node."""


class _Sending:
    """One attempt to send a request outside a session."""

    def __init__(self, request: LinkRequest) -> None:
        self.request: LinkRequest | None = request
        """The request; None if further replies to this attempt must be ignored."""


class _Opening:
    def __init__(self, token: int) -> None:
        self.token = token


class _MergedBatch:
    def __init__(self, first: LinkRequest, session: BatchSession, lender: IdleSessions) -> None:
        self.requests = [first]
        """The requests that are not fully answered yet, in order."""
        self.session = session
        self.lender = lender
        self.work = len(first.commands)
        """Its `BatchRoom.work`. A request without a queue behind it is not examined."""
        self.seq = session.next_seq
        """The sequence number of the first unanswered command."""
        self.is_in_flight = False
        self.is_in_doubt = False


def _may_be_executed(batch: _MergedBatch | None) -> bool:
    return batch is not None and (batch.is_in_flight or batch.is_in_doubt)


def _is_out_of_memory(error: object) -> bool:
    return "maxmemory" in str(error)  # redis-py removes the code `OOM`


class CommandLink(RoutedCore):
    """A `CallingCore` for `LinkRequest`s. Concurrent requests must have the same profile."""

    def __init__(self, route: Route, rng: random.Random, max_batches: int = MAX_BATCHES) -> None:
        super().__init__(route, rng)
        self._cluster = route.cluster
        self._rng = rng
        self._max_batches = max_batches
        self._calls: dict[Ticket, LinkRequest] = {}
        self._background: dict[LinkRequest, None] = {}  # pops and put-backs without a caller
        self._unsent: OrderedDict[LinkRequest, None] = OrderedDict()  # need no session
        self._unbatched: OrderedDict[LinkRequest, None] = OrderedDict()
        self._batches: list[_MergedBatch] = []
        self._postponed: list[LinkRequest] = []  # put-backs to retry at `_resume_at`
        self._resume_at: int | None = None  # no session is opened before this time either
        self._is_opening = False
        self._window = WriteWindow(MIN_WORK)
        self._work = 0  # of all batches
        self._deadlines = DeadlineHeap()
        self._outcomes: list[CallOutcome] = []
        self._last_ticket = 0
        self._generation = route.pin.generation
        self._checked_failures = 0
        self._is_released = False
        self._ends_sessions = False

    @property
    def is_putting_back(self) -> bool:
        return bool(self._background)

    def is_resolving(self, request: LinkRequest) -> bool:
        """Whether the link still awaits the replies to a request that its caller abandoned."""
        return request in self._background

    # ------------------------------------------------------------------ callers

    def call(self, request: LinkRequest, now: int, deadline: int | None = None) -> Ticket:
        self._now = request.progress_at = now
        self._is_released, request.replies = False, []
        if self._generation != self._pin.generation:
            self._move_to_successor()
        if request.profile is not self._connections.profile:
            self._use_profile_of(request)
        self._last_ticket += 1
        ticket = request.ticket = Ticket(self._last_ticket)
        self._calls[ticket] = request
        (self._unbatched if request.repeat is IN_SESSION else self._unsent)[request] = None
        request.deadline = deadline
        if deadline is not None:
            self._deadlines.add(ticket, deadline)
        if request.generation is not None and request.generation != self._generation:
            self._give_up(request, ClusterMovedError())
        elif deadline is not None and deadline <= now:
            self._leave(request, NoRouteError(self._describe_outage(None)))
        elif request.is_cancelled:
            self.interrupt(request, now)
        return ticket

    def abandon(self, ticket: Ticket, now: int) -> bool:
        self._now = now
        if (request := self._calls.get(ticket)) is not None:
            self._leave(request, None)
            self._reset_if_deserted()
        return request is not None

    def interrupt(self, request: LinkRequest, now: int) -> None:
        """Ends a cancelled request, if it is the waiting part of a blocking command."""
        self._now = now
        if request.slice_at is not None and self._calls.get(request.ticket) is request:  # type: ignore[arg-type]  # None is never a key
            self._leave(request, NoRouteError(CANCELLED))
            self._reset_if_deserted()

    def time_out(self, request: LinkRequest, now: int) -> None:
        """Ends a request as if its deadline had passed."""
        self._now = now
        if request.ticket is not None:
            self._leave(request, NoRouteError(self._describe_outage(None)))
            self._reset_if_deserted()

    def put_back(self, request: LinkRequest, replies: list[Any], now: int) -> None:
        self._now = now
        if not request.has_pops:
            return
        if request.generation is not None and request.generation > self._generation:
            self._move_to_successor()  # another link made the pop while this link was idle
        for command, reply in list(zip(request.commands, replies, strict=False))[::-1]:
            if (undo := undo_of(command, value_of(reply))) is not None:
                self._add_put_back(undo, request)

    def _add_put_back(self, undo: list[bytes], pop: LinkRequest) -> None:
        write = LinkRequest([undo], IN_SESSION, pop.profile, None, pop.generation)
        write.is_put_back = True
        self._background[write] = self._unbatched[write] = None
        if write.generation != self._generation:
            self._give_up(write, ClusterMovedError())

    def release(self, now: int) -> None:
        """Disconnects once nothing is left to do. A later call connects again."""
        self._now, self._is_released = now, True

    def close(self, now: int) -> None:
        """Like `release`, but also ends the idle sessions, because the process may exit next."""
        self.release(now)
        self._ends_sessions = True

    def _use_profile_of(self, request: LinkRequest) -> None:
        if request.profile != self._connections.profile:
            assert not self._calls, "callers with different profiles share no link"
            assert not self._background, "a link that puts back keeps its profile"
            self.disconnected(self._now)
        self._connections.profile = request.profile

    def _reset_if_deserted(self) -> None:
        """Closes the connections if replies are outstanding but no caller is waiting.

        This ends a blocking command's wait on the node. It also keeps the kernel from delivering a
        buffered write much later.
        """
        if not self._calls and self._connections.awaits_replies:
            self._lost(self._connections.reset(self._now, is_deserted=True))

    # ------------------------------------------------------------------ the end of a request

    def _report(self, request: LinkRequest, result: object, replies: object = None) -> None:
        ticket, request.ticket, request.progress_at = request.ticket, None, self._now
        assert ticket is not None
        del self._calls[ticket]
        if request.deadline is not None:
            self._deadlines.discard(ticket)
        if result is not None:
            self._outcomes.append(CallOutcome(ticket, result, replies))

    def _complete(self, request: LinkRequest) -> None:
        """Ends a write that has all its replies."""
        errors = [*filter(is_error, map(value_of, request.replies))] if request.is_put_back else []
        if errors and sum(map(_is_out_of_memory, errors)) == len(request.replies):
            request.replies = []
            self._postponed.append(request)
            self._pause(str(errors[0]))
        elif request.ticket is not None:
            self._report(request, request.replies, request.replies)
        elif request in self._background:
            del self._background[request]
            self.put_back(request, request.replies, self._now)
            for error in errors:
                self._cluster.outages.note_lost_element(error)

    def _leave(self, request: LinkRequest, error: Exception | None) -> None:
        """Detaches a request from its caller, and reports `error` unless it is None."""
        self._report(request, error)
        if request.repeat is not IN_SESSION:
            self._unsent.pop(request, None)
            return
        batch = self._batch_of(request)
        request.may_be_executed = request.is_put_back or _may_be_executed(batch)
        if request.is_put_back or (request.has_pops and request.may_be_executed):
            self._background[request] = None
        elif batch is None:
            self._unbatched.pop(request, None)
        else:
            self._review(batch)

    def _give_up(self, request: LinkRequest, error: Exception) -> None:
        """Ends a request that cannot be resolved in the background either."""
        if request.ticket is not None:
            self._leave(request, error)
        if request in self._background:
            del self._background[request]
            self._cluster.outages.note_lost_element(error)
            self._unbatched.pop(request, None)
            self._postponed = [each for each in self._postponed if each is not request]
            request.may_be_executed = _may_be_executed(batch := self._batch_of(request))
            if batch is not None:
                self._review(batch)

    def _deny_all(self, denial: ClerkError) -> None:
        for request in list(self._calls.values()):
            self._leave(request, NoRouteError(str(denial), denial))
        if isinstance(denial, AuthenticationError):  # or a wrong password is retried forever
            for request in list(self._background):
                self._give_up(request, denial)

    def _move_to_successor(self) -> None:
        self._generation = self._pin.generation
        self._lost(self._connections.end_predecessor_links(self._now))
        for batch in [each for each in self._batches if each.is_in_doubt]:
            self._give_up_batch(batch, ClusterMovedError)
        for request in [*self._calls.values(), *self._background]:
            if request.generation is not None:
                self._give_up(request, ClusterMovedError())

    # ------------------------------------------------------------------ time

    def deadline(self) -> int | None:
        due = self._connections.deadline(has_work=bool(self._calls or self._background))
        for other in (self._deadlines.next(), self._resume_at):
            if other is not None and (due is None or other < due):
                due = other
        return due

    def wake(self, now: int) -> None:
        super().wake(now)
        if overdue := self._deadlines.take_due(now):
            for ticket in overdue:
                request = self._calls[Ticket(ticket)]
                if request in self._unbatched and self._window.is_overloaded(now):
                    self._reject(request)
                else:
                    self._leave(request, NoRouteError(self._describe_outage(None)))
            self._reset_if_deserted()
        if self._resume_at is not None and now >= self._resume_at:
            self._unbatched.update(dict.fromkeys(self._postponed))
            self._resume_at, self._postponed = None, []

    def _pause(self, failure: str) -> None:
        self._resume_at = self._now + NO_ROOM_PAUSE_US
        self._connections.note_failure(self.current_server or "", failure, self._now)

    def _end_timed_out(self) -> None:
        """Ends the requests whose retry time is used up.

        This runs only after a failure, so a node that is merely slow or busy ends no request.
        """
        self._checked_failures = self._connections.failures
        for request in list(self._calls.values()):
            outage_us = self._now - max(request.progress_at, self._connections.busy_at)
            if request.timeout_us is not None and outage_us >= request.timeout_us:
                self._leave(request, NoRouteError(self._describe_outage(request.timeout_us)))
            elif request.gives_up_at is not None and self._now >= request.gives_up_at:
                self._leave(request, NoRouteError(self._describe_outage(None)))

    # ------------------------------------------------------------------ replies

    def received(self, connection: int, reply: Any, now: int) -> None:
        self._now = now
        value = reply.value if type(reply) is RawReply else reply
        sent = self._connections.received(connection, value, now)
        if sent is None:
            if self._generation != self._pin.generation:
                self._move_to_successor()
        elif type(value) is ErrorReply:
            self._refused(connection, sent, reply)
            if ends_connection(value):
                for unread in self._connections.take_unread(connection, value, now):
                    self._refused(connection, unread, NOT_READ)
        elif type(sent) is _Sending:
            self._add_reply(sent, reply)
        elif type(sent) is _MergedBatch and isinstance(value, list):
            self._batch_answered(sent, value if value is reply else elements_of(reply))
            self._window.note_answer(now, in_flight=self._work, has_queue=bool(self._unbatched))
        elif type(sent) is _Opening and isinstance(value, int):
            self._is_opening = False
            session = BatchSession(b"%d" % value, b"%d" % sent.token, now)
            self._cluster.idle_sessions(self._connections.user).append(session)
        else:  # as with an unknown error code, the outcome is not known
            self._refused(connection, sent, ErrorReply("UNEXPECTED", "reply"))

    def _add_reply(self, sending: _Sending, reply: object) -> None:
        request = sending.request
        if request is None or request.ticket is None:
            return
        request.replies.append(reply)
        request.progress_at = self._now
        if request.reply_room is not None and type(reply) is RawReply:
            request.reply_room = max(0, request.reply_room - len(reply.data))
        if len(request.replies) == len(request.commands) or request.reply_room == 0:
            request.generation = self._generation
            self._report(request, request.replies)
            connections = self._connections
            connections.node_answered(self._now)
            if not connections.has_served:
                connections.has_served = request.shows_service(value_of(reply))
            if request.next_profile is not None and not is_error(value_of(reply)):
                connections.note_profile(request.next_profile)

    def _refused(self, connection: int, sent: object, reply: object) -> None:
        refusal: ErrorReply = value_of(reply)
        if refusal.code == "NOAUTH":  # the next request logs in again
            self._connections.retire(connection, self._now)
        if isinstance(sent, _Sending):
            is_final = self._sending_refused(sent, reply)
        elif isinstance(sent, _MergedBatch):
            is_final = self._batch_refused(sent, reply)
        else:
            is_final = self._opening_refused(refusal)
        if not is_final:
            self._connections.request_refused(connection, refusal, self._now)

    def _sending_refused(self, sending: _Sending, reply: object) -> bool:
        """Handles an error reply; returns whether another node would reject the request too.

        `_opening_refused` and `_batch_refused` return the same.
        """
        refusal, request = value_of(reply), sending.request
        if refusal is NOT_READ or is_busy(refusal):
            self._send_again(sending)
            return False
        if request is not None and request.is_write and refusal.code == "UNKNOWN":
            self._give_up(request, OutcomeUnknownError(f"{UNKNOWN} ({refusal})"))
        else:
            self._add_reply(sending, reply)
        return True

    def _opening_refused(self, refusal: ErrorReply) -> bool:
        self._is_opening = False
        if access_error_of(refusal) is not None:
            for request in list(self._unbatched):
                self._give_up(request, NoRouteError(str(refusal), error_of(refusal)))
        elif meaning_of(refusal.code) is Meaning.TRY_LATER:
            self._pause(str(refusal))
        else:
            return False
        return True

    def _batch_refused(self, batch: _MergedBatch, reply: object) -> bool:
        refusal, batch.is_in_flight = value_of(reply), False
        match meaning_of(refusal.code):
            case Meaning.SESSION_EXPIRED:
                batch.lender = IdleSessions()  # a throwaway pool, so the session is not reused
                if batch.is_in_doubt:
                    text = f"{UNKNOWN} (its session has expired)"
                    self._give_up_batch(batch, lambda: SessionExpiredError(text))
                else:
                    self._dissolve(batch)
            case Meaning.INVALID if refusal.code == "EXECUTED":
                text = f"{refusal}; later writes of the call once or not at all"
                kind = ReplyLostError if len(batch.requests) == 1 else OutcomeUnknownError
                self._give_up_batch(batch, lambda: kind(text))
            case Meaning.INVALID if not batch.is_in_doubt and len(batch.requests) > 1:
                for request in batch.requests:
                    request.is_alone = True
                self._dissolve(batch)
            case Meaning.INVALID if not batch.is_in_doubt:
                (request,) = batch.requests
                request.replies = [reply] * len(request.commands)
                self._end_batch(batch)
                self._complete(request)
            case Meaning.INVALID | Meaning.SESSION_MISUSED:
                text = f"{UNKNOWN} (sending it again was refused: {refusal})"
                self._give_up_batch(batch, lambda: OutcomeUnknownError(text))
            case meaning:
                batch.is_in_doubt |= meaning is Meaning.UNKNOWN
                self._review(batch)
                return False
        return True

    def _lost(self, unanswered: Unanswered) -> None:
        for sent in unanswered[::-1]:  # each is put at the front of its queue
            if isinstance(sent, _MergedBatch):
                sent.is_in_flight, sent.is_in_doubt = False, True
                self._review(sent)
            elif isinstance(sent, _Opening):
                self._is_opening = False
            elif isinstance(sent, _Sending):
                if sent.request is not None and sent.request.is_write:
                    cause = self._connections.last_failure or "the connection was closed"
                    self._give_up(sent.request, OutcomeUnknownError(f"{UNKNOWN} ({cause})"))
                else:
                    self._send_again(sent)

    def _send_again(self, sending: _Sending) -> None:
        request, sending.request = sending.request, None
        if request is not None and request.ticket is not None:
            request.may_be_executed = False
            self._unsent[request] = None
            self._unsent.move_to_end(request, last=False)

    # ------------------------------------------------------------------ batches

    def _batch_answered(self, batch: _MergedBatch, replies: list[Any]) -> None:
        """Distributes a batch's replies to its requests.

        The first element of `replies` is their count. They may cover only the start of the batch.
        """
        self._connections.request_succeeded(self._now)
        requests, batch.requests, end = batch.requests, [], 1
        for request in requests:
            begin, end = end, end + len(request.commands) - len(request.replies)
            request.replies += replies[begin:end]
            request.generation, request.progress_at = self._generation, self._now
            if end <= len(replies):
                self._complete(request)
            else:
                batch.requests.append(request)
        if not batch.requests:
            self._end_batch(batch)
            return
        batch.seq += len(replies) - 1
        # The node may have submitted the batch twice, and the duplicate may execute more commands.
        batch.is_in_flight, batch.is_in_doubt = False, True
        self._limit_replies(batch.requests[0])
        if batch in self._batches:
            self._review(batch)

    def _limit_replies(self, request: LinkRequest) -> None:
        """Enforces `reply_room` on a partly answered write."""
        if request.reply_room is None:
            return
        if request.ticket is not None:
            if sum(len(reply.data) for reply in request.replies) < request.reply_room:
                return
            self._leave(request, OutcomeUnknownError(f"{UNKNOWN} (its replies are too large)"))
        for position, command in enumerate(request.commands[: len(request.replies)]):
            if request.needs_reply is None or not request.needs_reply(command):
                request.replies[position] = None

    def _batch_of(self, request: LinkRequest) -> _MergedBatch | None:
        if request in self._unbatched:
            return None
        return next((batch for batch in self._batches if request in batch.requests), None)

    def _review(self, batch: _MergedBatch) -> None:
        """Splits up or drops a batch that callers abandoned, if the module's rules allow it."""
        if batch.is_in_flight:
            return
        if not batch.is_in_doubt:
            if any(each.ticket is None and not each.is_put_back for each in batch.requests):
                self._dissolve(batch)
        elif all(each.ticket is None and each not in self._background for each in batch.requests):
            self._end_batch(batch)

    def _dissolve(self, batch: _MergedBatch) -> None:
        assert not batch.is_in_doubt
        self._end_batch(batch)
        for request in reversed(batch.requests):
            if not request.is_put_back:
                self._background.pop(request, None)  # the request has not popped anything
            if request.ticket is not None or request in self._background:
                self._unbatched[request] = None
                self._unbatched.move_to_end(request, last=False)

    def _give_up_batch(self, batch: _MergedBatch, new_error: Callable[[], Exception]) -> None:
        batch.is_in_doubt = True
        for request in batch.requests:
            self._give_up(request, new_error())
            self.put_back(request, request.replies, self._now)
        if batch in self._batches:
            self._end_batch(batch)

    def _end_batch(self, batch: _MergedBatch) -> None:
        self._batches.remove(batch)
        self._work -= batch.work
        batch.lender.append(batch.session)

    # ------------------------------------------------------------------ output

    def take_ready(self) -> ClerkReady:
        connections = self._connections
        if self._generation != self._pin.generation:
            self._move_to_successor()
        has_work = bool(self._calls or self._background)
        if unanswered := connections.advance(self._now, has_work=has_work):
            self._lost(unanswered)
        if connections.failures != self._checked_failures:
            self._window.note_failure()
            if (denial := connections.take_denial(self._now)) is not None:
                self._deny_all(denial)
            self._end_timed_out()
            if not self._calls and not self._background:
                self._lost(connections.advance(self._now, has_work=False))
        # Send reads first, or they would have to wait for the writes.
        while self._unsent and connections.can_send:
            self._send(self._unsent.popitem(last=False)[0])
        if (self._batches or self._unbatched) and connections.current_number is not None:
            self._send_batches()
        if self._is_released and not self._calls and not self._background:
            self._disconnect()
        outcomes, self._outcomes = self._outcomes, []
        return connections.take_ready(outcomes)

    def _disconnect(self) -> None:
        connections = self._connections
        if self._ends_sessions and connections.current_number is not None:
            connections.send_last(self._cluster.close_sessions(self._now, connections.user))
        self._ends_sessions = False
        self.disconnected(self._now)

    def _send(self, request: LinkRequest) -> None:
        connections, sending = self._connections, _Sending(request)
        if request.slice_at is not None:
            command, wait_us = request.slice_at(self._now, connections.has_served)
            connections.send(sending, tuple(command), self._now)
            connections.expect_silence(self._now + wait_us)
            if not request.may_hedge:
                connections.forbid_hedging()
            return
        for command in request.commands[len(request.replies) :]:
            connections.send(sending, tuple(command), self._now)
        if request.repeat is not FREELY:
            request.may_be_executed = True
            connections.forbid_hedging()

    def _send_batches(self) -> None:
        window = self._window
        while (
            self._unbatched and len(self._batches) < self._max_batches and self._work < window.limit
        ):
            lender = self._cluster.idle_sessions(self._connections.user)
            if (session := lender.borrow(self._now)) is None:
                self._open_session()
                break
            first, _ = self._unbatched.popitem(last=False)
            if self._should_reject(first):
                lender.append(session)
                self._reject(first)
                continue
            batch = _MergedBatch(first, session, lender)
            if self._unbatched and not first.is_alone:
                self._fill(batch)
            self._work += batch.work
            window.note_sent(batch.work, self._now, in_flight=self._work)
            if first.deadline is not None:
                window.note_timeout(first.deadline - first.progress_at)
            session.used_at = self._now
            for request in batch.requests:
                session.next_seq += len(request.commands)
            self._batches.append(batch)
        for batch in self._batches:
            if not batch.is_in_flight:
                self._send_batch(batch)

    def _fill(self, batch: _MergedBatch) -> None:
        """Adds queued requests to a new batch, and rejects those that are too late."""
        room, most = BatchRoom(), self._window.limit - self._work
        if not room.take_all(batch.requests[0].commands):
            return
        batch.work = room.work
        late: list[LinkRequest] = []
        for request in self._unbatched:
            if self._should_reject(request):
                late.append(request)
            elif batch.work >= most or request.is_alone or not room.take_all(request.commands):
                break
            else:
                batch.requests.append(request)
                batch.work = room.work
        for request in batch.requests[1:]:
            del self._unbatched[request]
        for request in late:
            self._reject(request)

    def _reject(self, request: LinkRequest) -> None:
        room = BatchRoom()
        room.take_all(request.commands)
        self._window.note_rejected(room.work)
        self._leave(request, OverloadedError())

    def _should_reject(self, request: LinkRequest) -> bool:
        if not self._window.needed_us or not self._unbatched:
            return False
        if request.deadline is None or request.is_put_back or request.ticket is None:
            return False
        deadline = request.deadline
        if request.follows_write and deadline - self._now > self._window.round_us:
            return False  # worth the risk, or the earlier writes were of no use
        newest_at = next(reversed(self._unbatched)).progress_at
        return self._window.should_reject(
            self._now, queued_at=request.progress_at, deadline=deadline, newest_at=newest_at
        )

    def _send_batch(self, batch: _MergedBatch) -> None:
        session, batch.is_in_flight = batch.session, True
        words = [b"QUORATE.BATCH", session.id, session.token, b"%d" % batch.seq]
        for request in batch.requests:
            for command in request.commands[len(request.replies) :]:
                words.append(b"%d" % len(command))
                words += command
        self._connections.send(batch, tuple(words), self._now)
        if needed_us := self._window.needed_us:  # another node would be no faster
            self._connections.expect_silence(self._now + min(needed_us, MAX_EXPECTED_SILENCE_US))

    def _open_session(self) -> None:
        if not self._is_opening and self._resume_at is None:
            self._is_opening, token = True, self._rng.randint(1, MAX_TOKEN)
            self._connections.send(_Opening(token), (b"QUORATE.OPEN", b"%d" % token), self._now)


def put_back_on(request: LinkRequest, link: CommandLink, now: int) -> None:
    """Puts back what an answered request has popped. This is an action for `CoreDriver.post`."""
    link.put_back(request, request.replies, now)
