"""The connections of a core: when to connect, which node to use, and when to leave it.

Any node can serve, so the first that answers is used. If it names another node as the leader, a
route that follows the leader connects to that one too, and waits briefly for it to answer first. If
the leader answers later, it takes over then.

`silence` decides when to leave a node that does not answer.

After a Clerk's write has timed out at a node, that node is asked again before any other, because
it may still be working on the write: a large value takes long on a slow line, and another node
would have to start over. It is left if it no longer knows a leader.

A connection to a node of another cluster ends after the greeting; see `cluster_pin`.

This module sends and answers its own queries, and does not know what other requests mean.
"""

import random
from collections import deque
from collections.abc import Sequence
from typing import Any

from quorate.client.core.engine.cluster_pin import HAS_NO_DATA, ClusterSearch
from quorate.client.core.engine.cluster_view import (
    IDENTITY_QUERIES,
    IDENTITY_QUERY,
    LEADER_QUERY,
    USER_QUERY,
    ClusterQuery,
    ClusterView,
    leader_in,
)
from quorate.client.core.engine.deadlines import NEVER
from quorate.client.core.engine.failures import FailureLog
from quorate.client.core.engine.interface import Arguments, CallOutcome, ClerkReady
from quorate.client.core.engine.orders import DriverOrders
from quorate.client.core.engine.route import (
    Profile,
    Route,
    address_or_none,
)
from quorate.client.core.engine.server_choice import Purpose, ServerChoice
from quorate.client.core.engine.silence import ReplyTimer, SilenceMonitor, SilenceVerdict
from quorate.client.core.engine.states import (
    Attempt,
    Connecting,
    Greeting,
    Serving,
    Standby,
)
from quorate.client.core.errors import (
    CommandError,
    NoPermissionError,
    NotExecutedError,
    TlsError,
    access_error_of,
)
from quorate.client.core.outages import IS_REDIS, advice_on
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.wire.cluster_identity import is_of_earlier_release, parse_identity_reply
from quorate.wire.resp_client import ReceivedReply

LOGIN_DELAY_US = 2_500_000
"""A node may hold a login back this long, after wrong passwords from the same address."""

_NO_GREETING = (
    "it ended the connection without an answer; if this is a node's address for the other nodes, "
    "give the one for clients"
)

_TOO_OLD = (
    f"this client needs a Quorate cluster of level {Since.BATCH_SESSIONS} or later: upgrade all "
    "nodes, and run `quorate member raise-level`"
)

Unanswered = Sequence[Any]
"""Requests whose connection ended before their replies arrived, in the order sent."""


