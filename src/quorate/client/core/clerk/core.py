"""The core of a Clerk: calls and replies go in, requests and outcomes come out, without any I/O.

This module tracks the calls and their deadlines. It passes requests, replies and lost connections
on to `writes` and `engine.connections`. `engine.interface` describes how a driver runs a core.

A call may time out or be cancelled while its write can still be executed. Such a write is normally
*fenced*, so that it cannot take effect later (see `requests.Fence`). A pop is instead completed in
the background, and its elements are put back (see `core.pops`). In both cases, reads wait until
that is done.
"""

import random
from collections import OrderedDict
from collections.abc import Sequence
from typing import Any

from quorate.client.core.backoff import Backoff
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import UnexpectedReplyError, integer
from quorate.client.core.clerk.requests import (
    ClerkRequest,
    Fence,
    ReadCall,
    SessionRequest,
    WriteCall,
)
from quorate.client.core.clerk.writes import FailedWrites, Writes
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.connections import ServerConnections, Unanswered
from quorate.client.core.engine.deadlines import DeadlineHeap
from quorate.client.core.engine.interface import Arguments, CallOutcome, ClerkReady, Ticket
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.core.errors import (
    NOT_READ,
    AuthenticationError,
    ClerkError,
    Meaning,
    NotExecutedError,
    OutcomeUnknownError,
    OutOfMemoryError,
    TooManyCallsError,
    UnavailableError,
    ends_connection,
    error_of,
    exception_of,
    is_slow_write,
    meaning_of,
)
from quorate.client.core.outages import OutageWatch
from quorate.client.core.pipelines.queues import NO_ROOM_PAUSE_US
from quorate.client.core.pops import error_in, is_pop, undo_of
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.late_replies import LATE, PROMPT_US, is_late
from quorate.protocol.overload import OVERLOADED
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply

_MOVED = "the cluster that the transaction has read from was replaced by a restored one"


def _check_put_back(reply: ReceivedReply) -> None:
    if isinstance(error := error_in(reply), ErrorReply):
        raise error_of(error)


