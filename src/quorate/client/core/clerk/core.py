"""The core of a Clerk: calls and replies go in, requests and outcomes come out, without any I/O.

A driver owns the connections and the clock. It reports events, each with `now` (microseconds of a
monotonic clock), then calls `take_ready()` and does what the result says. It calls `wake` when
`deadline()` has come. Several events may be reported before one `take_ready()`.

    call, abandon, close    a call begins; its caller no longer waits; no more calls
    connected, received,
    connection_lost         events of a connection that `ClerkReady.connect` asked for
    progressed              more bytes have moved on a connection, in either direction
    wake                    time has passed; report `progressed` first if bytes have moved

This module tracks the calls and their deadlines. It passes requests, replies and lost connections
on to `writes` and `connections`.
"""

import random
from collections import OrderedDict
from collections.abc import Sequence
from typing import Any

from quorate.client.core.backoff import Backoff
from quorate.client.core.clerk.connections import ServerConnections, Unanswered
from quorate.client.core.clerk.deadlines import DeadlineHeap
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.ready import CallOutcome, ClerkReady
from quorate.client.core.clerk.replies import UnexpectedReplyError, integer
from quorate.client.core.clerk.requests import (
    Arguments,
    ClerkRequest,
    ClusterQuery,
    Fence,
    ReadCall,
    SessionRequest,
    Ticket,
    WriteCall,
)
from quorate.client.core.clerk.server_choice import ServerChoice
from quorate.client.core.clerk.writes import FailedWrites, Writes
from quorate.client.core.cluster_pin import ClusterPin
from quorate.client.core.errors import (
    ClerkError,
    Meaning,
    NotExecutedError,
    OutcomeUnknownError,
    TooManyCallsError,
    UnavailableError,
    ends_connection,
    error_of,
    exception_of,
    meaning_of,
)
from quorate.client.core.outages import OutageWatch
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply

_NOT_READ = ErrorReply("NOTEXECUTED", "the server has stopped reading at an earlier request")
_MOVED = "the cluster that the transaction has read from was replaced by a restored one"


