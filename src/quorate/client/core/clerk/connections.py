"""The connections of a Clerk: when to connect, which node to use, and when to leave it.

Any node can serve, so the Clerk uses the first that answers. If it names another node as the
leader, the Clerk connects to that one too, and waits briefly for it to answer first. If the leader
answers later, it takes over then.

After a write that timed out at a node, the Clerk asks that node again before any other, because
it may still be working on the write: a large value takes long on a slow line, and another node
would have to start over. It leaves a node that no longer knows a leader.

A connection to a node of another cluster ends after the greeting; see `cluster_pin`.

This module sends and answers the Clerk's own queries, and does not know what other requests mean.
"""

from collections import deque
from collections.abc import Sequence

from quorate.client.core.causes import IS_REDIS
from quorate.client.core.clerk.access_failures import AccessFailures
from quorate.client.core.clerk.link import (
    IDENTITY_QUERIES,
    IDENTITY_QUERY,
    LEADER_QUERY,
    SERVERS_QUERY,
    Attempt,
    Connecting,
    Greeting,
    Serving,
    Standby,
)
from quorate.client.core.clerk.probes import BUSY_QUERY, PROBED_AT_PERCENT, BusyProbe
from quorate.client.core.clerk.ready import Connect
from quorate.client.core.clerk.requests import (
    Arguments,
    ClerkRequest,
    ClusterQuery,
    Fence,
    WriteCall,
)
from quorate.client.core.clerk.server_choice import Purpose, ServerChoice
from quorate.client.core.cluster_pin import HAS_NO_DATA, ClusterPin, ClusterSearch
from quorate.client.core.errors import (
    AccessError,
    NoPermissionError,
    NotExecutedError,
    TlsError,
    access_error_of,
)
from quorate.client.core.outages import OutageWatch
from quorate.client.core.server_list import address_or_none, addresses_in
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply
from quorate.wire.cluster_identity import is_of_earlier_release, parse_identity_reply
from quorate.wire.resp_client import ReceivedReply

PROGRESS_CHECK_US = 1_000_000
"""While a reply is due, the driver checks this often whether bytes have moved."""
LOGIN_DELAY_US = 2_500_000
"""A node may hold a login back this long, after wrong passwords from the same address."""

_NO_GREETING = (
    "it ended the connection without an answer; if this is a node's address for the other nodes, "
    "give the one for clients"
)

Unanswered = Sequence[ClerkRequest]
"""Requests whose connection ended before their replies arrived, in the order sent."""


