"""The connections of a core: sends its requests to one node, and replaces that node when it fails.

Every core has one `ServerConnections`. That class owns the connections that carry requests, and
delegates everything else:

- `NodeSearch` connects to nodes, runs a `Handshake` with each, and chooses one.
- `SilenceMonitor` times the replies, probes a silent node, and decides when to hedge.
- `ClusterView` learns the cluster's identity, members and leader, from nodes and from other cores.
- `NearestNode`, which the cores share, may put a nearby follower in the leader's place.
- `ServerChoice` orders the nodes for the search, and computes the backoff.
- `FailureLog` turns failures into error messages, warnings and denials.
- `DriverOrders` collects the I/O for the driver.

None of them calls back: they return what `ServerConnections` has to do. Each open connection has
exactly one owner. An attempt belongs to the search, a probe belongs to the monitor, and a
connection that the search has chosen belongs to this module. So does a connection that only
measures a distance.

The engine sends and interprets its own cluster queries. It does not know what other requests mean,
and never retries them. It returns unanswered requests to the core, which knows what is safe.
"""

import random
from collections import deque
from collections.abc import Sequence
from typing import Any, Final

from quorate.client.core.engine.cluster_pin import ClusterSearch
from quorate.client.core.engine.cluster_view import (
    DIRECT_QUERY,
    IDENTITY_QUERY,
    LEADER_QUERY,
    ClusterQuery,
    ClusterView,
    leader_in,
)
from quorate.client.core.engine.deadlines import NEVER
from quorate.client.core.engine.failures import FailureLog
from quorate.client.core.engine.heartbeats import Heartbeat
from quorate.client.core.engine.interface import Arguments, CallOutcome, ClerkReady
from quorate.client.core.engine.nearest import REVIEW_US
from quorate.client.core.engine.orders import DriverOrders
from quorate.client.core.engine.route import Profile, Route, address_or_none
from quorate.client.core.engine.search import Candidate, ChosenNode, NodeSearch
from quorate.client.core.engine.server_choice import ServerChoice
from quorate.client.core.engine.silence import ReplyTimer, SilenceMonitor, SilenceVerdict
from quorate.client.core.errors import Meaning, NotExecutedError, meaning_of
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply

Unanswered = Sequence[Any]
"""Requests whose connection ended before their replies arrived, in the order sent."""
_OF_OUTAGES: Final = (Meaning.TRY_ELSEWHERE, Meaning.UNKNOWN)


class _ServingConnection:
    """A connection that the search has chosen, and that carries requests."""

    def __init__(
        self, chosen: ChosenNode, timer: ReplyTimer, now: int, leader_check_us: int
    ) -> None:
        self.number = chosen.number
        self.server = chosen.server
        self.timer = timer
        self.in_flight: deque[Any] = deque()
        """The requests and cluster queries whose replies are due, in the order sent."""
        self.queried_at = now
        """When the node was last asked for the members and the leader."""
        self.review_at = now + min(REVIEW_US, leader_check_us)
        """When the next request is followed by a review of the choice of this node."""
        self.knows_leader = chosen.knows_leader
        """Whether the node named a leader when it was last asked."""
        self.is_untested_leader = chosen.is_leader
        """Whether the node was chosen as the leader, and has answered only its handshake."""
        self.is_failed = False
        """Whether the next `advance` closes the connection. Replies still count until then."""


