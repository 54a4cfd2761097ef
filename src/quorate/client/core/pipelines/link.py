"""The *link*: a core that delivers the requests of any number of callers, with safe retries.

Reads are sent unchanged. Queued writes are merged into a batch, which borrows a session until it is
answered. Three rules ensure that each write is executed at most once:

1. A batch is *in doubt* once an attempt to send it may have been executed. From then on, it keeps
   its session, sequence numbers and commands, even if some of its callers stop waiting.
2. Only a batch that is not in doubt may be split up or moved to another session.
3. A batch in doubt is dropped only if no caller is waiting and it contains no pop (see
   `core.pops`). The next batch in the same session has higher sequence numbers. That *fences* the
   dropped batch, which can no longer be executed afterwards.

A write that was never sent is *withheld* while sending it would only put it in doubt
(`ServerConnections.may_risk`). Retries and put-backs are never withheld. After a failure, put-backs
get a batch of their own. It has no option, so a leader appends it even without a majority.

Slow writes must not starve quick ones, such as lock renewals. The link cannot tell them apart, so
it sends a new batch as `QUICK`, and the node returns the batch if it contains slow writes. These
move to a second queue, which has its own batches in flight. A slow write is sent alone, with
`NOWAIT` (see `protocol.overload`). For a second, further calls of the same scripts join that queue
directly. A long run that turns out to be slow would hold that queue for seconds, so such runs have
a third one.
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
    is_slow_write,
    meaning_of,
)
from quorate.client.core.pipelines.errors import ClusterMovedError, NoRouteError, OverloadedError
from quorate.client.core.pipelines.replies import RawReply, elements_of, value_of
from quorate.client.core.pipelines.requests import (
    CANCELLED,
    FEW_SCRIPTS,
    FREELY,
    IN_SESSION,
    UNKNOWN,
    LinkRequest,
)
from quorate.client.core.pipelines.runs import SCRIPT_WORK, BatchRoom, script_of
from quorate.client.core.pops import undo_of
from quorate.protocol.integers import MAX_TOKEN
from quorate.protocol.overload import SLOW_RETRY_US, UNLIMITED, Cost, WriteWindow
from quorate.protocol.replies import ErrorReply

MAX_BATCHES: Final = 4
"""The maximum number of batches in flight from one queue. With more, writes wait for each other
less often. With fewer, the nodes do less work.
"""
NO_ROOM_PAUSE_US = 250_000
"""The retry delay when the cluster has no room for a new session, or for a put-back element."""
MIN_WORK: Final = 2 * SCRIPT_WORK
"""This much `BatchRoom.work` may always be in flight."""
MAX_EXPECTED_SILENCE_US: Final = 1_000_000
"""Under overload, the link waits up to this much longer before it suspects its node."""
_LONG_BATCH_US: Final = 100_000
"""A batch that takes longer holds up other writes, since they wait for its reply.

