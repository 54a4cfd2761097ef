"""The *link*: a core that delivers the requests of any number of callers, with safe retries.

This module takes calls, time and replies, and sends the requests that need no session. If a
connection is lost, a read is sent again, and a write without a session has an unknown outcome.

All other writes wait in `queues`, which contains every rule about overload. `batches` then gets
them executed exactly once. `stages` shows the life cycle of each kind of request.
"""

import random
from collections import OrderedDict
from typing import Any

from quorate.client.core.engine.connections import Unanswered
from quorate.client.core.engine.interface import ClerkReady, Ticket
from quorate.client.core.engine.route import Route
from quorate.client.core.engine.routed import RoutedCore
from quorate.client.core.errors import (
    NOT_READ,
    AuthenticationError,
    ClerkError,
    OutcomeUnknownError,
    ends_connection,
    is_busy,
    is_error,
)
from quorate.client.core.pipelines.batches import LinkBatches, MergedBatch, SessionOpening
from quorate.client.core.pipelines.errors import ClusterMovedError, NoRouteError
from quorate.client.core.pipelines.queues import MAX_BATCHES, LinkQueues
from quorate.client.core.pipelines.replies import RawReply, elements_of, value_of
from quorate.client.core.pipelines.requests import (
    CANCELLED,
    FREELY,
    IN_SESSION,
    UNKNOWN,
    LinkCalls,
    LinkRequest,
)
from quorate.client.core.pipelines.stages import LinkStage
from quorate.protocol.replies import ErrorReply


class _Sending:
    """One attempt to send a request outside a session."""

    def __init__(self, request: LinkRequest) -> None:
        self.request: LinkRequest | None = request
        """The request; None if further replies to this attempt must be ignored."""


