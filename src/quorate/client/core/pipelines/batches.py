"""Gets a link's writes executed exactly once. `queues` decides when they start.

Writes are merged into a batch, which borrows a session until it is answered. The cluster executes
each of a session's sequence numbers at most once, and answers a retry with the recorded reply.
Three rules build on that:

1. A batch is *in doubt* once an attempt to send it may have been executed. From then on, it keeps
   its session, sequence numbers and commands, even if some of its callers stop waiting.
2. Only a batch that is not in doubt may be split up or moved to another session. `stages.MOVES`
   enforces this rule.
3. A batch in doubt is dropped only if no caller is waiting, and it contains no pop (see
   `core.pops`) and no command that `needs_outcome`. The next batch in the same session has higher
   sequence numbers. That *fences* the dropped batch, which can no longer be executed afterwards.

For example, a node dies before it replies to an `INCR`. The batch is then in doubt (`lost`), and
goes unchanged to the next node (`send`). The caller gets the reply of the only execution
(`answered`). If its deadline passes first, it learns that the outcome is unknown (`leave`).
"""

import random
from collections.abc import Callable
from typing import Any

from mypy_extensions import i64

from quorate.client.core.engine.connections import ServerConnections
from quorate.client.core.engine.route import BatchSession, IdleSessions, Route
from quorate.client.core.errors import (
    Meaning,
    OutcomeUnknownError,
    ReplyLostError,
    SessionExpiredError,
    access_error_of,
    error_of,
    is_error,
    is_slow_write,
    meaning_of,
)
from quorate.client.core.numbering import MAX_SEQ, numbers_to_skip
from quorate.client.core.pipelines.errors import ClusterMovedError, NoRouteError
from quorate.client.core.pipelines.queues import LinkQueue, LinkQueues
from quorate.client.core.pipelines.replies import RawReply, value_of
from quorate.client.core.pipelines.requests import (
    IN_SESSION,
    UNKNOWN,
    LinkCalls,
    LinkRequest,
)
from quorate.client.core.pipelines.stages import LinkStage
from quorate.client.core.pops import error_in, undo_of
from quorate.protocol.integers import MAX_TOKEN
from quorate.protocol.late_replies import LATE, PROMPT_US, is_late
from quorate.protocol.replies import ErrorReply


class SessionOpening:
    def __init__(self, token: int) -> None:
        self.token = token


class MergedBatch:
    """Writes with consecutive sequence numbers in one session. They all have the same stage."""

    def __init__(
        self,
        requests: list[LinkRequest],
        work: int,
        queue: LinkQueue,
        session: BatchSession,
        lender: IdleSessions,
    ) -> None:
        self.requests = requests
        """The requests that are not fully answered yet, in order."""
        self.queue, self.work = queue, work
        self.session, self.lender = session, lender
        self.seq = 0
        """The sequence number of the first unanswered command."""
        self.sent_at = 0
        """When the first attempt that may have been executed was sent."""
        self.was_split = False
        """Whether a node has answered only some commands, because of their work or replies."""

    @property
    def stage(self) -> i64:
        return self.requests[0].stage

    @property
    def is_in_doubt(self) -> bool:
        return self.stage >= LinkStage.IN_DOUBT

    def move_to(self, stage: i64) -> None:
        for request in self.requests:
            request.move_to(stage)

    def take_numbers(self, rng: random.Random) -> None:
        self.session.next_seq += numbers_to_skip(rng)
        self.seq = self.session.next_seq
        for request in self.requests:
            assert request.stage == LinkStage.BATCHED, "rule 1"
            self.session.next_seq += len(request.commands)


def is_out_of_memory(error: object) -> bool:
    return "maxmemory" in str(error)  # redis-py removes the code `OOM`


def _replace_late(request: LinkRequest, waited_us: int, date_ms: int) -> None:
    for at, reply in enumerate(request.replies):
        call, value = request.commands[at], value_of(reply)
        is_nil = value in (None, 0)
        if not is_error(value) and is_late(call, waited_us, date_ms=date_ms, is_nil=is_nil):
            is_raw = type(reply) is RawReply
            request.replies[at] = RawReply(LATE, f"-{LATE}\r\n".encode()) if is_raw else LATE


def _record_replies(request: LinkRequest, replies: list[Any], now: int) -> None:
    """Passes a request's next replies to their records."""
    for position, record in request.unanswered_records():
        if (at := position - len(request.replies)) < len(replies):
            record.note_reply(replies[at], now)