class ServerConnections:
    """The connections of one Clerk.

    Calls are sent to one node at a time. Other connections are attempts, or wait for the replies
    to calls sent earlier.

    Args:
        servers: chooses the next node.
        settings: timeouts and limits.
        login: the first command of each connection; empty for none.
        outages: the watch to report failures to.
    """

    def __init__(
        self, servers: ServerChoice, settings: ClerkSettings, login: Arguments, outages: OutageWatch
    ) -> None:
        self.last_failure: str | None = None
        """The last failure since a request succeeded, for error messages."""
        self.pin = ClusterPin()
        """The cluster that the Clerk stays with."""
        self._search = ClusterSearch(self.pin, servers.seeds)
        self._awaits_identity = False  # the cluster has none, and its nodes will report one
        self._has_work = False
        self._outages = outages
        self._has_new_failure = False
        self._waiting_since = 0  # when the calls in progress began
        self._servers = servers
        self._settings = settings
        self._login = login
        self._access_failures = AccessFailures()
        self._current: Serving | None = None
        self._links: dict[int, Serving] = {}  # the current one, and those with replies due
        self._attempts: dict[int, Attempt] = {}
        self._probes: dict[int, BusyProbe] = {}
        self._next_attempt_at = 0  # while there is no current one
        self._last_number = 0
        self._disconnect: list[int] = []
        self._connect: dict[int, Connect] = {}
        self._outgoing: dict[int, list[Arguments]] = {}

    @property
    def numbers(self) -> list[int]:
        """The numbers of all connections, attempts included."""
        return [*self._links, *self._attempts, *self._probes]

    @property
    def current_number(self) -> int | None:
        return None if self._current is None else self._current.number

    @property
    def current_server(self) -> str | None:
        return None if self._current is None else self._current.server

    @property
    def awaited_servers(self) -> list[str]:
        """The nodes that have not answered yet, if none serves."""
        if self._current is not None:
            return []
        return [a.server for a in self._attempts.values() if not isinstance(a, Standby)]

    # ------------------------------------------------------------------ events of a connection

    def connected(self, number: int, now: int) -> None:
        if number in self._probes:
            self._outgoing[number] = [*self._probes[number].requests]
        attempt = self._attempts.get(number)
        if isinstance(attempt, Connecting):
            queries = (IDENTITY_QUERY, *self._queries())
            login_delay_us = LOGIN_DELAY_US if self._login else 0
            self._attempts[number] = Greeting(
                number=number,
                server=attempt.server,
                purpose=attempt.purpose,
                deadline=now + self._settings.connect_timeout_us + login_delay_us,
                queries=deque(queries),
                awaits_login=bool(self._login),
            )
            self._outgoing[number] = [self._login] if self._login else []
            self._outgoing[number] += [query.arguments() for query in queries]

    def lost(self, number: int, now: int, reason: str, *, is_tls_problem: bool) -> Unanswered:
        """Handles a connection that has ended or could not be made.

        Args:
            number: the connection's number.
            now: the time in microseconds.
            reason: the cause, for error messages; empty if it is not known.
            is_tls_problem: the reason is that TLS with this node cannot work.

        Returns:
            The requests that have to be sent again.
        """
        if self._probes.pop(number, None) is not None:
            self._close_connection(number)
        attempt = self._attempts.get(number)
        if attempt is not None:
            usual_reason = _NO_GREETING if isinstance(attempt, Greeting) else "no connection"
            refusal = TlsError if is_tls_problem else None
            self._attempt_failed(attempt, reason or usual_reason, now, refusal)
        link = self._links.get(number)
        if link is None:
            return ()
        self._note_failure(link.server, "the connection was lost", now)
        return self._end(link, now)

    def received(self, number: int, reply: ReceivedReply, now: int) -> ClerkRequest | None:
        """Handles the next reply of a connection.

        Returns:
            The request that it answers; None if that was a query of this module.
        """
        link = self._links.get(number)
        if link is None:
            attempt = self._attempts.get(number)
            if isinstance(attempt, Greeting):
                self._greeting_answered(attempt, reply, now)
            elif number in self._probes:
                self._probes[number].received(reply, now)
            return None
        link.bytes_moved(now)
        if not link.in_flight:
            self._mark_failed(link, "a reply without a request", now)
            return None
        request = link.in_flight.popleft()
        link.is_new_leader = False
        if not isinstance(request, ClusterQuery):
            return request
        if request is IDENTITY_QUERY:
            answer = parse_identity_reply(reply)
            if answer is not None and not self.pin.admits(answer.cluster):
                self._mark_failed(link, f"it belongs to cluster {answer.cluster} now", now)
            self._awaits_identity = answer is not None and not answer.cluster.identity
        elif self._learn(request, reply, at=link.server) and link is self._current:
            if request is SERVERS_QUERY:  # this node is no longer part of the cluster
                self.retire(number, now)
            else:
                self._connect_to_leader(now)
        return None

    def progressed(self, number: int, now: int) -> None:
        """Notes that bytes of a request or a reply have moved."""
        link = self._links.get(number)
        if link is not None:
            link.bytes_moved(now)

    def _greeting_answered(self, greeting: Greeting, reply: ReceivedReply, now: int) -> None:
        server = greeting.server
        refusal = access_error_of(reply)
        if greeting.awaits_login and not isinstance(reply, ErrorReply):
            greeting.awaits_login = False
            return
        if greeting.awaits_login or refusal not in {None, NoPermissionError}:
            self._attempt_failed(greeting, str(reply), now, refusal)
            return
        if greeting.ignored_replies:
            greeting.ignored_replies -= 1
            return
        query = greeting.queries.popleft()
        if query in IDENTITY_QUERIES:
            self._handle_identity(greeting, query, reply, now)
            return
        self._servers.mark_reachable(server)
        if query is SERVERS_QUERY:
            greeting.is_removed = self._learn(query, reply, at=server)
        else:
            self._handle_leader(greeting, reply, now)

    def _handle_leader(self, greeting: Greeting, reply: ReceivedReply, now: int) -> None:
        """Ends a greeting: its node serves, stands by or is left."""
        server = greeting.server
        is_cut_off = greeting.purpose is Purpose.RESUME and _leader_in(reply) is None
        if _leader_in(reply) == server:
            greeting.purpose = Purpose.LEADER
        if greeting.is_removed or is_cut_off:
            self._drop(greeting)
            self._search.note_failure(server, now)
            self._next_attempt_at = now + self._servers.next_wait_us()
        elif self._current is None and self._standby is None:
            if self._learn(LEADER_QUERY, reply, at=server):
                self._stand_by(greeting, now)
            else:
                self._serve(greeting, now)
        elif _leader_in(reply) == server:
            self._serve(greeting, now)
        else:  # Two nodes that name each other must not send the Clerk back and forth.
            self._drop(greeting)
            if self._standby is not None:
                self._servers.return_turn(server)
                self._serve(self._standby, now)

    def _handle_identity(
        self, greeting: Greeting, query: ClusterQuery, reply: ReceivedReply, now: int
    ) -> None:
        """Ends an attempt unless its node belongs to the Clerk's cluster."""
        answer, own, generation = parse_identity_reply(reply), self.pin.cluster, self.pin.generation
        objection = None
        if answer is not None:
            objection = self._search.objection(greeting.server, answer, self._servers.known, now)
        elif reply is None:
            objection = HAS_NO_DATA
        elif not is_of_earlier_release(reply):
            objection = str(reply) if isinstance(reply, ErrorReply) else "it names no cluster"
        elif query is not IDENTITY_QUERIES[-1]:
            queries = (IDENTITY_QUERIES[IDENTITY_QUERIES.index(query) + 1], *greeting.queries)
            greeting.ignored_replies, greeting.queries = len(greeting.queries), deque(queries)
            greeting.deadline += self._settings.connect_timeout_us
            outgoing = self._outgoing.setdefault(greeting.number, [])
            outgoing += [each.arguments() for each in queries]
        elif "unknown command" in str(reply):  # every release has the last query
            if own is not None and own.is_always_known:
                objection = IS_REDIS
            else:  # programs of release 0.2 may read there
                self._outages.note_redis(greeting.server)
        elif own is not None and own.is_always_known:  # this user may not ask for its name
            objection = f"it is of an earlier release, so it does not belong to cluster {own}"
        if objection is not None:
            self._attempt_failed(greeting, objection, now)
        elif answer is not None and query is IDENTITY_QUERY:
            self._awaits_identity = not answer.cluster.identity
        if self.pin.generation != generation:
            self._leave_cluster(but=greeting)

    def _leave_cluster(self, *, but: Greeting) -> None:
        """Forgets the nodes of the predecessor cluster, and ends all other attempts."""
        self._servers.forget_cluster()
        for attempt in list(self._attempts.values()):
            if attempt is not but:
                self._drop(attempt)

    def end_predecessor_links(self, now: int) -> Unanswered:
        """Ends the connections that served before `pin.generation` changed."""
        return [each for link in list(self._links.values()) for each in self._end(link, now)]

    def _learn(self, query: ClusterQuery, reply: ReceivedReply, *, at: str) -> bool:
        """Notes the answer of the node `at`; returns whether to use another node instead."""
        if query is LEADER_QUERY:
            return self._servers.learn_leader(_leader_in(reply), at=at)
        as_of, servers = _servers_in(reply)
        return self._servers.learn_servers(servers, as_of=as_of, at=at)

    def _queries(self) -> tuple[ClusterQuery, ...]:
        """The queries to send; the leader's comes last, since its answer may end the attempt."""
        return (SERVERS_QUERY, LEADER_QUERY) if self._settings.learns_servers else (LEADER_QUERY,)

    def request_succeeded(self, now: int) -> None:
        self.pin.served_at = now
        self.last_failure = None
        self._outages.note_served(now)
        self._servers.request_succeeded()

    def request_refused(
        self, number: int, request: ClerkRequest, refusal: ErrorReply, now: int
    ) -> None:
        """Handles an error reply after which another node should be tried."""
        link = self._links[number]
        self._servers.mark_reachable(link.server)
        may_be_working = refusal.code == "UNKNOWN" and isinstance(request, WriteCall | Fence)
        if refusal.code == "NOTLEADER":
            self._servers.learn_leader(address_or_none(refusal.text), at=link.server)
        elif may_be_working and link is self._current:
            self._servers.prefer_to_resume(link.server)
        self._mark_failed(link, str(refusal), now)

    def take_unread(self, number: int, refusal: ErrorReply, now: int) -> Unanswered:
        """Returns the requests that followed the one after which the node stopped reading."""
        link = self._links[number]
        unread = [request for request in link.in_flight if not isinstance(request, ClusterQuery)]
        link.in_flight.clear()
        self._mark_failed(link, str(refusal), now)
        return unread

    def retire(self, number: int, now: int) -> None:
        """Sends further calls on a new connection; this one ends when its replies have arrived."""
        if self._links[number] is self._current:
            self._current = None
            self._next_attempt_at = now

    def _mark_failed(self, link: Serving, failure: str, now: int) -> None:
        """Makes the next `advance` end the connection; replies until then still count."""
        link.is_failed = True
        self._servers.mark_failed()
        self._note_failure(link.server, failure, now)

    def _note_failure(self, server: str, failure: str, now: int) -> None:
        self.last_failure = f"{server}: {failure}"
        self._outages.note_failure(server, failure, now)
        self._has_new_failure = True

    def _end(self, link: Serving, now: int) -> Unanswered:
        del self._links[link.number]
        if link.is_failed or link.in_flight:
            self._search.note_failure(link.server, now)
        self._close_connection(link.number)
        if link is self._current:
            self._current = None
            self._next_attempt_at = now + self._servers.next_wait_us()
        return tuple(link.in_flight)

    def _close_connection(self, number: int) -> None:
        self._outgoing.pop(number, None)
        if self._connect.pop(number, None) is None:  # else the driver does not know it yet
            self._disconnect.append(number)

    def close(self) -> None:
        """Ends all connections immediately."""
        for number in self.numbers:
            self._close_connection(number)
        self._links.clear()
        self._attempts.clear()
        self._probes.clear()
        self._current = None

    # ------------------------------------------------------------------ time

    def deadline(self, *, has_work: bool) -> int | None:
        """Returns when to call `wake` next; nothing is retried while there is no work."""
        times = [attempt.deadline for attempt in self._attempts.values()]
        times += [
            min(
                link.checked_at + PROGRESS_CHECK_US,
                self._probe_at(link),
                self._reply_deadline(link),
            )
            for link in self._links.values()
            if link.in_flight
        ]
        if self._current is None and has_work:
            times.append(self._next_attempt_at)
        return min(times, default=None)

    def wake(self, now: int) -> None:
        """Handles the timeouts that are due."""
        for attempt in list(self._attempts.values()):
            if now < attempt.deadline or attempt.number not in self._attempts:
                continue
            if isinstance(attempt, Standby):
                self._serve(attempt, now)
            else:
                self._attempt_failed(attempt, "no answer to the attempt to connect", now)
        for link in self._links.values():
            link.checked_at = now
            if link.in_flight and now >= self._reply_deadline(link):
                self._servers.mark_unreachable(link.server)
                if link.is_new_leader:  # small greetings may pass where nothing larger does
                    self._servers.mark_leader_unreachable(link.server)
                self._mark_failed(link, "no reply", now)
            elif link.in_flight and now >= self._probe_at(link):
                self._begin_probe(link)

    def _probe_at(self, link: Serving) -> int:
        if link.was_idle or link.probed_for == link.silent_since:
            return self._reply_deadline(link)
        return link.silent_since + self._settings.reply_timeout_us * PROBED_AT_PERCENT // 100

    def _begin_probe(self, link: Serving) -> None:
        link.probed_for = link.silent_since
        self._last_number += 1
        requests = [self._login, BUSY_QUERY] if self._login else [BUSY_QUERY]
        self._probes[self._last_number] = BusyProbe(link, requests)
        self._connect[self._last_number] = Connect(self._last_number, link.server)

    def _reply_deadline(self, link: Serving) -> int:
        settings = self._settings
        timeout_us = settings.rested_timeout_us if link.was_idle else settings.reply_timeout_us
        return link.silent_since + timeout_us

    # ------------------------------------------------------------------ what to do

    def take_denial(self, now: int) -> NotExecutedError | None:
        """Returns the error for all calls, once, if no node of its cluster accepts the Clerk."""
        if self._links or self._standby is not None:
            return None
        known = self._servers.known
        return self._search.take_error(known, now) or self._access_failures.take_denial(known)

    def advance(self, now: int, *, has_work: bool) -> Unanswered:
        """Ends and begins the connections that are due; returns the requests to send again."""
        if has_work and not self._has_work:
            self._search.resume(now)
            self._waiting_since = now
        if has_work and self._has_new_failure:
            self._outages.check(self._servers.known, waiting_since=self._waiting_since, now=now)
        self._has_new_failure = False
        unanswered: list[ClerkRequest] = []
        for link in list(self._links.values()):
            if link.is_failed or (link is not self._current and not link.in_flight):
                unanswered += self._end(link, now)
        for number, probe in list(self._probes.items()):
            if not probe.is_needed or probe.link.number not in self._links:
                del self._probes[number]
                self._close_connection(number)
        self._has_work = has_work
        if not has_work:
            self._access_failures.reset()  # the next call may come much later
        elif self._current is None and now >= self._next_attempt_at:
            self._begin_attempt(now)
        return unanswered

    @property
    def can_send(self) -> bool:
        """Whether another request may be sent now."""
        link = self._current
        return link is not None and len(link.in_flight) < self._settings.max_in_flight

    def send(self, request: ClerkRequest, now: int) -> None:
        """Sends a request, and from time to time this module's own queries after it."""
        link = self._current
        assert link is not None
        if not link.in_flight:
            link.was_idle = now - link.silent_since >= self._settings.rested_timeout_us
            link.silent_since = link.checked_at = now
        link.in_flight.append(request)
        outgoing = self._outgoing.setdefault(link.number, [])
        outgoing.append(request.arguments())
        if now - link.asked_leader_at >= self._settings.leader_check_us:
            link.asked_leader_at = now
            queries = self._queries()
            if self._awaits_identity:
                queries = (IDENTITY_QUERY, *queries)
            link.in_flight += queries
            outgoing += [query.arguments() for query in queries]

    def take_orders(self) -> tuple[list[int], list[Connect], dict[int, list[Arguments]]]:
        """Returns the first three fields of a `ClerkReady`."""
        orders = self._disconnect, list(self._connect.values()), self._outgoing
        self._disconnect, self._connect, self._outgoing = [], {}, {}
        return orders

    # ------------------------------------------------------------------ attempts

    def _connect_to_leader(self, now: int) -> None:
        """Connects to the leader just named, while the current node goes on serving."""
        if not any(attempt.purpose is Purpose.LEADER for attempt in self._attempts.values()):
            self._begin_attempt(now)

    def _begin_attempt(self, now: int) -> None:
        """Connects to the next node; another attempt follows soon unless this one succeeds."""
        self._next_attempt_at = now + self._settings.attempt_delay_us
        choice = self._servers.take_next({attempt.server for attempt in self._attempts.values()})
        if choice is None:
            return  # an attempt to each of them is in progress
        server, purpose = choice
        self._last_number += 1
        self._attempts[self._last_number] = Connecting(
            number=self._last_number,
            server=server,
            purpose=purpose,
            deadline=now + self._settings.connect_timeout_us,
        )
        self._connect[self._last_number] = Connect(self._last_number, server)

    @property
    def _standby(self) -> Standby | None:
        return next((a for a in self._attempts.values() if isinstance(a, Standby)), None)

    def _stand_by(self, greeting: Greeting, now: int) -> None:
        """Waits briefly for the leader that this node has named to answer first."""
        self._attempts[greeting.number] = Standby(
            number=greeting.number,
            server=greeting.server,
            deadline=now + self._settings.leader_delay_us,
        )
        self._connect_to_leader(now)

    def _serve(self, chosen: Greeting | Standby, now: int) -> None:
        """Sends all further calls to this node, and ends the other attempts."""
        del self._attempts[chosen.number]
        self._access_failures.reset()
        for attempt in list(self._attempts.values()):
            if isinstance(chosen, Standby) and attempt.purpose is Purpose.LEADER:
                continue  # the leader takes over when it has answered
            if not isinstance(attempt, Standby):
                self._servers.return_turn(attempt.server)
                if attempt.number < chosen.number:
                    self._servers.mark_unreachable(attempt.server)  # slower, though begun earlier
            self._drop(attempt)
        self._current = self._links[chosen.number] = Serving(
            number=chosen.number,
            server=chosen.server,
            asked_leader_at=now,
            silent_since=now,
            checked_at=now,
            is_new_leader=chosen.purpose is Purpose.LEADER,
        )

    def _attempt_failed(
        self, attempt: Attempt, failure: str, now: int, refusal: type[AccessError] | None = None
    ) -> None:
        self._drop(attempt)
        if refusal is None:
            self._search.note_failure(attempt.server, now)
        if attempt.purpose is Purpose.LEADER:
            self._servers.mark_leader_unreachable(attempt.server)
        self._servers.mark_unreachable(attempt.server)
        if self._current is not None:
            return
        if attempt.purpose is Purpose.LEADER and self._standby is not None:
            self._serve(self._standby, now)
            return
        self._note_failure(attempt.server, failure, now)
        error = None if refusal is None else refusal(self.last_failure)
        self._access_failures.note_failure(attempt.server, error)
        self._next_attempt_at = now + self._servers.next_wait_us()

    def _drop(self, attempt: Attempt) -> None:
        del self._attempts[attempt.number]
        self._close_connection(attempt.number)


def _leader_in(reply: ReceivedReply) -> str | None:
    """Returns the address in a reply to `LEADER_QUERY`; None if it holds no valid one."""
    return address_or_none(reply.decode(errors="replace")) if isinstance(reply, bytes) else None


def _servers_in(reply: ReceivedReply) -> tuple[int, tuple[str, ...]]:
    """Returns the index and the valid addresses in a reply to `SERVERS_QUERY`."""
    match reply:
        case [int(as_of), *addresses]:
            return as_of, addresses_in(addresses)
        case _:
            return 0, ()