class ClerkCore:
    """One Clerk: finds the leader, keeps a session, and sends each call until it is answered.

    Args:
        servers: addresses of the cluster's nodes, as `parse_servers` returns them. The Clerk
            also connects to a leader that is not among them, and replaces them by the list that
            the nodes themselves give.
        rng: the source of the jitter in pauses.
        settings: limits and timeouts.
        login: the `AUTH` command that each connection begins with; empty for none.
        outages: the watch to report failures to. The driver logs its notices.
    """

    def __init__(
        self,
        servers: Sequence[str],
        rng: random.Random,
        settings: ClerkSettings | None = None,
        login: Arguments = (),
        outages: OutageWatch | None = None,
    ) -> None:
        settings = settings or ClerkSettings()
        write_backoff = Backoff(
            minimum_us=settings.backoff_min_us, maximum_us=settings.backoff_max_us, rng=rng
        )
        self._max_calls = settings.max_calls
        self._servers = ServerChoice(servers, rng, settings)
        self._connections = ServerConnections(
            self._servers, settings, login, outages or OutageWatch()
        )
        self._writes = Writes(settings.window, write_backoff)
        self._unsent_reads: OrderedDict[Ticket, ReadCall] = OrderedDict()
        self._calls: dict[Ticket, ReadCall | WriteCall] = {}
        self._deadlines = DeadlineHeap()
        self._outcomes: list[CallOutcome] = []
        self._last_ticket = 0
        self._generation = 0  # the pin's generation to which the calls and the session belong
        self._is_closed = False
        self._now = 0

    @property
    def pin(self) -> ClusterPin:
        return self._connections.pin

    @property
    def known_servers(self) -> tuple[str, ...]:
        return self._servers.known

    @property
    def current_server(self) -> str | None:
        """The node that calls are sent to, usually the leader; None while there is none."""
        return self._connections.current_server

    # ------------------------------------------------------------------ calls

    def call(self, operation: Operation[Any], now: int, deadline: int | None = None) -> Ticket:
        """Begins a call; a later `take_ready` returns its outcome.

        Args:
            operation: the operation to execute.
            now: the time in microseconds.
            deadline: when the call times out, in microseconds; None for never.

        Raises:
            TooManyCallsError: `max_calls` calls are in progress.
            NotExecutedError: the Clerk is closed, or has left the cluster of the operation's basis.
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
            self._calls[ticket] = write = WriteCall(ticket, operation)
            self._writes.add(write)
        else:
            self._calls[ticket] = self._unsent_reads[ticket] = ReadCall(ticket, operation)
            self._writes.resume_fence()
        if deadline is not None:
            self._deadlines.add(ticket, deadline)
            if deadline <= now:
                self._end_overdue_calls()
        return ticket

    def abandon(self, ticket: Ticket, now: int) -> None:
        """Ends a call whose caller no longer waits, without an outcome; does nothing if it ended.

        A write that was sent may still be executed, until it is fenced.
        """
        self._now = now
        if ticket in self._calls:
            self._stop_sending(self._remove(ticket))

    def final_requests(self, others: Sequence[Arguments]) -> dict[int, list[Arguments]]:
        """Returns the requests that end the sessions, by connection, to send just before closing.

        No reply is awaited and no connection is made for them: a session also expires by itself.

        Args:
            others: the requests for the sessions of waiting calls.
        """
        number, session = self._connections.current_number, self._writes.session
        requests = [*others]
        if session is not None and self._generation == self.pin.generation:
            requests.append((b"QUORATE.CLOSE", b"%d" % session.id))
        return {number: requests} if number is not None and requests else {}

    def close(self, now: int) -> None:
        """Closes the connections, and ends all calls as if their deadlines had come."""
        self._now = now
        self._is_closed = True
        for ticket in list(self._calls):
            self._end_unanswered(ticket, "the Clerk was closed")
        self._connections.close()

    def _remove(self, ticket: Ticket) -> ReadCall | WriteCall:
        self._deadlines.discard(ticket)
        return self._calls.pop(ticket)

    def _finish(self, call: ReadCall | WriteCall, result: object) -> None:
        self._remove(call.ticket)
        self._outcomes.append(CallOutcome(call.ticket, result))

    def _finish_failed(self, failed: FailedWrites) -> None:
        for write, error in failed:
            self._finish(write, error)

    def _stop_sending(self, call: ReadCall | WriteCall) -> None:
        match call:
            case WriteCall():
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
        """Ends all calls, because all nodes refuse the Clerk."""
        for call in list(self._calls.values()):
            if isinstance(call, WriteCall) and call.may_be_executed:
                why = f"sent before without a reply, then refused: {denial}"
                self._finish(call, OutcomeUnknownError(why))
            else:
                self._finish(call, type(denial)(str(denial)))
            self._stop_sending(call)
        self._writes.suspend_fence()  # or an idle Clerk would repeat a wrong password forever

    def _deny_reads(self, refusal: ErrorReply) -> None:
        """Ends the reads that wait for a fence which the Clerk is not allowed to send."""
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
            self._end_unanswered(Ticket(ticket), why)

    # ------------------------------------------------------------------ time

    def deadline(self) -> int | None:
        """Returns when to call `wake` next, in microseconds; None for never."""
        times = (
            self._deadlines.next(),
            self._connections.deadline(has_work=self._has_work),
            self._writes.resume_at,
        )
        return min([time for time in times if time is not None], default=None)

    def wake(self, now: int) -> None:
        """Handles the timeouts that are due. Report received replies before calling this."""
        self._now = now
        self._end_overdue_calls()
        self._writes.resume(now)
        self._connections.wake(now)

    # ------------------------------------------------------------------ events of a connection

    def connected(self, connection: int, now: int) -> None:
        """Reports that a connection was made."""
        self._now = now
        self._connections.connected(connection, now)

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
        for connection in self._connections.numbers:
            self.connection_lost(connection, now)

    def progressed(self, connection: int, now: int) -> None:
        """Reports that the node has acknowledged more bytes, or that more of a reply has arrived.

        A large value takes long on a slow line. While its bytes move, the node does not time out.
        """
        self._connections.progressed(connection, now)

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
                    self._refused(connection, unread, _NOT_READ)

    def _move_to_successor(self) -> None:
        """Ends the session and the transactions, which are valid only in the earlier cluster."""
        self._generation = self._connections.pin.generation
        self._send_again(self._connections.end_predecessor_links(self._now))
        for ticket, call in list(self._calls.items()):
            if call.operation.basis is not None and call.operation.basis.generation is not None:
                self._end_unanswered(ticket, _MOVED)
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
                case ClusterQuery():
                    pass  # each new connection begins with these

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
                if not request.has_ended:
                    self._finish(request, result)
                self._writes.answered(request)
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
            case ClusterQuery():
                raise AssertionError("`connections` handles its own queries")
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
                    self._connections.request_refused(connection, request, refusal, self._now)
                elif not request.has_ended:
                    self._finish(request, error_of(refusal))
                return
            case ClusterQuery():
                raise AssertionError("`connections` handles its own queries")
        if meaning in {Meaning.TRY_ELSEWHERE, Meaning.UNKNOWN}:
            self._connections.request_refused(connection, request, refusal, self._now)

    # ------------------------------------------------------------------ output

    @property
    def _has_work(self) -> bool:
        return not self._is_closed and (bool(self._calls) or self._writes.has_fence_to_send)

    def take_ready(self) -> ClerkReady:
        """Returns the driver's next actions; none is returned twice."""
        if (denial := self._connections.take_denial(self._now)) is not None:
            self._deny_all(denial)
        self._send_again(self._connections.advance(self._now, has_work=self._has_work))
        self._send()
        disconnect, connect, requests = self._connections.take_orders()
        outcomes, self._outcomes = self._outcomes, []
        return ClerkReady(disconnect, connect, requests, outcomes)

    def _send(self) -> None:
        connections = self._connections
        while connections.can_send:
            # A write and a read in turn, so that neither kind starves the other.
            write = self._writes.next_request()
            if write is not None:
                connections.send(write, self._now)
            if self._unsent_reads and not self._writes.needs_fence:
                _, read = self._unsent_reads.popitem(last=False)
                connections.send(read, self._now)
            elif write is None:
                return