class LinkBatches:
    """Holds a link's writes from `BATCHED` to `RESENT`, and ends them."""

    def __init__(
        self,
        route: Route,
        rng: random.Random,
        connections: ServerConnections,
        calls: LinkCalls,
        queues: LinkQueues,
    ) -> None:
        self._cluster, self._rng, self._connections = route.cluster, rng, connections
        self._calls, self._queues = calls, queues
        self._batches: list[MergedBatch] = []
        self.generation = route.pin.generation
        """The `ClusterPin.generation` of the cluster that the link uses."""
        self.is_opening = False

    @property
    def is_empty(self) -> bool:
        return not self._batches

    @property
    def has_loose_ends(self) -> bool:
        """Whether a write that its caller has given up, or a put-back, may still be executed."""
        return bool(self._calls.background) or any(
            each.session.has_doubt or each.requests[0].is_put_back for each in self._batches
        )

    # ------------------------------------------------------------------ sending

    def send(self, now: int) -> None:
        """Forms the batches that the queues allow, and sends all that await no reply."""
        for queue in self._queues.all:
            while queue.requests and self._queues.may_start(queue, now):
                lender = self._cluster.idle_sessions(self._connections.user)
                if (session := lender.borrow(now)) is None:
                    self._open_session(now)
                    break
                requests, work = self._queues.take(queue, now)
                if not requests:
                    lender.append(session)
                    continue
                session.used_at, session.is_lent = now, True
                batch = MergedBatch(requests, work, queue, session, lender)
                batch.move_to(LinkStage.BATCHED)
                batch.take_numbers(self._rng)
                self._batches.append(batch)
        for batch in self._batches:
            is_unsent = batch.stage in (LinkStage.BATCHED, LinkStage.IN_DOUBT)
            if is_unsent and self._queues.may_send(batch.queue):
                self._send_batch(batch, now)

    def _send_batch(self, batch: MergedBatch, now: int) -> None:
        if batch.is_in_doubt:
            batch.move_to(LinkStage.RESENT)
        else:
            batch.move_to(LinkStage.SENT)
            batch.sent_at = now
        words = [b"QUORATE.BATCH", batch.session.id, batch.session.token, b"%d" % batch.seq]
        # Without an option, a leader appends a batch even if it has no majority.
        if not (batch.requests[0].is_put_back and self._connections.is_recovering):
            is_retry = batch.is_in_doubt and not batch.was_split  # the rest may be new, and slow
            words.append(self._queues.option_for(batch.queue, is_retry=is_retry))
        seq: i64 = batch.seq
        for request in batch.requests:
            answered: i64 = len(request.replies)
            if request.records is not None:
                for position, record in request.unanswered_records():
                    number = seq + position - answered
                    record.note_sent(request.commands[position], batch.session, number, now)
            for command in request.commands[answered:]:
                seq += 1
                words.append(b"%d" % len(command))
                words += command
        self._connections.send(batch, tuple(words), now)
        self._queues.note_sent(batch.queue, now)

    def _open_session(self, now: int) -> None:
        if not self.is_opening and self._queues.resume_at is None:
            self.is_opening, token = True, self._rng.randint(1, MAX_TOKEN)
            self._connections.send(SessionOpening(token), (b"QUORATE.OPEN", b"%d" % token), now)

    def opened(self, opening: SessionOpening, session_id: int, now: int) -> None:
        self.is_opening = False
        session = BatchSession(b"%d" % session_id, b"%d" % opening.token, now)
        self._cluster.idle_sessions(self._connections.user).append(session)

    def opening_refused(self, refusal: ErrorReply, now: int) -> bool:
        """Returns whether another node would reject the request too."""
        self.is_opening = False
        if access_error_of(refusal) is not None:
            for request in [each for queue in self._queues.all for each in queue.requests]:
                self.give_up(request, NoRouteError(str(refusal), error_of(refusal)), now)
        elif meaning_of(refusal.code) is Meaning.TRY_LATER:
            self._queues.pause(str(refusal), now)
        else:
            return False
        return True

    # ------------------------------------------------------------------ the end of an attempt

    def lost(self, batch: MergedBatch) -> None:
        """Handles an attempt whose connection has closed before the reply."""
        batch.move_to(LinkStage.IN_DOUBT)
        self._review(batch)

    def answered(self, batch: MergedBatch, replies: list[Any], now: int) -> None:
        """Distributes a batch's replies to its requests.

        The first element of `replies` is their count. They may cover only the start of the batch.
        """
        self._connections.request_succeeded(now)
        queue, requests, batch.requests, end = batch.queue, batch.requests, [], 1
        self._queues.note_delays(queue, requests, batch.session.used_at, now)
        for request in requests:
            begin, end = end, end + len(request.commands) - len(request.replies)
            if request.records is not None:
                _record_replies(request, replies[begin:end], now)
            request.replies += replies[begin:end]
            request.generation, request.progress_at = self.generation, now
            if end <= len(replies):
                if now - batch.sent_at > PROMPT_US and request.ticket is not None:
                    _replace_late(request, now - batch.sent_at, self._cluster.read_date_ms())
                self._complete(request, now)
            else:
                request.was_delayed = batch.was_split = True
                batch.requests.append(request)
        if batch.requests:
            batch.seq += len(replies) - 1
            # The node may have submitted the batch twice, and the duplicate may execute more.
            batch.move_to(LinkStage.IN_DOUBT)
            self._limit_replies(batch.requests[0], now)
            self._review(batch)
        else:
            batch.session.has_doubt = False
            self._end_batch(batch)
        queue.window.note_answer(now, in_flight=queue.work, has_queue=bool(queue.requests))

    def refused(self, batch: MergedBatch, reply: object, now: int) -> bool:
        """Handles an error reply; returns whether another node would reject the batch too."""
        refusal: ErrorReply = value_of(reply)
        meaning, is_executed = meaning_of(refusal.code), refusal.code == "EXECUTED"
        is_unclear = meaning is Meaning.UNKNOWN or meaning is Meaning.SESSION_MISUSED
        is_in_doubt = batch.is_in_doubt or is_executed or is_unclear
        batch.move_to(LinkStage.IN_DOUBT if is_in_doubt else LinkStage.BATCHED)
        if meaning is Meaning.SESSION_MISUSED:  # a clone uses it, and has the idle sessions too
            batch.lender.clear()
            batch.lender = IdleSessions()
        match meaning:
            case Meaning.TRY_LATER if is_slow_write(refusal):
                self._returned(batch, refusal.text.rpartition(" ")[2], now)
            case Meaning.SESSION_EXPIRED:
                batch.lender = IdleSessions()  # a throwaway pool, so the session is not reused
                if is_in_doubt:
                    text = f"{UNKNOWN} (its session has expired)"
                    self._give_up_batch(batch, lambda: SessionExpiredError(text), now)
                else:
                    self._dissolve(batch)
            case Meaning.INVALID if is_executed:
                text = f"{refusal}; later writes of the call once or not at all"
                kind = ReplyLostError if len(batch.requests) == 1 else OutcomeUnknownError
                self._give_up_batch(batch, lambda: kind(text), now)
            case Meaning.INVALID | Meaning.SESSION_MISUSED if is_in_doubt:
                text = f"{UNKNOWN} (sending it again was refused: {refusal})"
                self._give_up_batch(batch, lambda: OutcomeUnknownError(text), now)
            case Meaning.INVALID if len(batch.requests) > 1:
                for request in batch.requests:
                    request.is_alone = True
                self._dissolve(batch)
            case Meaning.INVALID:
                (request,) = batch.requests
                _record_replies(request, [reply] * len(request.commands), now)
                request.replies = [reply] * len(request.commands)
                self._end_batch(batch)
                self._complete(request, now)
            case _:
                (self._review if is_in_doubt else self._dissolve)(batch)
                return False
        return True

    def _returned(self, batch: MergedBatch, costs: str, now: int) -> None:
        """Handles `SLOW_WRITE`. No request joins the batch, or it could be returned again."""
        self._connections.node_answered(now)
        queue = batch.queue
        if batch.is_in_doubt:  # rule 1: it stays whole
            queue.count(batches=-1, work=-batch.work)
            batch.queue = self._queues.slow_queue_of(batch.requests[0])
            batch.queue.count(batches=1, work=batch.work)
        elif leaving := self._queues.sort_out(queue, batch.requests, costs, now):
            for request, is_first in leaving:
                self._queue_again(request, is_first=is_first)
            batch.requests = [each for each in batch.requests if each.stage == LinkStage.BATCHED]
            batch.take_numbers(self._rng)
        (self._review if batch.requests else self._end_batch)(batch)
        self._queues.note_returned(queue, costs, now)

    # ------------------------------------------------------------------ the end of a write

    def _complete(self, request: LinkRequest, now: int) -> None:
        """Ends a write that has all its replies."""
        values = [value_of(each) for each in request.replies] if request.is_put_back else []
        if values and all(is_error(each) and is_out_of_memory(each) for each in values):
            request.replies = []
            self._queues.postpone(request, str(values[0]), now)
            return
        request.move_to(LinkStage.ANSWERED)
        if request.ticket is not None:
            self._calls.end(request, now, request.replies, request.replies)
        elif request in self._calls.background:
            del self._calls.background[request]
            self.put_back(request, request.replies, now)
            for error in filter(None, map(error_in, values)):
                self._cluster.outages.note_lost_element(error)

    def leave(self, request: LinkRequest, error: Exception | None, now: int) -> None:
        """Ends a write's call. A put-back, or a write that rule 3 keeps, is still resolved."""
        self._calls.end(request, now, error)
        is_needed = False
        if request.stage >= LinkStage.SENT:
            request.doubtful_session = session = self._batch_of(request).session
            session.has_doubt, selects = True, request.needs_outcome
            is_needed = request.has_pops or request.records is not None
            is_needed = is_needed or bool(selects and any(map(selects, request.commands)))
        if request.is_put_back or is_needed:
            self._calls.background[request] = None
        else:
            self._withdraw(request)

    def give_up(self, request: LinkRequest, error: Exception, now: int) -> None:
        """Ends a write that cannot be resolved in the background either."""
        for position, record in request.unanswered_records():
            if request.stage >= LinkStage.SENT:
                record.lose(error)
            else:
                record.note_unsent(request.commands[position])
        is_reported, request.records = request.records is not None, None
        if request.ticket is not None:
            self.leave(request, error, now)
        if request in self._calls.background:
            del self._calls.background[request]
            if (request.has_pops or request.is_put_back) and not is_reported:
                self._cluster.outages.note_lost_element(error)
            self._withdraw(request)

    def _withdraw(self, request: LinkRequest) -> None:
        if request.stage < LinkStage.BATCHED:
            self._queues.drop(request)
        else:
            self._review(self._batch_of(request))

    def _batch_of(self, request: LinkRequest) -> MergedBatch:
        return next(batch for batch in self._batches if request in batch.requests)

    def put_back(self, pop: LinkRequest, replies: list[Any], now: int) -> None:
        if pop.has_pops:
            for position in reversed(range(min(len(pop.commands), len(replies)))):
                if undo := undo_of(pop.commands[position], value_of(replies[position])):
                    write = LinkRequest([undo], IN_SESSION, pop.profile, None, pop.generation)
                    self._add_put_back(write, now)

    def _add_put_back(self, write: LinkRequest, now: int) -> None:
        write.is_put_back, self._calls.background[write] = True, None
        self._queues.add(write)
        if write.generation != self.generation:
            self.give_up(write, ClusterMovedError(), now)

    def _limit_replies(self, request: LinkRequest, now: int) -> None:
        """Enforces `reply_room` on a partly answered write."""
        if request.reply_room is None:
            return
        if request.ticket is not None:
            if sum(len(reply.data) for reply in request.replies) < request.reply_room:
                return
            self.leave(request, OutcomeUnknownError(f"{UNKNOWN} (its replies are too large)"), now)
        request.replies = [None] * len(request.replies)

    # ------------------------------------------------------------------ the end of a batch

    def _review(self, batch: MergedBatch) -> None:
        """Splits up (rule 2) or drops (rule 3) a batch that callers have abandoned."""
        if batch.stage == LinkStage.BATCHED:
            if any(each.ticket is None and not each.is_put_back for each in batch.requests):
                self._dissolve(batch)
        elif batch.stage == LinkStage.IN_DOUBT and not any(
            map(self._calls.is_wanted, batch.requests)
        ):
            self._drop(batch)

    def _dissolve(self, batch: MergedBatch) -> None:
        self._end_batch(batch)
        for request in reversed(batch.requests):
            self._queue_again(request, is_first=True)

    def _queue_again(self, request: LinkRequest, *, is_first: bool) -> None:
        """Queues a request that was certainly not executed, unless nobody needs it any more."""
        for position, record in request.unanswered_records():
            record.note_unsent(request.commands[position])
        if not request.is_put_back:
            self._calls.background.pop(request, None)  # the request has not popped anything
        if self._calls.is_wanted(request):
            self._queues.add(request, is_first=is_first)
        else:
            request.move_to(LinkStage.IDLE)

    def give_up_doubts(self, now: int) -> None:
        """Ends the batches in doubt, because a restored cluster cannot tell their outcomes."""
        for batch in [each for each in self._batches if each.is_in_doubt]:
            self._give_up_batch(batch, ClusterMovedError, now)

    def _give_up_batch(self, batch: MergedBatch, error: Callable[[], Exception], now: int) -> None:
        for request in batch.requests:
            self.give_up(request, error(), now)
            self.put_back(request, request.replies, now)
        if batch.stage != LinkStage.UNKNOWN:
            self._drop(batch)

    def _drop(self, batch: MergedBatch) -> None:
        batch.move_to(LinkStage.UNKNOWN)
        self._end_batch(batch)

    def _end_batch(self, batch: MergedBatch) -> None:
        self._batches.remove(batch)
        batch.queue.count(batches=-1, work=-batch.work)
        batch.session.is_lent = False
        if batch.session.next_seq <= MAX_SEQ:
            batch.lender.append(batch.session)