Slow writes are then sent one at a time, and quick ones in short runs (`LinkRequest.was_delayed`).
"""
_MAX_SLOW_SCRIPTS: Final = 64
_SLOW_SCRIPTS_US: Final = 1_000_000
"""The link then asks the node again, because a script may have become quick."""
_COSTS: Final = "".join(Cost)


class _Sending:
    """One attempt to send a request outside a session."""

    def __init__(self, request: LinkRequest) -> None:
        self.request: LinkRequest | None = request
        """The request; None if further replies to this attempt must be ignored."""


class _Opening:
    def __init__(self, token: int) -> None:
        self.token = token


class _WriteQueue:
    """Writes that wait for a batch, and the totals of the batches that were formed from them."""

    def __init__(self, max_batches: int) -> None:
        self.max_batches = max_batches
        self.requests: OrderedDict[LinkRequest, None] = OrderedDict()
        self.window = WriteWindow(MIN_WORK)
        self.batches = 0
        self.work = 0

    @property
    def has_room(self) -> bool:
        return self.batches < self.max_batches and self.work < self.window.limit

    def count(self, *, batches: int, work: int) -> None:
        self.batches += batches
        self.work += work


class _MergedBatch:
    def __init__(
        self, first: LinkRequest, queue: _WriteQueue, session: BatchSession, lender: IdleSessions
    ) -> None:
        self.queue = queue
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
        self._calls: dict[Ticket, LinkRequest] = {}
        self._background: dict[LinkRequest, None] = {}  # pops and put-backs without a caller
        self._unsent: OrderedDict[LinkRequest, None] = OrderedDict()  # need no session
        self._quick = _WriteQueue(max_batches)
        self._slow, self._long = _WriteQueue(1), _WriteQueue(1)
        self._queues = [self._quick, self._slow, self._long]
        self._slow_scripts: set[tuple[bytes, int]] = set()
        self._slow_scripts_until = 0
        self._slow_retry_at: int | None = None
        self._batches: list[_MergedBatch] = []
        self._postponed: list[LinkRequest] = []  # put-backs to retry at `_resume_at`
        self._resume_at: int | None = None  # no session is opened before this time either
        self._is_opening = False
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
        if request.repeat is IN_SESSION:
            request.is_slow = bool(self._slow_scripts) and self._repeats_slow_script(request)
            self._queue_of(request).requests[request] = None
        else:
            self._unsent[request] = None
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

    def _repeats_slow_script(self, request: LinkRequest) -> bool:
        if self._now >= self._slow_scripts_until:
            self._slow_scripts.clear()
        return script_of(request.commands) in self._slow_scripts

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
        self._background[write] = self._quick.requests[write] = None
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
            self._queue_of(request).requests.pop(request, None)
        else:
            self._review(batch)

    def _give_up(self, request: LinkRequest, error: Exception) -> None:
        """Ends a request that cannot be resolved in the background either."""
        if request.ticket is not None:
            self._leave(request, error)
        if request in self._background:
            del self._background[request]
            self._cluster.outages.note_lost_element(error)
            self._queue_of(request).requests.pop(request, None)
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
        for other in (self._deadlines.next(), self._resume_at, self._slow_retry_at):
            if other is not None and (due is None or other < due):
                due = other
        return due

    def wake(self, now: int) -> None:
        super().wake(now)
        if overdue := self._deadlines.take_due(now):
            for ticket in overdue:
                request = self._calls[Ticket(ticket)]
                queue = self._queue_of(request)
                if request in queue.requests and queue.window.is_overloaded(now):
                    self._reject(request)
                else:
                    self._leave(request, NoRouteError(self._describe_outage(None)))
            self._reset_if_deserted()
        if self._resume_at is not None and now >= self._resume_at:
            for request in self._postponed:
                self._queue_of(request).requests[request] = None
            self._resume_at, self._postponed = None, []
        if self._slow_retry_at is not None and now >= self._slow_retry_at:
            self._slow_retry_at = None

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
            queue = sent.queue
            if queue is self._slow:
                is_long = now - sent.session.used_at > _LONG_BATCH_US
                queue.max_batches = 1 if is_long else self._quick.max_batches
            self._batch_answered(sent, value if value is reply else elements_of(reply))
            queue.window.note_answer(now, in_flight=queue.work, has_queue=bool(queue.requests))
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
            for request in [each for queue in self._queues for each in queue.requests]:
                self._give_up(request, NoRouteError(str(refusal), error_of(refusal)))
        elif meaning_of(refusal.code) is Meaning.TRY_LATER:
            self._pause(str(refusal))
        else:
            return False
        return True

    def _batch_refused(self, batch: _MergedBatch, reply: object) -> bool:
        refusal, batch.is_in_flight = value_of(reply), False
        match meaning_of(refusal.code):
            case Meaning.TRY_LATER if is_slow_write(refusal):
                self._batch_returned(batch, refusal.text.rpartition(" ")[2])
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
                (self._review if batch.is_in_doubt else self._dissolve)(batch)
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
        is_congested = batch.queue.window.limit < UNLIMITED
        for request in requests:
            if is_congested and self._now - request.progress_at > _LONG_BATCH_US:
                request.was_delayed = True
            begin, end = end, end + len(request.commands) - len(request.replies)
            request.replies += replies[begin:end]
            request.generation, request.progress_at = self._generation, self._now
            if end <= len(replies):
                self._complete(request)
            else:
                request.was_split = True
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

    def _batch_returned(self, batch: _MergedBatch, costs: str) -> None:
        """Handles `SLOW_WRITE`. `costs` is the error's last word, which may list each `Cost`."""
        self._connections.node_answered(self._now)
        queue, has_costs = batch.queue, not costs.strip(_COSTS)
        if not has_costs:
            self._slow_retry_at = self._now + self._rng.randint(SLOW_RETRY_US // 2, SLOW_RETRY_US)
        if batch.is_in_doubt:
            queue.count(batches=-1, work=-batch.work)
            batch.queue = self._slow_queue_of(batch.requests[0])
            batch.queue.count(batches=1, work=batch.work)
            self._review(batch)
        elif len(batch.requests) == 1:
            request = batch.requests[0]
            is_new = has_costs and Cost.SLOW not in costs  # it need not wait behind a flood
            self._mark_slow(request, is_known=costs == Cost.SLOW)
            self._end_batch(batch)
            self._queue_again(request, is_first=is_new or queue is not self._quick)
        else:
            if has_costs:
                self._take_out_slow(batch, costs)
            if batch.requests:
                self._review(batch)
            else:
                self._end_batch(batch)
        queue.window.note_returned(self._now, in_flight=queue.work)

    def _mark_slow(self, request: LinkRequest, *, is_known: bool) -> None:
        """Assigns a request to the slow queue. Unless `is_known`, it may only have been new."""
        request.is_slow = True
        has_room = len(self._slow_scripts) < _MAX_SLOW_SCRIPTS
        if is_known and has_room and (script := script_of(request.commands)) is not None:
            if not self._slow_scripts:
                self._slow_scripts_until = self._now + _SLOW_SCRIPTS_US
            self._slow_scripts.add(script)

    def _take_out_slow(self, batch: _MergedBatch, costs: str) -> None:
        """Keeps only the quick requests in a batch. Adding others could get it returned again."""
        requests, batch.requests, batch.seq = batch.requests, [], batch.session.next_seq
        end = 0
        for request in requests:
            begin, end = end, end + len(request.commands)
            own = costs[begin:end].strip(Cost.QUICK)
            if own:
                request.is_alone = True
                if Cost.SLOW in own:
                    self._mark_slow(request, is_known=True)
                self._queue_again(request, is_first=not request.is_slow)
            else:
                batch.requests.append(request)
                batch.session.next_seq += len(request.commands)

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

    def _queue_of(self, request: LinkRequest) -> _WriteQueue:
        return self._slow_queue_of(request) if request.is_slow else self._quick

    def _slow_queue_of(self, request: LinkRequest) -> _WriteQueue:
        return self._long if request.max_scripts > FEW_SCRIPTS else self._slow

    def _batch_of(self, request: LinkRequest) -> _MergedBatch | None:
        if request in self._queue_of(request).requests:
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
            self._queue_again(request, is_first=True)

    def _queue_again(self, request: LinkRequest, *, is_first: bool) -> None:
        """Queues a request that was certainly not executed, unless nobody needs it any more."""
        if not request.is_put_back:
            self._background.pop(request, None)  # the request has not popped anything
        if request.ticket is not None or request in self._background:
            requests = self._queue_of(request).requests
            requests[request] = None
            requests.move_to_end(request, last=not is_first)

    def _give_up_batch(self, batch: _MergedBatch, new_error: Callable[[], Exception]) -> None:
        batch.is_in_doubt = True
        for request in batch.requests:
            self._give_up(request, new_error())
            self.put_back(request, request.replies, self._now)
        if batch in self._batches:
            self._end_batch(batch)

    def _end_batch(self, batch: _MergedBatch) -> None:
        self._batches.remove(batch)
        batch.queue.count(batches=-1, work=-batch.work)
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
            for queue in self._queues:
                queue.window.note_failure()
            if (denial := connections.take_denial(self._now)) is not None:
                self._deny_all(denial)
            self._end_timed_out()
            if not self._calls and not self._background:
                self._lost(connections.advance(self._now, has_work=False))
        # Send reads first, or they would have to wait for the writes.
        while self._unsent and connections.can_send:
            self._send(self._unsent.popitem(last=False)[0])
        has_writes = self._batches or self._quick.requests or self._has_slow_requests
        if has_writes and connections.current_number is not None:
            self._send_batches()
        if self._is_released and not self._calls and not self._background:
            self._disconnect()
        outcomes, self._outcomes = self._outcomes, []
        return connections.take_ready(outcomes)

    @property
    def _has_slow_requests(self) -> bool:
        return bool(self._slow.requests or self._long.requests)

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
        is_slow_due = self._slow_retry_at is None
        self._form_batches(self._quick)
        if is_slow_due and self._has_slow_requests:
            self._form_batches(self._slow)
            self._form_batches(self._long)
        for batch in self._batches:
            if not batch.is_in_flight and (is_slow_due or batch.queue is self._quick):
                self._send_batch(batch)

    def _is_withheld(self, request: LinkRequest) -> bool:
        """Whether a write has to wait while the link recovers from a failure."""
        if request.is_put_back:
            return False
        now, queued_at = self._now, request.progress_at
        may_risk = self._connections.may_risk(now, queued_at=queued_at, deadline=request.deadline)
        return bool(self._batches) or not may_risk  # a batch may still be about to be sent

    def _bring_forward(self, queue: _WriteQueue) -> bool:
        """Moves a write that is not withheld to the front; returns whether there is one."""
        put_backs = [each for each in queue.requests if each.is_put_back]
        for request in put_backs or queue.requests:
            if not self._is_withheld(request):
                queue.requests.move_to_end(request, last=False)
                return True
        return False

    def _form_batches(self, queue: _WriteQueue) -> None:
        window = queue.window
        while queue.requests and queue.has_room:
            if self._connections.is_recovering and not self._bring_forward(queue):
                break
            lender = self._cluster.idle_sessions(self._connections.user)
            if (session := lender.borrow(self._now)) is None:
                self._open_session()
                break
            first, _ = queue.requests.popitem(last=False)
            if self._should_reject(first, queue):
                lender.append(session)
                self._reject(first)
                continue
            batch = _MergedBatch(first, queue, session, lender)
            if queue.requests and not (first.is_alone or first.is_slow):
                self._fill(batch, queue)
            queue.count(batches=1, work=batch.work)
            window.note_sent(batch.work, self._now, in_flight=queue.work)
            if first.deadline is not None:
                window.note_timeout(first.deadline - first.progress_at)
            session.used_at = self._now
            for request in batch.requests:
                session.next_seq += len(request.commands)
            self._batches.append(batch)

    def _fill(self, batch: _MergedBatch, queue: _WriteQueue) -> None:
        """Adds queued requests to a new batch, and rejects those that are too late."""
        first = batch.requests[0]
        room, most = BatchRoom(first.max_scripts), queue.window.limit - queue.work
        if not room.take_all(first.commands):
            return
        batch.work = room.work
        late: list[LinkRequest] = []
        is_recovering, is_put_back = self._connections.is_recovering, first.is_put_back
        for request in queue.requests:
            if is_recovering and (request.is_put_back != is_put_back or self._is_withheld(request)):
                continue
            if self._should_reject(request, queue):
                late.append(request)
            elif batch.work >= most or request.is_alone or not room.take_request(request):
                break
            else:
                batch.requests.append(request)
                batch.work = room.work
        for request in batch.requests[1:]:
            del queue.requests[request]
        for request in late:
            self._reject(request)

    def _reject(self, request: LinkRequest) -> None:
        room = BatchRoom(request.max_scripts)
        room.take_all(request.commands)
        self._queue_of(request).window.note_rejected(1 if request.is_slow else room.work)
        self._leave(request, OverloadedError())

    def _should_reject(self, request: LinkRequest, queue: _WriteQueue) -> bool:
        window = queue.window
        if not window.needed_us or not queue.requests:
            return False
        if request.deadline is None or request.is_put_back or request.ticket is None:
            return False
        deadline = request.deadline
        if request.follows_write and deadline - self._now > window.round_us:
            return False  # worth the risk, or the earlier writes were of no use
        newest_at = next(reversed(queue.requests)).progress_at
        return window.should_reject(
            self._now, queued_at=request.progress_at, deadline=deadline, newest_at=newest_at
        )

    def _send_batch(self, batch: _MergedBatch) -> None:
        session, batch.is_in_flight = batch.session, True
        words = [b"QUORATE.BATCH", session.id, session.token, b"%d" % batch.seq]
        is_put_back = batch.requests[0].is_put_back and self._connections.is_recovering
        if not is_put_back:
            # If the rest of a split batch is slow, it must make room for quick batches.
            may_return = not batch.is_in_doubt or batch.requests[0].was_split
            words.append(b"QUICK" if may_return and batch.queue is self._quick else b"NOWAIT")
        for request in batch.requests:
            for command in request.commands[len(request.replies) :]:
                words.append(b"%d" % len(command))
                words += command
        self._connections.send(batch, tuple(words), self._now)
        if needed_us := batch.queue.window.needed_us:  # another node would be no faster
            self._connections.expect_silence(self._now + min(needed_us, MAX_EXPECTED_SILENCE_US))

    def _open_session(self) -> None:
        if not self._is_opening and self._resume_at is None:
            self._is_opening, token = True, self._rng.randint(1, MAX_TOKEN)
            self._connections.send(_Opening(token), (b"QUORATE.OPEN", b"%d" % token), self._now)


def put_back_on(request: LinkRequest, link: CommandLink, now: int) -> None:
    """Puts back what an answered request has popped. This is an action for `CoreDriver.post`."""
    link.put_back(request, request.replies, now)