class ServerConnections:
    """Requests are sent to one node at a time.

    Other connections are attempts or probes, or wait for the replies to requests sent earlier.

    Args:
        needs_batches: whether to use only nodes that have batch sessions, and to learn `user`.
    """

    def __init__(self, route: Route, rng: random.Random, *, needs_batches: bool = False) -> None:
        self.has_served = False
        """The present node leads, or has answered a request that needs the cluster."""
        self.profile = route.profile
        self.pin = route.pin
        self._races = route.races
        self._needs_batches = needs_batches
        self._required = ClusterQuery(route.required) if route.required else None
        cluster_search = ClusterSearch(route.pin, route.cluster.given)
        self._has_work = False
        self._outages = route.cluster.outages
        self._is_steady = False  # nothing has failed or connected since a request succeeded
        self._servers = ServerChoice(route.cluster.given, rng, route.settings)
        self._view = ClusterView(route, self._servers, cluster_search, needs_batches=needs_batches)
        if route.first is not None:
            self._servers.suggest(route.first)
        self._settings = route.settings
        self._failures = FailureLog(self._outages, self._servers, cluster_search)
        self._current: Serving | None = None
        self._links: dict[int, Serving] = {}  # the current one, and those with replies due
        self._attempts: dict[int, Attempt] = {}
        self._next_attempt_at = 0  # while there is no current one
        self._orders = DriverOrders()
        self._silence = SilenceMonitor(route.settings, self._orders)

    @property
    def user(self) -> bytes:
        return self._view.user

    @property
    def failures(self) -> int:
        return self._failures.count

    @property
    def last_failure(self) -> str | None:
        return self._failures.last

    @property
    def busy_at(self) -> int:
        return self._silence.busy_at

    @property
    def awaits_replies(self) -> bool:
        return any(link.in_flight for link in self._links.values())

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

    def connected(self, number: int, now: int, login: Arguments) -> None:
        login = self.profile.login or login
        setup = [login] if login else []
        self._silence.connected(number, login)
        attempt = self._attempts.get(number)
        if isinstance(attempt, Connecting):
            setup += self.profile.commands()
            queries = [IDENTITY_QUERY, *self._view.routing_queries()]
            if self._required is not None:  # after the members, which a refusing node names too
                queries.insert(len(queries) - 1, self._required)
            self._attempts[number] = Greeting(
                number=number,
                server=attempt.server,
                purpose=attempt.purpose,
                deadline=now + self._settings.connect_timeout_us + (LOGIN_DELAY_US if login else 0),
                began_at=attempt.began_at,
                setup=deque(setup),
                queries=deque(queries),
            )
            self._orders.send_all(number, setup + [query.arguments() for query in queries])

    def lost(self, number: int, now: int, reason: str, *, is_tls_problem: bool) -> Unanswered:
        """Handles a connection that has ended or could not be made."""
        self._silence.lost(number)
        attempt = self._attempts.get(number)
        if attempt is not None:
            usual_reason = _NO_GREETING if isinstance(attempt, Greeting) else "no connection"
            failure = reason or usual_reason
            refusal = TlsError(f"{attempt.server}: {failure}") if is_tls_problem else None
            self._attempt_failed(attempt, failure, now, refusal)
        link = self._links.get(number)
        if link is None:
            return ()
        if not link.is_failed:  # else the node has said why
            self.note_failure(link.server, "the connection was lost", now)
        return self._end(link, now)

    def received(self, number: int, reply: ReceivedReply, now: int) -> Any:
        """Handles the next reply of a connection.

        Returns:
            The request that it answers; None if that was a query of this module.
        """
        link = self._links.get(number)
        if link is None:
            attempt = self._attempts.get(number)
            if isinstance(attempt, Greeting):
                self._greeting_answered(attempt, reply, now)
            else:
                self._silence.received(number, reply, now)
            return None
        if not link.in_flight:
            self._mark_failed(link, "a reply without a request", now)
            return None
        request = link.in_flight.popleft()
        link.is_new_leader = False
        if type(request) is not ClusterQuery:
            link.timer.request_answered(now)
            return request
        link.timer.query_answered(now)
        if request is LEADER_QUERY:
            link.knows_leader = leader_in(reply) is not None
        if request is IDENTITY_QUERY:
            if (objection := self._view.recheck_identity(reply)) is not None:
                self._mark_failed(link, objection, now)
        elif self._learn(request, reply, at=link.server) and link is self._current:
            if request is not LEADER_QUERY:  # this node is no longer part of the cluster
                self.retire(number, now)
            else:
                self._connect_to_leader(now)
        return None

    def progressed(self, number: int, now: int) -> None:
        """Notes that bytes of a request or a reply have moved."""
        link = self._links.get(number)
        if link is not None:
            link.timer.bytes_moved(now)

    # ------------------------------------------------------------------ the greeting

    def _greeting_answered(self, greeting: Greeting, reply: ReceivedReply, now: int) -> None:
        command: Arguments = greeting.setup.popleft() if greeting.setup else ()
        if isinstance(reply, ErrorReply) and _ends_greeting(command, reply):
            self._greeting_refused(greeting, reply, now)
        elif greeting.ignored_replies:
            greeting.ignored_replies -= 1
        elif not command:
            self._query_answered(greeting, greeting.queries.popleft(), reply, now)

    def _greeting_refused(self, greeting: Greeting, reply: ErrorReply, now: int) -> None:
        kind: type[NotExecutedError] | None = access_error_of(reply)
        if kind is None and self._needs_batches and _is_bad_setting(reply):
            kind = CommandError
        refusal = None if kind is None else kind(f"{greeting.server}: {reply}")
        if refusal is not None:
            refusal.reply = reply
        self._attempt_failed(greeting, str(reply), now, refusal)

    def _query_answered(
        self, greeting: Greeting, query: ClusterQuery, reply: ReceivedReply, now: int
    ) -> None:
        if query in IDENTITY_QUERIES:
            self._handle_identity(greeting, query, reply, now)
            return
        self._servers.mark_reachable(greeting.server)
        if query is LEADER_QUERY:
            self._silence.note_handshake(now - greeting.began_at)
            greeting.knows_leader = leader_in(reply) is not None
            if greeting.purpose is Purpose.RIVAL and self._current is not None:
                self._decide_races(greeting, leader_in(reply), now)
            else:
                self._handle_leader(greeting, reply, now)
        elif query is self._required:
            if isinstance(reply, ErrorReply):
                refusal = CommandError(f"{greeting.server}: {reply}")
                self._attempt_failed(greeting, str(reply), now, refusal)
        elif query is not USER_QUERY or not isinstance(reply, ErrorReply):
            greeting.is_removed = self._learn(query, reply, at=greeting.server)
        elif is_of_earlier_release(reply):
            self._reject(greeting, _TOO_OLD, NotExecutedError(_TOO_OLD), now)
        else:
            self._greeting_refused(greeting, reply, now)

    def _reject(self, greeting: Greeting, failure: str, error: NotExecutedError, now: int) -> None:
        """Leaves a server without batches. In a cluster that has served, it is only behind."""
        is_final = not self._view.has_cluster_answered
        self._attempt_failed(greeting, failure, now, error if is_final else None)

    def _handle_leader(self, greeting: Greeting, reply: ReceivedReply, now: int) -> None:
        """Ends a greeting: its node serves, stands by or is left."""
        server = greeting.server
        is_cut_off = greeting.purpose is Purpose.RESUME and not greeting.knows_leader
        if leader_in(reply) == server:
            greeting.purpose = Purpose.LEADER
        if greeting.is_removed or is_cut_off:
            self._drop(greeting)
            self._failures.note_cluster_missing(server, now)
            self._next_attempt_at = now + self._servers.next_wait_us()
        elif self._current is None and self._standby is None:
            if self._learn(LEADER_QUERY, reply, at=server):
                self._stand_by(greeting, now)
            else:
                self._serve(greeting, now)
        elif leader_in(reply) == server:
            self._serve(greeting, now)
        else:  # Two nodes that name each other must not send the client back and forth.
            self._drop(greeting)
            if self._standby is not None:
                self._servers.return_turn(server)
                self._serve(self._standby, now)

    def _handle_identity(
        self, greeting: Greeting, query: ClusterQuery, reply: ReceivedReply, now: int
    ) -> None:
        """Ends an attempt unless its node belongs to the client's cluster."""
        self._view.inherit_pin()
        answer, own, generation = parse_identity_reply(reply), self.pin.cluster, self.pin.generation
        objection = None
        if answer is not None:
            objection = self._view.check_identity(greeting.server, query, answer, now)
        elif reply is None:
            objection = HAS_NO_DATA
        elif not is_of_earlier_release(reply):
            objection = str(reply) if isinstance(reply, ErrorReply) else "it names no cluster"
        elif query is not IDENTITY_QUERIES[-1]:
            queries = (IDENTITY_QUERIES[IDENTITY_QUERIES.index(query) + 1], *greeting.queries)
            greeting.ignored_replies, greeting.queries = len(greeting.queries), deque(queries)
            greeting.deadline += self._settings.connect_timeout_us
            self._orders.send_all(greeting.number, [each.arguments() for each in queries])
        elif "unknown command" in str(reply):  # every release has the last query
            self._handle_redis(greeting, now)
        elif own is not None and own.is_always_known:  # this user may not ask for its name
            objection = f"it is of an earlier release, so it does not belong to cluster {own}"
        if objection is not None:
            self._attempt_failed(greeting, objection, now)
        if self.pin.generation != generation:
            self._leave_cluster(but=greeting)

    def _handle_redis(self, greeting: Greeting, now: int) -> None:
        server, own = greeting.server, self.pin.cluster
        if self._needs_batches:
            error = NotExecutedError(f"{server}: {IS_REDIS}. {advice_on({server: IS_REDIS})}")
            self._reject(greeting, IS_REDIS, error, now)
        elif own is not None and own.is_always_known:
            self._attempt_failed(greeting, IS_REDIS, now)
        else:  # programs of release 0.2 may read there
            self._outages.note_redis(server)

    def _leave_cluster(self, *, but: Greeting | None) -> None:
        """Forgets the nodes of the predecessor cluster, and ends all other attempts."""
        self._view.forget_predecessor()
        for attempt in list(self._attempts.values()):
            if attempt is not but:
                self._drop(attempt)

    def end_predecessor_links(self, now: int) -> Unanswered:
        """Ends the connections that served before `pin.generation` changed."""
        if self._view.is_outdated:  # another core has moved the pin
            self._leave_cluster(but=None)
        return [each for link in list(self._links.values()) for each in self._end(link, now)]

    # ------------------------------------------------------------------ knowledge of the cluster

    def _learn(self, query: ClusterQuery, reply: ReceivedReply, *, at: str) -> bool:
        """Notes the answer of the node `at`; returns whether to use another node instead."""
        if query is LEADER_QUERY:
            return self._view.learn_leader(leader_in(reply), at=at)
        return self._view.learn_members(query, reply, at=at)

    # ------------------------------------------------------------------ the fate of requests

    def request_succeeded(self, now: int) -> None:
        """Notes a reply that proves that the cluster serves."""
        self.pin.served_at, self.has_served = now, True
        self.node_answered(now)

    def node_answered(self, now: int) -> None:
        """Notes a reply that a node may have given by itself."""
        self._failures.note_answer(now)
        if not self._is_steady:
            link = self._current
            is_sound = (
                link is not None and not link.is_failed and not self._failures.has_unchecked_failure
            )
            self._is_steady = is_sound and not self._attempts and not self._silence.has_probes
            self._silence.reset_delay()
            self._servers.request_succeeded()

    def note_profile(self, profile: Profile) -> None:
        """Notes that the only request in progress has changed the state of its connection."""
        if profile.login != self.profile.login:
            self._view.user = profile.login[1] if len(profile.login) > 2 else b"default"
        self.profile = profile
        for attempt in list(self._attempts.values()):
            self._drop(attempt)
        if len(self._links) > 1:  # the request's connection is no longer the current one
            self._current, self._is_steady = None, False

    def request_refused(
        self, number: int, refusal: ErrorReply, now: int, *, may_resume: bool = False
    ) -> None:
        """Handles an error reply after which another node should be tried."""
        link = self._links[number]
        self._servers.mark_reachable(link.server)
        if refusal.code == "NOTLEADER":
            self._servers.learn_leader(address_or_none(refusal.text), at=link.server)
        elif may_resume and refusal.code == "UNKNOWN" and link is self._current:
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
            self._current, self._is_steady = None, False
            self._next_attempt_at = now

    def _mark_failed(self, link: Serving, failure: str, now: int) -> None:
        """Makes the next `advance` end the connection; replies until then still count."""
        link.is_failed = True
        self._servers.mark_failed()
        self.note_failure(link.server, failure, now)

    def note_failure(self, server: str, failure: str, now: int) -> None:
        self._failures.note_failure(server, failure, now)
        self._is_steady = False

    def _end(self, link: Serving, now: int) -> Unanswered:
        del self._links[link.number]
        link.timer.stop()
        if link.is_failed or link.in_flight:
            self._failures.note_cluster_missing(link.server, now)
            self._view.share_failure(link.server)
        self._orders.close(link.number)
        if link is self._current:
            self._current, self._is_steady = None, False
            self._next_attempt_at = now + self._servers.next_wait_us()
        return tuple(link.in_flight)

    def reset(self, now: int, *, is_deserted: bool = False) -> Unanswered:
        """Ends all connections at once. The present node is the next too, unless it seems cut off.

        Callers that leave before a race can end would otherwise meet such a node each time. The
        same holds for addresses that have not answered at all.

        A node that names a leader may still be far behind, or unable to send. So if the last caller
        has left (`is_deserted`) while a reply was due, the node stays only if it `has_served`.
        """
        unanswered = [each for link in self._links.values() for each in link.in_flight]
        if (current := self._current) is not None:
            is_suspect = is_deserted and not self.has_served and now >= current.timer.silent_since
            if current.in_flight and (is_suspect or not current.knows_leader):
                self._view.share_failure(current.server)
            else:
                self._servers.suggest(current.server)
            self._next_attempt_at = now
        for server in self.awaited_servers:
            self._view.share_failure(server)
        for number in [*self._links, *self._attempts]:
            self._orders.close(number)
        for link in self._links.values():
            link.timer.stop()
        self._links.clear()
        self._attempts.clear()
        self._silence.close_finished_probes()
        self._current, self._is_steady = None, False
        return unanswered

    # ------------------------------------------------------------------ time and silence

    def deadline(self, *, has_work: bool) -> int | None:
        """Returns when to call `wake` next; nothing is retried while there is no work."""
        due = self._next_attempt_at if has_work and self._current is None else NEVER
        if self._attempts:
            due = min(due, *[attempt.deadline for attempt in self._attempts.values()])
        for link in self._links.values():
            if link.in_flight and (check_at := self._silence.next_check_at(link.timer)) < due:
                due = check_at
        return None if due == NEVER else due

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
            if not link.in_flight:
                continue
            verdict = self._silence.check(link.timer, now)
            if verdict is SilenceVerdict.GIVE_UP:
                self._servers.mark_unreachable(link.server)
                if link.is_new_leader:  # small greetings may pass where nothing larger does
                    self._servers.mark_leader_unreachable(link.server)
                self._mark_failed(link, "no reply", now)
            elif verdict is SilenceVerdict.HEDGE:
                self._begin_rival(link, now)
            if self._silence.has_probes:
                self._is_steady = False

    def _begin_rival(self, link: Serving, now: int) -> None:
        self._view.adopt_members()
        attempted = [attempt.server for attempt in self._attempts.values()]
        excluded = [link.server, *attempted]
        server = link.timer.preferred_hedge()
        if server is None or server in excluded:
            server = self._servers.take_rival(excluded)
        if server is not None:
            self._connect_to(server, Purpose.RIVAL, now)

    def _decide_races(self, rival: Greeting, leader: str | None, now: int) -> None:
        takes_over = False
        for link in self._links.values():
            if rival.is_removed or not link.in_flight:
                continue
            if link.timer.loses_to_hedge(rival.server, leader, now):
                self._view.share_silence(link.server, now)
                self._servers.mark_unreachable(link.server)
                self._mark_failed(link, "no reply", now)
                self._silence.double_delay()
                takes_over |= link is self._current
        if takes_over:
            self._serve(rival, now)
        else:
            self._drop(rival)

    # ------------------------------------------------------------------ what to do

    def take_denial(self, now: int) -> NotExecutedError | None:
        """Returns the error for all calls, once, if no node of its cluster accepts the client."""
        if self._links or self._standby is not None:
            return None
        return self._failures.take_denial(now)

    def advance(self, now: int, *, has_work: bool) -> Unanswered:
        """Ends and begins the connections that are due; returns the requests to send again."""
        if has_work and not self._has_work:
            self._failures.start_waiting(now)
        if self._is_steady and len(self._links) == 1:
            self._has_work = has_work
            return ()
        self._failures.check_outage(now, has_work=has_work)
        unanswered: list[Any] = []
        for link in list(self._links.values()):
            if link.is_failed or (link is not self._current and not link.in_flight):
                unanswered += self._end(link, now)
        self._silence.close_finished_probes()
        self._has_work = has_work
        if not has_work:
            self._failures.forget_attempts()  # the next call may come much later
        elif self._current is None and now >= self._next_attempt_at:
            self._begin_attempt(now)
        return unanswered

    @property
    def can_send(self) -> bool:
        """Whether another request may be sent now."""
        link = self._current
        return link is not None and len(link.in_flight) < self._settings.max_in_flight

    def send(self, request: object, arguments: Arguments, now: int) -> None:
        """Sends a request, and from time to time this module's own queries after it."""
        link = self.send_alone(request, arguments, now)
        if now - link.asked_leader_at >= self._settings.leader_check_us:
            link.asked_leader_at = now
            for query in self._view.periodic_queries():
                self.send_alone(query, query.arguments(), now)

    def send_alone(self, request: object, arguments: Arguments, now: int) -> Serving:
        """Sends a request without queries, which a subscribed connection would refuse."""
        link = self._current
        assert link is not None
        if not link.in_flight:
            link.timer.start(now, may_hedge=self._races)
        link.in_flight.append(request)
        self._orders.send(link.number, arguments)
        return link

    def expect_silence(self, until: int) -> None:
        """Notes that the node may hold the request just sent."""
        link = self._current
        assert link is not None
        link.timer.expect_silence(until)

    def forbid_race(self) -> None:
        """Notes that the request just sent cannot be repeated."""
        assert self._current is not None
        self._current.timer.forbid_hedging()

    def send_last(self, requests: list[Arguments]) -> None:
        """Sends requests before `reset`, if there is a connection. No reply is awaited."""
        if self._current is not None and requests:
            self._orders.send_before_closing(self._current.number, requests)

    def take_ready(self, outcomes: list[CallOutcome]) -> ClerkReady:
        return self._orders.take(outcomes)

    # ------------------------------------------------------------------ attempts

    def _connect_to_leader(self, now: int) -> None:
        """Connects to the leader just named, while the current node goes on serving."""
        if not any(attempt.purpose is Purpose.LEADER for attempt in self._attempts.values()):
            self._begin_attempt(now)

    def _begin_attempt(self, now: int) -> None:
        """Connects to the next node; another attempt follows soon unless this one succeeds."""
        self._next_attempt_at = now + self._settings.attempt_delay_us
        self._view.adopt_choice()
        choice = self._servers.take_next({attempt.server for attempt in self._attempts.values()})
        if choice is None:
            return  # an attempt to each of them is in progress
        self._connect_to(choice[0], choice[1], now)

    def _connect_to(self, server: str, purpose: Purpose, now: int) -> None:
        number, deadline = self._order_connection(server), now + self._settings.connect_timeout_us
        self._attempts[number] = Connecting(number, server, purpose, deadline, now)

    def _order_connection(self, server: str) -> int:
        self._is_steady = False
        return self._orders.connect(server)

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
        self._view.share_choice(chosen.server)
        self._failures.forget_attempts()
        self.has_served = chosen.purpose is Purpose.LEADER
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
            timer=ReplyTimer(chosen.server, self._settings.rested_timeout_us, now),
            knows_leader=isinstance(chosen, Standby) or chosen.knows_leader,
            is_new_leader=chosen.purpose is Purpose.LEADER,
        )

    def _attempt_failed(
        self, attempt: Attempt, failure: str, now: int, refusal: NotExecutedError | None = None
    ) -> None:
        self._drop(attempt)
        if refusal is None:
            self._failures.note_cluster_missing(attempt.server, now)
        if attempt.purpose is Purpose.LEADER:
            self._servers.mark_leader_unreachable(attempt.server)
        self._servers.mark_unreachable(attempt.server)
        if self._current is not None:
            return
        if attempt.purpose is Purpose.LEADER and self._standby is not None:
            self._serve(self._standby, now)
            return
        self.note_failure(attempt.server, failure, now)
        is_learned = self._needs_batches and attempt.server not in self._servers.seeds
        if is_learned and not isinstance(refusal, TlsError):
            refusal = None  # another program may listen there, as seen from here
        self._failures.note_failed_attempt(attempt.server, refusal)
        self._next_attempt_at = now + self._servers.next_wait_us()

    def _drop(self, attempt: Attempt) -> None:
        del self._attempts[attempt.number]
        self._orders.close(attempt.number)


def _ends_greeting(command: Arguments, error: ErrorReply) -> bool:
    """Judges the error for a command of the profile; `command` is empty for a query."""
    if access_error_of(error) not in {None, NoPermissionError}:
        return True
    if command[:2] == (b"CLIENT", b"SETINFO"):
        return error.code != "NOPERM" and not _is_bad_setting(error)
    return bool(command)


def _is_bad_setting(error: ErrorReply) -> bool:
    return error.code in {"ERR", "NOPROTO"} and error.text != "max number of clients reached"