class ServerConnections:
    """Sends the requests of one core to one node at a time.

    New requests go to the *current* connection. When another connection becomes current, or after
    `retire`, the earlier one *drains*: it stays open until its replies have arrived.

    A core passes on the driver's events. In its own `take_ready` it calls `advance`, then `send`
    while `can_send`, and finally `take_ready`.

    Invariants:

    - `_current` is None or one of `_serving`. The search is active exactly while it is None.
    - Each request that was sent is returned exactly once: by `received` together with its reply,
      or as `Unanswered`. An `Unanswered` may also contain cluster queries, which cores ignore.
    - After `advance`, no connection is failed, and each draining connection awaits a reply.

    Args:
        route: where the connections lead.
        rng: the source of the jitter in the backoff.
        needs_batches: whether to use only nodes that support batch sessions, and to learn `user`.
    """

    def __init__(self, route: Route, rng: random.Random, *, needs_batches: bool = False) -> None:
        self.profile = route.profile
        """The state that the handshake gives to each new connection."""
        self.pin = route.pin
        self.has_served = False
        """Whether the current node leads, or has answered a request that needs the cluster."""
        self._settings = route.settings
        self._may_hedge = route.hedges
        self._may_move = route.may_move
        self._nearest = route.cluster.nearest
        self._measuring: dict[int, str] = {}
        """The nodes that are dialed only to measure their distances, by connection number."""
        self._current: _ServingConnection | None = None
        self._serving: dict[int, _ServingConnection] = {}
        """The current connection and the draining ones, by connection number."""
        self._follows_failure = False
        """Whether something has failed, and the current node has given no ordinary error since."""
        self._had_work = False
        """The value of `has_work` at the last `advance`."""
        self._is_steady = False
        """True only if the current connection is healthy, no other connection is open, and all
        backoffs are reset. The hot path then skips the search and the monitor. This is only a
        cache: False is always correct."""

        cluster_search = ClusterSearch(route.pin, route.cluster.given)
        self._orders = DriverOrders()
        self._servers = ServerChoice(route.cluster.given, rng, route.settings)
        self._view = ClusterView(route, self._servers, cluster_search, needs_batches=needs_batches)
        self._failures = FailureLog(route.cluster.outages, self._servers, cluster_search)
        self._search = NodeSearch(route, self._servers, self._view, self._failures, self._orders)
        self._silence = SilenceMonitor(route.settings, self._orders)
        if route.first is not None:
            self._servers.suggest(route.first)

    # ------------------------------------------------------------------ state

    @property
    def current_number(self) -> int | None:
        return None if self._current is None else self._current.number

    @property
    def current_server(self) -> str | None:
        return None if self._current is None else self._current.server

    @property
    def awaits_replies(self) -> bool:
        return any(connection.in_flight for connection in self._serving.values())

    @property
    def is_connecting(self) -> bool:
        return self._search.has_attempts or self._silence.has_probes

    @property
    def awaited_servers(self) -> list[str]:
        """The nodes that have not answered yet, while there is no current connection."""
        return self._search.awaited_servers

    @property
    def user(self) -> bytes:
        """The user that the connections are logged in as. It is known only with `needs_batches`."""
        return self._view.user

    @property
    def failures(self) -> int:
        """The number of failures so far. A core compares it to notice a new failure."""
        return self._failures.count

    @property
    def last_failure(self) -> str | None:
        """The last failure since a node answered a request, for error messages."""
        return self._failures.last

    @property
    def busy_at(self) -> int:
        """When a silent node last confirmed that it is only busy."""
        return self._silence.busy_at

    # ------------------------------------------------------------------ sending

    @property
    def can_send(self) -> bool:
        """Whether another request may be sent now."""
        current = self._current
        return current is not None and len(current.in_flight) < self._settings.max_in_flight

    @property
    def is_recovering(self) -> bool:
        """Whether a node has failed, and none has served since. Only then are writes withheld."""
        return self._follows_failure and (self._failures.last is not None or not self.has_served)

    def may_risk(self, now: int, *, queued_at: int, deadline: int | None) -> bool:
        """Whether to send a write that is in no log, while `is_recovering`.

        Its outcome is unknown until a reply arrives. A node without a majority returns such a write
        at once, but only after the replies that are due before it. So the write waits here until
        those replies have arrived. Nor is it sent within a round trip of its deadline.
        """
        current = self._current
        if current is not None and current.in_flight:
            return False
        if deadline is None:
            return True
        # The estimate may be far too high, so it may cost only a small part of the timeout.
        return deadline - now > min(self._silence.round_trip_us, (deadline - queued_at) // 16)

    def send(self, request: object, arguments: Arguments, now: int) -> None:
        """Sends a request. Every `leader_check_us`, cluster queries follow it."""
        self.send_alone(request, arguments, now)
        current = self._current
        assert current is not None
        if now >= current.review_at:
            self._review(current, now)

    def _review(self, current: _ServingConnection, now: int) -> None:
        """Sends the cluster queries that are due, and looks for a nearer node."""
        queries: list[ClusterQuery] = []
        if not self._view.follows_leader:
            self.approach_near_node(now)
        else:
            self._nearest.reconsider(self._servers.members.addresses, self._view.leader, now)
            self._look_for_near_node(now)
            if current.server == self._nearest.node and self._nearest.take_check(now):
                queries = [DIRECT_QUERY, LEADER_QUERY]
            elif self._view.has_near_node_changed:
                queries = [LEADER_QUERY]
        if now - current.queried_at >= self._settings.leader_check_us:
            current.queried_at = now
            queries += self._view.periodic_queries()
        for query in queries:
            self.send_alone(query, query.arguments(), now)
        current.review_at = min(
            now + REVIEW_US, current.queried_at + self._settings.leader_check_us
        )

    def approach_near_node(self, now: int) -> None:
        """Connects to the near node without a cluster query. The current node serves meanwhile."""
        current = self._current
        if current is None or now < current.review_at or self._search.has_attempts:
            return
        current.review_at = now + REVIEW_US
        self._view.adopt_members()
        self._look_for_near_node(now)
        best = self._view.near_node or current.server
        is_allowed = best == current.server or self._nearest.take_move(now)
        if is_allowed and self._servers.learn_leader(best, at=current.server):
            self._is_steady = False
            self._search.connect_to_leader(now)

    def stay(self) -> None:
        """Undoes `approach_near_node`, unless that node has taken over already."""
        self._search.cancel_moves()

    def _look_for_near_node(self, now: int) -> None:
        nearest, leader, members = self._nearest, self._view.leader, self._servers.members.addresses
        if leader is None or not nearest.is_far(leader) or self._search.has_attempts:
            return
        for server in members:
            self._measure(server, now)
        server_on_trial = nearest.take_trial(members, leader, now)
        if server_on_trial is not None:
            self._is_steady = False
            self._search.try_near_node(server_on_trial, now)

    def _measure(self, server: str, now: int) -> None:
        if server not in self._measuring.values() and self._nearest.take_measurement(server, now):
            self._measuring[self._orders.connect(server)] = server

    def send_alone(self, request: object, arguments: Arguments, now: int) -> None:
        """Sends a request without cluster queries, which a subscribed connection would reject."""
        current = self._current
        assert current is not None
        if not current.in_flight:
            current.timer.start(now, may_hedge=self._may_hedge)
        current.in_flight.append(request)
        self._orders.send(current.number, arguments)

    def expect_silence(self, until: int) -> None:
        """Records that the node may hold the request just sent until this time."""
        assert self._current is not None
        self._current.timer.expect_silence(until)

    def forbid_hedging(self) -> None:
        """Turns hedging off until all replies have arrived. The last request cannot be retried."""
        assert self._current is not None
        self._current.timer.forbid_hedging()

    def send_last(self, requests: list[Arguments]) -> None:
        """Sends requests just before a `reset`, if there is a connection. No reply is awaited."""
        if self._current is not None and requests:
            self._orders.send_before_closing(self._current.number, requests)

    # ------------------------------------------------------------------ the driver's events

    def connected(self, number: int, now: int, login: Arguments, distance_us: int) -> None:
        """Handles a new connection. `login` is used unless the profile has one."""
        server = self._measuring.get(number) or self._search.server_of(number)
        if server is not None and distance_us:
            self._nearest.note_distance(server, distance_us, now)
        if number in self._measuring:
            self._measure(self._end_measurement(number), now)
        login = self.profile.login or login
        self._silence.connected(number, login)
        self._search.connected(number, login, self.profile, now)

    def _end_measurement(self, number: int) -> str:
        self._orders.close(number)
        return self._measuring.pop(number)

    def lost(self, number: int, now: int, reason: str, *, is_tls_problem: bool) -> Unanswered:
        """Handles a connection that has ended or could not be made."""
        connection = self._serving.get(number)
        if connection is None:
            if number in self._measuring:
                self._end_measurement(number)
            self._silence.lost(number)
            self._use(self._search.lost(number, reason, now, is_tls_problem=is_tls_problem), now)
            return ()
        if not connection.is_failed:  # otherwise a more precise reason is recorded already
            self.note_failure(connection.server, "the connection was lost", now)
        return self._close(connection, now)

    def progressed(self, number: int, now: int) -> None:
        """Records that bytes of a request or a reply have moved."""
        connection = self._serving.get(number)
        if connection is not None:
            connection.timer.bytes_moved(now)
        else:
            self._search.progressed(number, now)

    def delayed(self, duration_us: int) -> None:
        """Gives the connections that are being opened the time that the client has taken itself."""
        self._search.extend_deadlines(duration_us)
        self._silence.extend_deadlines(duration_us)

    def received(self, number: int, reply: ReceivedReply, now: int) -> Any:
        """Handles the next reply on a connection.

        Returns:
            The core's request that the reply answers; None if the reply was for the engine.
        """
        connection = self._serving.get(number)
        if connection is None:
            self._silence.received(number, reply, now)
            self._attempt_answered(number, reply, now)
            return None
        if not connection.in_flight:
            self._mark_failed(connection, "a reply without a request", now)
            return None
        request = connection.in_flight.popleft()
        connection.is_untested_leader = False
        if type(request) is ClusterQuery:
            self._query_answered(connection, request, reply, now)
            return None
        connection.timer.request_answered(now)
        if type(reply) is ErrorReply and meaning_of(reply.code) not in _OF_OUTAGES:
            self._follows_failure = False  # or a stream of such requests would starve writes
        return request

    def _query_answered(
        self, connection: _ServingConnection, query: ClusterQuery, reply: ReceivedReply, now: int
    ) -> None:
        connection.timer.query_answered(now)
        if query is IDENTITY_QUERY:
            if (objection := self._view.recheck_identity(reply)) is not None:
                self._mark_failed(connection, objection, now)
        elif query is DIRECT_QUERY:
            self._nearest.note_answer(connection.server, now, is_direct=reply == 1)
        elif query is LEADER_QUERY:
            leader = leader_in(reply)
            connection.knows_leader = leader is not None
            best = self._view.best_node(leader)
            should_move = self._view.learn_best_node(best, at=connection.server)
            if should_move and connection is self._current:
                self._is_steady = False
                self._search.connect_to_leader(now)  # the current node serves in the meantime
        elif self._view.learn_members(query, reply, at=connection.server):
            self.retire(connection.number, now)  # the node is no longer a member

    def _attempt_answered(self, number: int, reply: ReceivedReply, now: int) -> None:
        result = self._search.received(number, reply, now)
        if not isinstance(result, Candidate):
            self._use(result, now)
            return
        self._silence.note_handshake(result.handshake_us)
        if not result.is_hedge or self._current is None:
            self._use(self._search.consider(result, now), now)
        elif self._fail_connections_replaced_by(result, now):
            self._use(self._search.accept(result), now)
        else:
            self._search.decline(result)

    def _fail_connections_replaced_by(self, hedge: Candidate, now: int) -> bool:
        """Fails the silent connections that a hedged connection replaces.

        Returns:
            Whether the current connection is among them.
        """
        if hedge.is_removed:
            return False
        replaces_current = False
        for connection in self._serving.values():
            timer = connection.timer
            if connection.in_flight and timer.loses_to_hedge(hedge.server, hedge.leader, now):
                self._view.share_silence(connection.server, now)
                self._silence.double_delay()
                self._mark_silent(connection, now)
                replaces_current |= connection is self._current
        return replaces_current

    # ------------------------------------------------------------------ the core's reports

    def request_succeeded(self, now: int) -> None:
        """Records a reply that proves that the cluster serves."""
        self.pin.served_at, self.has_served = now, True
        self.node_answered(now)

    def node_answered(self, now: int, *, ends_outage: bool = True) -> None:
        """Records a reply that the node may have given without the rest of the cluster."""
        self._failures.note_answer(now, ends_outage=ends_outage)
        if self._is_steady:
            return
        self._silence.reset_delay()
        self._servers.request_succeeded()
        self._is_steady = (
            self._current is not None
            and len(self._serving) == 1
            and not self._failures.has_unchecked_failure  # so no connection is failed either
            and not self._search.has_attempts
            and not self._silence.has_probes
        )

    def request_refused(
        self, number: int, refusal: ErrorReply, now: int, *, may_resume: bool = False
    ) -> None:
        """Handles an error reply after which another node should be tried.

        With `may_resume`, the request is a write that the node may still be working on.
        """
        connection = self._serving[number]
        self._servers.mark_reachable(connection.server)
        if refusal.code == "NOTLEADER":
            self._servers.learn_leader(address_or_none(refusal.text), at=connection.server)
        elif may_resume and refusal.code == "UNKNOWN" and connection is self._current:
            self._servers.prefer_to_resume(connection.server)
        self._mark_failed(connection, str(refusal), now)

    def avoid_node(self, number: int, now: int) -> bool:
        """Records that a node lacks what the core needs; returns whether all others were tried.

        A node that another core has found silent counts as tried.
        """
        for server in self._view.silent_nodes(now):
            if server != self._serving[number].server:
                self._servers.avoid(server)
                self._servers.mark_unreachable(server)
        return self._servers.avoid(self._serving[number].server)

    def take_unread(self, number: int, refusal: ErrorReply, now: int) -> Unanswered:
        """Handles an error after which the node stops reading; returns the later requests."""
        connection = self._serving[number]
        unread = [each for each in connection.in_flight if not isinstance(each, ClusterQuery)]
        connection.in_flight.clear()
        self._mark_failed(connection, str(refusal), now)
        return unread

    def note_failure(self, server: str, failure: str, now: int) -> None:
        """Records a failure for error messages and warnings, without closing a connection."""
        self._failures.note_failure(server, failure, now)
        self._is_steady, self._follows_failure = False, True

    def note_profile(self, profile: Profile) -> None:
        """Records that the only request in progress has changed the state of its connection."""
        if profile.login != self.profile.login:
            self._view.user = profile.login[1] if len(profile.login) > 2 else b"default"
        self.profile = profile
        # All other connections still have the old profile. If the request's connection is
        # draining, that includes the current connection.
        self._search.cancel_attempts()
        if len(self._serving) > 1:
            self._resume_search(None)

    # ------------------------------------------------------------------ time and output

    def deadline(self, *, has_work: bool) -> int | None:
        """Returns when to call `wake` next. Without work, no new attempt is scheduled."""
        due = NEVER if self._is_steady else self._search.deadline(has_work=has_work)
        for connection in self._serving.values():
            if connection.in_flight and (at := self._silence.next_check_at(connection.timer)) < due:
                due = at
        return None if due == NEVER else due

    def wake(self, now: int) -> None:
        """Handles the timeouts that are due."""
        self._use(self._search.wake(now), now)
        for connection in self._serving.values():
            if connection.in_flight:
                self._check_silence(connection, now)

    def _check_silence(self, connection: _ServingConnection, now: int) -> None:
        verdict = self._silence.check(connection.timer, now)
        if verdict is SilenceVerdict.GIVE_UP:
            if connection.is_untested_leader:
                # A faulty network may pass the small handshake, and drop anything larger.
                self._servers.mark_leader_unreachable(connection.server)
            self._mark_silent(connection, now)
        elif verdict is SilenceVerdict.HEDGE:
            preferred = connection.timer.preferred_hedge()
            self._search.hedge(now, silent=connection.server, preferred=preferred)
        if self.is_connecting:
            self._is_steady = False

    def advance(self, now: int, *, has_work: bool) -> Unanswered:
        """Closes the connections that have failed or drained, and continues the search.

        Args:
            now: the time in microseconds.
            has_work: whether the core needs a connection.

        Returns:
            The unanswered requests of the closed connections.
        """
        if has_work and not self._had_work:
            self._failures.start_waiting(now)
        self._had_work = has_work
        if self._is_steady:
            return ()
        self._failures.check_outage(now, has_work=has_work)
        unanswered: list[Any] = []
        for connection in list(self._serving.values()):
            is_drained = connection is not self._current and not connection.in_flight
            if connection.is_failed or is_drained:
                unanswered += self._close(connection, now)
            elif connection is not self._current and not self._may_move:
                unanswered += self._remove(connection)  # or its pushes would count as replies
        self._silence.close_finished_probes()
        self._search.advance(now, has_work=has_work)
        return unanswered

    def take_denial(self, now: int) -> NotExecutedError | None:
        """Returns the error for all calls, once, if no node of its cluster accepts the client."""
        if self._serving or self._search.has_standby:
            return None
        return self._failures.take_denial(now)

    def take_ready(self, outcomes: list[CallOutcome]) -> ClerkReady:
        """Returns the driver's next actions, together with the outcomes of the core's calls."""
        return self._orders.take(outcomes)

    # ------------------------------------------------------------------ changing nodes

    def retire(self, number: int, now: int) -> None:
        """Lets a connection drain, so that further requests are sent on a new connection."""
        if self._serving[number] is self._current:
            self._resume_search(now)

    def leave_silent_node(self, now: int) -> None:
        """Fails the current connection, because other cores have found its node silent."""
        if self._current is not None:
            self._mark_silent(self._current, now)

    def spread(self, heartbeat: Heartbeat, now: int) -> None:
        """Lets a subscriber's next search start at the node that `heartbeats` chooses, if any."""
        self._view.adopt_members()
        near, servers = self._view.near_node, self._servers.usable
        if server := heartbeat.choose_node([near] if near in servers and near else servers, now):
            self._view.follows_leader = False
            self._servers.prefer(server)

    def move_to(self, server: str, now: int) -> Unanswered:
        """Closes all connections, and starts the next search at this node."""
        self._servers.suggest(server)
        return self.reset(now)

    def end_predecessor_links(self, now: int) -> Unanswered:
        """Closes the connections that served before `pin.generation` changed."""
        if self._view.is_outdated:  # another core has moved the pin
            self._view.forget_predecessor()
            self._search.cancel_attempts()
        unanswered: list[Any] = []
        for connection in list(self._serving.values()):
            unanswered += self._close(connection, now)
        return unanswered

    def reset(self, now: int, *, is_deserted: bool = False) -> Unanswered:
        """Closes all connections at once.

        The next search starts at the current node again, unless that node seems to be partitioned.
        Without this exception, callers that give up before a hedged connection can take over would
        meet the partitioned node each time. Nodes that have not answered at all are skipped too.

        A node that names a leader may still be far behind, or unable to send. So if the last caller
        has given up (`is_deserted`) before a reply came, the node stays only if it `has_served`.
        """
        for server in self._search.awaited_servers:
            self._view.share_failure(server)
        if (current := self._current) is not None:
            is_suspect = is_deserted and not self.has_served
            if current.in_flight and (is_suspect or not current.knows_leader):
                self._view.share_failure(current.server)
            else:
                self._servers.suggest(current.server)
            self._resume_search(now)
        unanswered: list[Any] = []
        for connection in list(self._serving.values()):
            unanswered += self._remove(connection)
        for number in list(self._measuring):
            self._end_measurement(number)
        self._search.cancel_attempts()
        self._silence.close_finished_probes()  # all of them, because their timers have stopped
        return unanswered

    def _use(self, chosen: ChosenNode | None, now: int) -> None:
        """Makes the node that the search has chosen, if any, the current one."""
        if chosen is not None:
            timer = ReplyTimer(chosen.server, self._settings.rested_timeout_us, now)
            connection = _ServingConnection(chosen, timer, now, self._settings.leader_check_us)
            self._current = self._serving[chosen.number] = connection
            self.has_served, self._follows_failure = chosen.is_leader, self._failures.count > 0

    def _resume_search(self, next_attempt_at: int | None) -> None:
        """Stops sending on the current connection, and lets the search find another."""
        self._current, self._is_steady = None, False
        self._search.resume(next_attempt_at)

    def _mark_silent(self, connection: _ServingConnection, now: int) -> None:
        self._servers.mark_unreachable(connection.server)
        self._mark_failed(connection, "no reply", now)

    def _mark_failed(self, connection: _ServingConnection, failure: str, now: int) -> None:
        connection.is_failed = True
        self._nearest.drop(connection.server, now)
        self._servers.mark_failed()
        self.note_failure(connection.server, failure, now)

    def _close(self, connection: _ServingConnection, now: int) -> Unanswered:
        """Closes a connection. Unless it was healthy and idle, that counts against its node."""
        if connection.is_failed or connection.in_flight:
            self._failures.note_cluster_missing(connection.server, now)
            self._view.share_failure(connection.server)
        if connection is self._current:
            self._resume_search(now + self._servers.next_wait_us())
        return self._remove(connection)

    def _remove(self, connection: _ServingConnection) -> Unanswered:
        del self._serving[connection.number]
        self._orders.close(connection.number)
        connection.timer.stop()
        return tuple(connection.in_flight)