class CommandLink(RoutedCore):
    """A `CallingCore` for `LinkRequest`s. Concurrent requests must have the same profile."""

    def __init__(self, route: Route, rng: random.Random, max_batches: int = MAX_BATCHES) -> None:
        super().__init__(route, rng)
        self._cluster = route.cluster
        self._calls = LinkCalls()
        self._unsent: OrderedDict[LinkRequest, None] = OrderedDict()  # need no session
        self._queues = LinkQueues(self._calls, self._connections, rng, max_batches)
        self._batches = LinkBatches(route, rng, self._connections, self._calls, self._queues)
        self._checked_failures = 0
        self._is_released = False
        self._ends_sessions = False

    @property
    def is_putting_back(self) -> bool:
        return bool(self._calls.background)

    @property
    def is_writing(self) -> bool:
        return not self._batches.is_empty

    @property
    def may_be_overtaken(self) -> bool:
        """Whether a read may use another link. It must follow a write that nobody waits for."""
        return not (self._batches.has_loose_ends or self._connections.is_recovering)

    # ------------------------------------------------------------------ callers

    def call(self, request: LinkRequest, now: int, deadline: int | None = None) -> Ticket:
        self._now, self._is_released = now, False
        if self._batches.generation != self._pin.generation:
            self._move_to_successor()
        if request.profile is not self._connections.profile:
            self._use_profile_of(request)
        ticket = self._calls.add(request, now, deadline)
        if request.repeat is IN_SESSION:
            self._queues.add_new(request, now)
        else:
            if request.repeat is FREELY:  # it may come from a link that its driver has discarded
                request.stage = LinkStage.IDLE
            request.move_to(LinkStage.QUEUED)
            self._unsent[request] = None
        if request.generation is not None and request.generation != self._batches.generation:
            self._give_up(request, ClusterMovedError())
        elif deadline is not None and deadline <= now:
            self._leave(request, NoRouteError(self._describe_outage(None)))
        elif request.is_cancelled:
            self.interrupt(request, now)
        return ticket

    def abandon(self, ticket: Ticket, now: int) -> bool:
        self._now = now
        if (request := self._calls.waiting.get(ticket)) is not None:
            self._leave(request, None)
            self._reset_if_deserted()
        return request is not None

    def interrupt(self, request: LinkRequest, now: int) -> None:
        """Ends a cancelled request, if it is the waiting part of a blocking command."""
        self._now = now
        ticket = request.ticket
        if request.slice_at is not None and ticket and self._calls.waiting.get(ticket) is request:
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
        if request.has_pops and (request.generation or 0) > self._batches.generation:
            self._move_to_successor()  # another link made the pop while this link was idle
        self._batches.put_back(request, replies, now)

    def move_to(self, server: str, now: int) -> None:
        """Sends the unanswered and all later requests to this node."""
        self._now = now
        if self.current_server != server:
            self._lost(self._connections.move_to(server, now))

    def leave_silent_node(self, server: str, now: int) -> None:
        self._now = now
        if self.current_server == server:
            self._connections.leave_silent_node(now)

    def release(self, now: int) -> None:
        """Disconnects once nothing is left to do. A later call connects again."""
        self._now, self._is_released = now, True

    def close(self, now: int) -> None:
        """Like `release`, but also ends the idle sessions, because the process may exit next."""
        self.release(now)
        self._ends_sessions = True

    def _use_profile_of(self, request: LinkRequest) -> None:
        if request.profile != self._connections.profile:
            assert not self._calls.waiting, "callers with different profiles share no link"
            assert not self._calls.background, "a link that puts back keeps its profile"
            self.disconnected(self._now)
        self._connections.profile = request.profile

    def _reset_if_deserted(self) -> None:
        """Closes the connections if replies are outstanding but no caller is waiting.

        This ends a blocking command's wait on the node. It also keeps the kernel from delivering a
        buffered write much later.
        """
        if not self._calls.waiting and self._connections.awaits_replies:
            self._lost(self._connections.reset(self._now, is_deserted=True))

    # ------------------------------------------------------------------ the end of a request

    def _leave(self, request: LinkRequest, error: Exception | None) -> None:
        """Detaches a request from its caller, and reports `error` unless it is None."""
        if request.repeat is IN_SESSION:
            self._batches.leave(request, error, self._now)
            return
        self._calls.end(request, self._now, error)
        self._unsent.pop(request, None)
        is_unknown = request.is_write and request.stage == LinkStage.SENT
        request.move_to(LinkStage.UNKNOWN if is_unknown else LinkStage.IDLE)

    def _give_up(self, request: LinkRequest, error: Exception) -> None:
        """Ends a request that cannot be resolved in the background either."""
        if request.repeat is IN_SESSION:
            self._batches.give_up(request, error, self._now)
        elif request.ticket is not None:
            self._leave(request, error)

    def _deny_all(self, denial: ClerkError) -> None:
        for request in list(self._calls.waiting.values()):
            self._leave(request, NoRouteError(str(denial), denial))
        if isinstance(denial, AuthenticationError):  # or a wrong password is retried forever
            for request in list(self._calls.background):
                self._give_up(request, denial)

    def _move_to_successor(self) -> None:
        self._batches.generation = self._pin.generation
        self._lost(self._connections.end_predecessor_links(self._now))
        self._batches.give_up_doubts(self._now)
        for request in [*self._calls.waiting.values(), *self._calls.background]:
            if request.generation is not None:
                self._give_up(request, ClusterMovedError())

    # ------------------------------------------------------------------ time

    def deadline(self) -> int | None:
        due = self._connections.deadline(has_work=self._calls.has_work)
        queues = self._queues
        for other in (self._calls.deadlines.next(), queues.resume_at, queues.slow_retry_at):
            if other is not None and (due is None or other < due):
                due = other
        return due

    def wake(self, now: int) -> None:
        super().wake(now)
        if overdue := self._calls.deadlines.take_due(now):
            for ticket in overdue:
                request = self._calls.waiting[Ticket(ticket)]
                rejection = self._queues.rejection_at_deadline(request, now)
                self._leave(request, rejection or NoRouteError(self._describe_outage(None)))
            self._reset_if_deserted()
        self._queues.wake(now)

    def _end_timed_out(self) -> None:
        """Ends the requests whose retry time is used up.

        This runs only after a failure, so a node that is merely slow or busy ends no request.
        """
        self._checked_failures = self._connections.failures
        for request in list(self._calls.waiting.values()):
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
            if self._batches.generation != self._pin.generation:
                self._move_to_successor()
        elif type(value) is ErrorReply:
            self._refused(connection, sent, reply)
            if ends_connection(value):
                for unread in self._connections.take_unread(connection, value, now):
                    self._refused(connection, unread, NOT_READ)
        elif type(sent) is _Sending:
            self._add_reply(sent, reply)
        elif type(sent) is MergedBatch and isinstance(value, list):
            self._batches.answered(sent, value if value is reply else elements_of(reply), now)
        elif type(sent) is SessionOpening and isinstance(value, int):
            self._batches.opened(sent, value, now)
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
            request.generation = self._batches.generation
            request.move_to(LinkStage.ANSWERED)
            self._calls.end(request, self._now, request.replies)
            connections = self._connections
            needs_proof, is_proof = self._cluster.outages.needs_proof, False
            if needs_proof or not connections.has_served:
                is_proof = request.shows_service(value_of(reply))
                connections.has_served |= is_proof
            connections.node_answered(self._now, ends_outage=is_proof or not needs_proof)
            if request.next_profile is not None and not is_error(value_of(reply)):
                connections.note_profile(request.next_profile)

    def _refused(self, connection: int, sent: object, reply: object) -> None:
        refusal: ErrorReply = value_of(reply)
        if refusal.code == "NOAUTH":  # the next request logs in again
            self._connections.retire(connection, self._now)
        if isinstance(sent, _Sending):
            is_final = self._sending_refused(sent, reply)
        elif isinstance(sent, MergedBatch):
            is_final = self._batches.refused(sent, reply, self._now)
        else:
            is_final = self._batches.opening_refused(refusal, self._now)
        if not is_final:
            self._connections.request_refused(connection, refusal, self._now)

    def _sending_refused(self, sending: _Sending, reply: object) -> bool:
        """Handles an error reply; returns whether another node would reject the request too."""
        refusal, request = value_of(reply), sending.request
        if refusal is NOT_READ or is_busy(refusal):
            self._send_again(sending)
            return False
        if request is not None and request.is_write and refusal.code == "UNKNOWN":
            self._give_up(request, OutcomeUnknownError(f"{UNKNOWN} ({refusal})"))
        else:
            self._add_reply(sending, reply)
        return True

    def _lost(self, unanswered: Unanswered) -> None:
        for sent in unanswered[::-1]:  # each is put at the front of its queue
            if isinstance(sent, MergedBatch):
                self._batches.lost(sent)
            elif isinstance(sent, SessionOpening):
                self._batches.is_opening = False
            elif isinstance(sent, _Sending):
                if sent.request is not None and sent.request.is_write:
                    cause = self._connections.last_failure or "the connection was closed"
                    self._give_up(sent.request, OutcomeUnknownError(f"{UNKNOWN} ({cause})"))
                else:
                    self._send_again(sent)

    def _send_again(self, sending: _Sending) -> None:
        request, sending.request = sending.request, None
        if request is not None and request.ticket is not None:
            request.move_to(LinkStage.QUEUED)
            self._unsent[request] = None
            self._unsent.move_to_end(request, last=False)

    # ------------------------------------------------------------------ output

    def take_ready(self) -> ClerkReady:
        connections = self._connections
        if self._batches.generation != self._pin.generation:
            self._move_to_successor()
        if unanswered := connections.advance(self._now, has_work=self._calls.has_work):
            self._lost(unanswered)
        if connections.failures != self._checked_failures:
            for queue in self._queues.all:
                queue.window.note_failure()
            if (denial := connections.take_denial(self._now)) is not None:
                self._deny_all(denial)
            self._end_timed_out()
            if not self._calls.has_work:
                self._lost(connections.advance(self._now, has_work=False))
        # Send reads first, or they would have to wait for the writes.
        while self._unsent and connections.can_send:
            self._send(self._unsent.popitem(last=False)[0])
        if connections.current_number is not None:
            self._batches.send(self._now)
        if self._is_released and not self._calls.has_work:
            self._disconnect()
        outcomes, self._calls.outcomes = self._calls.outcomes, []
        return connections.take_ready(outcomes)

    def _disconnect(self) -> None:
        connections = self._connections
        if self._ends_sessions and connections.current_number is not None:
            connections.send_last(self._cluster.close_sessions(self._now, connections.user))
        self._ends_sessions = False
        self.disconnected(self._now)

    def _send(self, request: LinkRequest) -> None:
        connections, sending = self._connections, _Sending(request)
        request.move_to(LinkStage.SENT)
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
            connections.forbid_hedging()


def put_back_on(request: LinkRequest, link: CommandLink, now: int) -> None:
    """Puts back what an answered request has popped. This is an action for `CoreDriver.post`."""
    link.put_back(request, request.replies, now)