class ClerkCore:
    """Finds the leader, keeps a session, and retries each call until it is answered.

    Args:
        servers: the node addresses, as `parse_servers` returns them. The Clerk also connects to a
            leader that is not listed, and replaces the list with the members that the nodes report.
            If this is a `Route`, it also supplies `settings`, `login` and `outages`.
        rng: the source of the jitter in the backoff, and of the skips in `numbering`.
        settings: limits and timeouts.
        login: the `AUTH` command that starts each connection; empty for none.
        outages: where failures are reported. The driver logs the resulting warnings.
    """

    def __init__(
        self,
        servers: Sequence[str] | Route,
        rng: random.Random,
        settings: ClerkSettings | None = None,
        login: Arguments = (),
        outages: OutageWatch | None = None,
    ) -> None:
        if isinstance(servers, Route):
            route = servers
        else:
            cluster, profile = KnownCluster(tuple(servers), outages=outages), Profile(login)
            settings = settings or ClerkSettings()
            route = Route(
                cluster, ClusterPin(), settings, profile, follows_leader=True, hedges=False
            )
        settings = route.settings
        write_backoff = Backoff(
            minimum_us=settings.backoff_min_us, maximum_us=settings.backoff_max_us, rng=rng
        )
        self._max_calls = settings.max_calls
        self._connections = ServerConnections(route, rng)
        self._outages = route.cluster.outages
        self._writes = Writes(settings.window, write_backoff, rng)
        self._unsent_reads: OrderedDict[Ticket, ReadCall] = OrderedDict()
        self._calls: dict[Ticket, ReadCall | WriteCall] = {}
        self._background: dict[Ticket, WriteCall] = {}  # pops and put-backs without a caller
        self._deadlines = DeadlineHeap()
        self._outcomes: list[CallOutcome] = []
        self._last_ticket = 0
        # The cluster generation that the calls and the session belong to.
        self._generation = route.pin.generation
        self._is_closed = False
        self._now = 0

    @property
    def pin(self) -> ClusterPin:
        return self._connections.pin

    @property
    def is_putting_back(self) -> bool:
        return bool(self._background)

    @property
    def current_server(self) -> str | None:
        """The node that calls are sent to, usually the leader; None while there is none."""
        return self._connections.current_server

    # ------------------------------------------------------------------ calls

    def call(self, operation: Operation[Any], now: int, deadline: int | None = None) -> Ticket:
        """Starts a call; a later `take_ready` returns its outcome.

        Args:
            operation: the operation to execute.
            now: the time in microseconds.
            deadline: when the call times out, in microseconds; None for never.

        Raises:
            TooManyCallsError: `max_calls` calls are in progress.
            NotExecutedError: the Clerk is closed, or has switched clusters since the operation's
                transaction read its keys.
        """
        self._now = now
        if self._is_closed:
            raise NotExecutedError("the Clerk is closed")
        if len(self._calls) >= self._max_calls:
            raise TooManyCallsError(f"{len(self._calls)} calls of this Clerk are in progress")
        if operation.basis is not None and operation.basis.generation not in {
            None,
            self._generation,
        }:
            raise NotExecutedError(_MOVED)
        self._last_ticket += 1
        ticket = Ticket(self._last_ticket)
        if operation.is_write:
            self._calls[ticket] = write = WriteCall(ticket, operation, now, deadline)
            self._writes.add(write)
        else:
            self._calls[ticket] = self._unsent_reads[ticket] = ReadCall(ticket, operation)
            self._writes.resume_fence()
        if deadline is not None:
            self._deadlines.add(ticket, deadline)
            if deadline <= now:
                self._end_overdue_calls()
        return ticket

    def abandon(self, ticket: Ticket, now: int) -> bool:
        """Ends a call whose caller has stopped waiting, without reporting an outcome.

        Returns False if the call has already ended. A write that was sent may still be executed
        until it is fenced.
        """
        self._now = now
        if ticket not in self._calls:
            return False
        self._stop_sending(self._remove(ticket))
        return True

    def put_back(self, operation: Operation[Any], reply: ReceivedReply, now: int) -> None:
        """Puts back the elements of a pop whose result never reached a caller."""
        self._now = now
        if (undo := undo_of(operation.arguments, reply)) is not None:
            self._writes.add(self._new_put_back(Operation(tuple(undo), True, _check_put_back)))

    def _new_put_back(self, operation: Operation[Any]) -> WriteCall:
        self._last_ticket += 1
        write = WriteCall(Ticket(self._last_ticket), operation)
        self._background[write.ticket] = write
        return write

    def close(self, now: int) -> None:
        """Closes the connections, and ends all calls as if they had timed out."""
        self._now = now
        self._is_closed = True
        for ticket in list(self._calls):
            self._end_unanswered(ticket, "the Clerk was closed")

    def _disconnect(self) -> None:
        """Closes the session and disconnects.

        This neither connects nor waits for a reply, because an unclosed session expires anyway.
        """
        session = self._writes.session
        if session is not None:
            self._connections.send_last([(b"QUORATE.CLOSE", b"%d" % session.id)])
        self._send_again(self._connections.reset(self._now))

    def _remove(self, ticket: Ticket) -> ReadCall | WriteCall:
        self._deadlines.discard(ticket)
        return self._calls.pop(ticket)

    def _finish(self, call: ReadCall | WriteCall, result: object, reply: Any = None) -> None:
        if self._background.pop(call.ticket, None) is None:
            self._remove(call.ticket)
            self._outcomes.append(CallOutcome(call.ticket, result, reply))
        elif not isinstance(result, ClerkError):
            self.put_back(call.operation, reply, self._now)
        elif is_pop(call.operation.arguments):
            if isinstance(result, OutcomeUnknownError):
                self._outages.note_lost_element(result)
        elif isinstance(result, OutOfMemoryError):
            retry = self._new_put_back(call.operation)
            self._deadlines.add(retry.ticket, self._now + NO_ROOM_PAUSE_US)
        else:
            self._outages.note_lost_element(result)

    def _give_up_background(self, cause: object) -> None:
        while self._background:
            ticket, write = self._background.popitem()
            self._deadlines.discard(ticket)
            self._writes.abandon(write)
            self._outages.note_lost_element(cause)

    def _finish_failed(self, failed: FailedWrites) -> None:
        for write, error in failed:
            self._finish(write, error)

    def _stop_sending(self, call: ReadCall | WriteCall) -> None:
        match call:
            case WriteCall():
                if call.may_be_executed and is_pop(call.operation.arguments):
                    self._background[call.ticket] = call
                else:
                    self._writes.abandon(call)
            case ReadCall():
                call.has_ended = True
                self._unsent_reads.pop(call.ticket, None)

    def _end_unanswered(self, ticket: Ticket, why: str) -> None:
        call = self._calls[ticket]
        match call:
            case WriteCall():
                self._finish(call, self._writes.error_of_abandoning(call, why))
            case ReadCall():
                self._finish(call, UnavailableError(f"the read was not answered: {why}"))
        self._stop_sending(call)

    def _deny_all(self, denial: NotExecutedError) -> None:
        """Fails all calls, because all nodes reject the Clerk."""
        for call in list(self._calls.values()):
            if isinstance(call, WriteCall) and call.may_be_executed:
                why = f"sent before without a reply, then refused: {denial}"
                self._finish(call, OutcomeUnknownError(why))
            else:
                self._finish(call, type(denial)(str(denial)))
            self._stop_sending(call)
        if isinstance(denial, AuthenticationError):
            self._give_up_background(denial)
        self._writes.suspend_fence()  # or an idle Clerk would retry a wrong password forever

    def _deny_reads(self, refusal: ErrorReply) -> None:
        """Fails the reads that wait for a fence, because the Clerk is not allowed to send it."""
        why = f"an earlier write with an unknown outcome cannot be settled: {refusal}"
        for read in list(self._unsent_reads.values()):
            self._finish(read, exception_of(refusal.code)(why))
            self._stop_sending(read)

    def _end_overdue_calls(self) -> None:
        why = "the deadline has come"
        if failure := self._connections.last_failure:
            why += f"; last failure: {failure}"
        elif servers := self._connections.awaited_servers:
            why += f"; no answer yet from {', '.join(servers)}"
        for ticket in self._deadlines.take_due(self._now):
            if (put_back := self._background.get(Ticket(ticket))) is not None:
                self._writes.add(put_back)  # it has waited for room
            else:
                self._end_unanswered(Ticket(ticket), why)

    # ------------------------------------------------------------------ time

    def deadline(self) -> int | None:
        """Returns when to call `wake` next, in microseconds; None for never."""
        due = self._connections.deadline(has_work=self._has_work)
        for other in (self._deadlines.next(), self._writes.resume_at):
            if other is not None and (due is None or other < due):
                due = other
        return due

    def wake(self, now: int) -> None:
        """Handles the timeouts that are due. Report received replies before calling this."""
        self._now = now
        self._end_overdue_calls()
        self._writes.resume(now)
        self._connections.wake(now)

    # ------------------------------------------------------------------ events of a connection

    @property
    def is_connecting(self) -> bool:
        """Whether a connection is being opened, which includes its handshake."""
        return self._connections.is_connecting

    def connected(
        self, connection: int, now: int, login: Arguments = (), distance_us: int = 0
    ) -> None:
        """Reports that a connection was made."""
        self._now = now
        self._connections.connected(connection, now, login, distance_us)

    def connection_lost(
        self, connection: int, now: int, reason: str = "", *, is_tls_problem: bool = False
    ) -> None:
        """Reports that a connection has ended or could not be made, and the reason if known.

        `is_tls_problem` says that TLS with this node cannot work, however often it is tried.
        """
        self._now = now
        self._send_again(
            self._connections.lost(connection, now, reason, is_tls_problem=is_tls_problem)
        )

    def disconnected(self, now: int) -> None:
        """Reports that all connections have ended."""
        self._now = now
        self._send_again(self._connections.reset(now))

    def progressed(self, connection: int, now: int) -> None:
        """Reports that the node has acknowledged more bytes, or that more of a reply has arrived.

        A large value takes a long time on a slow network link. The node does not time out as long
        as bytes are moving.
        """
        self._connections.progressed(connection, now)

    def delayed(self, duration_us: int) -> None:
        """Reports that the client itself has delayed the connections that are being opened."""
        self._connections.delayed(duration_us)

    def received(self, connection: int, reply: ReceivedReply, now: int) -> None:
        """Reports the next reply of a connection."""
        self._now = now
        request = self._connections.received(connection, reply, now)
        if request is None:
            if self._connections.pin.generation != self._generation:
                self._move_to_successor()
            return
        if not isinstance(reply, ErrorReply):
            try:
                self._answered(request, reply)
            except UnexpectedReplyError as error:
                # As with an unknown error code, the outcome is not known.
                reply = ErrorReply("UNEXPECTED", str(error))
        if isinstance(reply, ErrorReply):
            self._refused(connection, request, reply)
            if ends_connection(reply):
                for unread in reversed(self._connections.take_unread(connection, reply, self._now)):
                    self._refused(connection, unread, NOT_READ)

    def _move_to_successor(self) -> None:
        """Ends the session and transactions of the old cluster, after a switch of clusters."""
        self._generation = self._connections.pin.generation
        self._send_again(self._connections.end_predecessor_links(self._now))
        for ticket, call in list(self._calls.items()):
            if call.operation.basis is not None and call.operation.basis.generation is not None:
                self._end_unanswered(ticket, _MOVED)
        self._give_up_background("its cluster was replaced by a restored one")
        self._finish_failed(self._writes.abandon_session(self._now))

    def _send_again(self, unanswered: Unanswered) -> None:
        for request in reversed(unanswered):  # each is put at the front of its queue
            match request:
                case WriteCall():
                    self._finish_failed(self._writes.lost(request))
                case ReadCall():
                    self._send_read_again(request)
                case SessionRequest():
                    self._writes.opening_lost()
                case Fence():
                    self._writes.fence_lost(request)

    def _send_read_again(self, read: ReadCall) -> None:
        if not read.has_ended:
            self._unsent_reads[read.ticket] = read
            self._unsent_reads.move_to_end(read.ticket, last=False)
            self._writes.resume_fence()

    # ------------------------------------------------------------------ replies

    def _answered(self, request: ClerkRequest, reply: ReceivedReply) -> None:
        match request:
            case WriteCall():
                try:
                    result = request.operation.result_of(reply)
                except ClerkError as error:
                    result = error
                waited_us, call = self._now - request.sent_at, request.operation.arguments
                if waited_us > PROMPT_US and is_late(call, waited_us, is_nil=reply is None):
                    result = error_of(LATE)
                if not request.has_ended:
                    self._finish(request, result, reply)
                self._writes.answered(request, self._now)
            case ReadCall():
                if request.operation.basis is not None:
                    request.operation.basis.generation = self._generation
                result = request.operation.result_of(reply)
                if not request.has_ended:
                    self._finish(request, result)
            case SessionRequest():
                self._writes.session_opened(integer(reply))
            case Fence():
                self._writes.fenced(request)
        self._connections.request_succeeded(self._now)

    def _refused(self, connection: int, request: ClerkRequest, refusal: ErrorReply) -> None:
        meaning = meaning_of(refusal.code)
        if refusal.code == "NOAUTH":  # the next call logs in again
            self._connections.retire(connection, self._now)
        match request:
            case WriteCall():
                self._finish_failed(self._writes.refused(request, refusal, self._now))
            case SessionRequest():
                self._finish_failed(self._writes.session_refused(refusal, self._now))
            case Fence():
                self._finish_failed(self._writes.fence_refused(request, refusal, self._now))
                if request.is_suspended:
                    self._deny_reads(refusal)
            case ReadCall():
                if meaning is not Meaning.INVALID:
                    # Whatever the reason, this node could not answer, and another one may.
                    self._send_read_again(request)
                    self._connections.request_refused(connection, refusal, self._now)
                elif not request.has_ended:
                    self._finish(request, error_of(refusal))
                return
        if meaning in {Meaning.TRY_ELSEWHERE, Meaning.UNKNOWN} and not is_slow_write(refusal):
            is_write = not isinstance(request, SessionRequest)
            self._connections.request_refused(connection, refusal, self._now, may_resume=is_write)

    # ------------------------------------------------------------------ output

    @property
    def _has_work(self) -> bool:
        if self._calls or self._background:
            return True
        return not self._is_closed and self._writes.has_fence_to_send

    def take_ready(self) -> ClerkReady:
        """Returns the driver's next actions; none is returned twice."""
        if self._connections.pin.generation != self._generation:
            self._move_to_successor()
        if (denial := self._connections.take_denial(self._now)) is not None:
            self._deny_all(denial)
        has_work = self._has_work
        if unanswered := self._connections.advance(self._now, has_work=has_work):
            self._send_again(unanswered)
        if has_work:
            self._send()
        if self._is_closed and not self._background:
            self._disconnect()
        outcomes, self._outcomes = self._outcomes, []
        return self._connections.take_ready(outcomes)

    def _send(self) -> None:
        connections = self._connections
        is_withheld = self._is_withheld if connections.is_recovering else None
        while connections.can_send:
            while (late := self._writes.take_too_late(self._now)) is not None:
                self._finish(late, NotExecutedError(OVERLOADED))
            # Alternate between writes and reads, so that neither starves the other.
            write = self._writes.next_request(self._now, is_withheld)
            if write is not None:
                connections.send(write, write.arguments(), self._now)
            if self._unsent_reads and not self._writes.needs_fence and not self._background:
                _, read = self._unsent_reads.popitem(last=False)
                connections.send(read, read.arguments(), self._now)
            elif write is None:
                return

    def _is_withheld(self, write: WriteCall) -> bool:
        """Whether sending a write would only put it in doubt. Some are worth that risk."""
        if write.may_be_executed or write.operation.keeps_lease or write.ticket in self._background:
            return False
        return not self._connections.may_risk(
            self._now, queued_at=write.queued_at, deadline=write.deadline
        )
