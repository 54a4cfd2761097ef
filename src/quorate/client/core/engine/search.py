"""The search for a node: the connection attempts of one core, and the choice among them.

An *attempt* is a connection that does not carry requests yet. It goes through these states, and may
fail or be cancelled in each:

    CONNECTING --> Handshake --> chosen
                       |           ^
                       +-> STANDBY-+

Any node can serve, so the first node that completes its handshake is chosen. The search does not
wait for a slow node: after `attempt_delay_us` without progress it tries the next node as well. Time
that the client itself takes does not count, because another attempt would only slow it down more.

Requests take one hop less through the leader. If the route follows the leader and a node names
another node as the leader, the search connects to the leader too. The first node is then on
*standby* for `leader_delay_us`, so that the leader can answer first. If the leader answers later,
it takes over at that time, if the route `may_move`.

If the process has a *near node* (see `nearest`), that node takes the leader's place in all of this.

The leader's address may be unreachable from here, and an application may create a core for each
request. So once a core has waited in vain, no search waits for that *missed leader* or connects to
it. A core that lives until its periodic leader query still tries it, while its node keeps serving.

After a Clerk's write has timed out at a node, that node is tried again before any other, because it
may still be working on the write. A large value takes long on a slow network link, and another node
would have to start over. The node is skipped if it no longer knows a leader.

`server_choice` decides the order of the nodes and the backoff between attempts.
"""

import enum
from typing import Final, NamedTuple

from quorate.client.core.engine.cluster_view import ClusterView
from quorate.client.core.engine.deadlines import NEVER
from quorate.client.core.engine.failures import FailureLog
from quorate.client.core.engine.handshake import (
    Handshake,
    HandshakeComplete,
    HandshakeFailed,
    HandshakeStage,
)
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.orders import DriverOrders
from quorate.client.core.engine.route import Profile, Route
from quorate.client.core.engine.server_choice import Purpose, ServerChoice
from quorate.client.core.errors import NotExecutedError, TlsError
from quorate.wire.resp_client import ReceivedReply

LOGIN_DELAY_US: Final = 2_500_000
"""A node may delay a login for this long, after wrong passwords from the same address."""
MAX_LEADER_DELAYS: Final = 5
"""If handshakes are slow, a node stays on standby for up to this many times `leader_delay_us`."""

_CLOSED_IN_HANDSHAKE: Final = (
    "it ended the connection without an answer; if this is a node's peer address, "
    "give the one for clients"
)


class _Waiting(enum.Enum):
    """The states of an attempt before and after its handshake."""

    CONNECTING = enum.auto()
    STANDBY = enum.auto()


class _Attempt:
    def __init__(self, number: int, server: str, purpose: Purpose, now: int, deadline: int) -> None:
        self.number = number
        self.server = server
        self.purpose = purpose
        self.started_at = now
        self.state: _Waiting | Handshake = _Waiting.CONNECTING
        self.deadline = deadline
        """When the attempt fails. A node on standby is chosen at this time instead."""
        self.awaited_leader: str | None = None
        """The leader that a node on standby has named."""


class Candidate(NamedTuple):
    """An attempt whose handshake is complete."""

    number: int
    server: str
    is_hedge: bool
    leader: str | None
    """The leader that the node has named."""
    is_removed: bool
    """Whether the node has answered that it is no longer a member."""
    handshake_us: int
    """How long connecting and the handshake have taken together."""


class ChosenNode(NamedTuple):
    """A connection that the search hands over. It must carry all further requests."""

    number: int
    server: str
    is_leader: bool
    """Whether the node was named as the leader, or is the near node that replaces it."""
    knows_leader: bool


class NodeSearch:
    """Owns the attempts of one core, from connecting until they are chosen or closed.

    The search is *active* while the core has no node to send requests to. Only then does it start
    attempts by itself and report their failures. Returning a `ChosenNode` makes the search
    inactive, and the owner calls `resume` when it stops using that node. An inactive search may
    still have attempts: one to the leader, and hedged connections.

    The driver's events may concern any connection of the core. Those of other owners are ignored.

    Invariants:

    - There is at most one attempt for each address.
    - At most one attempt is on standby, and only while the search is active.
    - After `received` has returned a `Candidate`, the owner's next call is `consider`, `accept` or
      `decline` for that candidate.
    """

    def __init__(
        self,
        route: Route,
        servers: ServerChoice,
        view: ClusterView,
        failures: FailureLog,
        orders: DriverOrders,
    ) -> None:
        self._route = route
        self._servers = servers
        self._view = view
        self._failures = failures
        self._orders = orders
        self._attempts: dict[int, _Attempt] = {}
        """The attempts in progress, by connection number."""
        self._is_active = True
        self._next_attempt_at = 0
        """When an active search starts its next attempt, provided that the core has work."""

    @property
    def has_attempts(self) -> bool:
        return bool(self._attempts)

    @property
    def has_standby(self) -> bool:
        return self._standby() is not None

    @property
    def awaited_servers(self) -> list[str]:
        """The nodes that an active search is waiting for."""
        if not self._is_active:
            return []
        attempts = self._attempts.values()
        return [each.server for each in attempts if each.state is not _Waiting.STANDBY]

    def server_of(self, number: int) -> str | None:
        """Returns the node of an attempt; None for a connection of another owner."""
        return self._attempts[number].server if number in self._attempts else None

    # ------------------------------------------------------------------ starting attempts

    def resume(self, next_attempt_at: int | None) -> None:
        """Makes the search active. With None, the time of the next attempt stays as it was."""
        self._is_active = True
        if next_attempt_at is not None:
            self._next_attempt_at = next_attempt_at

    def advance(self, now: int, *, has_work: bool) -> None:
        """Starts an attempt if one is due."""
        if not has_work:
            self._failures.forget_attempts()  # the next call may come much later
        elif self._is_active and now >= self._next_attempt_at:
            self._try_next_node(now)

    def connect_to_leader(self, now: int) -> None:
        """Connects to the leader that a node has just named, unless such an attempt exists."""
        if not any(attempt.purpose is Purpose.LEADER for attempt in self._attempts.values()):
            self._try_next_node(now)

    def try_near_node(self, server: str, now: int) -> None:
        """Connects to a follower on trial, which takes over if it becomes the near node."""
        self._connect(server, Purpose.LEADER, now)

    def hedge(self, now: int, *, silent: str, preferred: str | None) -> None:
        """Opens a hedged connection, if a node other than the silent one is available."""
        self._view.adopt_members()
        excluded = [silent, *[attempt.server for attempt in self._attempts.values()]]
        server = preferred
        if server is None or server in excluded:
            server = self._servers.take_hedge(excluded)
        if server is not None:
            self._connect(server, Purpose.HEDGE, now)

    def _try_next_node(self, now: int) -> None:
        self._next_attempt_at = now + self._route.settings.attempt_delay_us
        self._view.adopt_choice()
        choice = self._servers.take_next({attempt.server for attempt in self._attempts.values()})
        if choice is not None:
            self._connect(choice[0], choice[1], now)

    def _connect(self, server: str, purpose: Purpose, now: int) -> None:
        number = self._orders.connect(server)
        deadline = now + self._route.settings.connect_timeout_us
        self._attempts[number] = _Attempt(number, server, purpose, now, deadline)

    # ------------------------------------------------------------------ the driver's events

    def connected(self, number: int, login: Arguments, profile: Profile, now: int) -> None:
        """Starts the handshake of an attempt."""
        attempt = self._attempts.get(number)
        if attempt is None or attempt.state is not _Waiting.CONNECTING:
            return
        setup = [login, *profile.commands()] if login else profile.commands()
        handshake = Handshake(attempt.server, setup, self._route, self._view)
        timeout_us = self._route.settings.connect_timeout_us + (LOGIN_DELAY_US if login else 0)
        attempt.state, attempt.deadline = handshake, now + timeout_us
        self._orders.send_all(number, handshake.requests())

    def progressed(self, number: int, now: int) -> None:
        """Postpones the next attempt, because this one's node is answering, as in TLS."""
        if number in self._attempts:
            delay_us = self._route.settings.attempt_delay_us
            self._next_attempt_at = max(self._next_attempt_at, now + delay_us)

    def received(
        self, number: int, reply: ReceivedReply, now: int
    ) -> Candidate | ChosenNode | None:
        """Handles a reply to a handshake.

        Returns:
            A `Candidate` if the reply completes the handshake. A `ChosenNode` if the handshake with
            the leader has failed, so that the node on standby is chosen.
        """
        attempt = self._attempts.get(number)
        if attempt is None or not isinstance(handshake := attempt.state, Handshake):
            return None
        stage, generation = handshake.stage, self._route.pin.generation
        if stage is HandshakeStage.ROUTING:
            self._servers.mark_reachable(attempt.server)
        event = handshake.received(reply, now)
        chosen = None
        if isinstance(event, HandshakeComplete):
            return Candidate(
                number=number,
                server=attempt.server,
                is_hedge=attempt.purpose is Purpose.HEDGE,
                leader=event.leader,
                is_removed=event.is_removed,
                handshake_us=now - attempt.started_at,
            )
        if isinstance(event, HandshakeFailed):
            chosen = self._fail(attempt, event.reason, event.rejection, now)
        if stage is HandshakeStage.IDENTITY and self._route.pin.generation != generation:
            # The client has switched to this node's cluster. Other attempts may lead to the old
            # cluster, and may have passed their identity check already.
            self._view.forget_predecessor()
            self.cancel_attempts(keep=number)
        return chosen

    def lost(
        self, number: int, reason: str, now: int, *, is_tls_problem: bool
    ) -> ChosenNode | None:
        """Handles a connection that has ended or could not be made."""
        attempt = self._attempts.get(number)
        if attempt is None:
            return None
        if not reason:
            is_in_handshake = isinstance(attempt.state, Handshake)
            reason = _CLOSED_IN_HANDSHAKE if is_in_handshake else "no connection"
        rejection = TlsError(f"{attempt.server}: {reason}") if is_tls_problem else None
        return self._fail(attempt, reason, rejection, now)

    def extend_deadlines(self, duration_us: int) -> None:
        """Waits this much longer for the attempts in progress, before failing or adding one."""
        unanswered = [
            each for each in self._attempts.values() if each.state is not _Waiting.STANDBY
        ]
        for attempt in unanswered:
            attempt.deadline += duration_us
        if unanswered:
            self._next_attempt_at += duration_us

    def deadline(self, *, has_work: bool) -> int:
        """Returns when the search needs `wake` and `advance` next; `NEVER` if it does not."""
        due = self._next_attempt_at if has_work and self._is_active else NEVER
        for attempt in self._attempts.values():
            due = min(due, attempt.deadline)
        return due

    def wake(self, now: int) -> ChosenNode | None:
        """Ends the attempts whose deadline has come."""
        chosen = None
        for attempt in list(self._attempts.values()):
            if now < attempt.deadline or attempt.number not in self._attempts:
                continue
            if attempt.state is _Waiting.STANDBY:
                chosen = self._choose_standby(attempt)
            else:
                self._route.cluster.timed_out_at[attempt.server] = now
                reason = "no answer to the attempt to connect"
                chosen = self._fail(attempt, reason, None, now) or chosen
        return chosen

    # ------------------------------------------------------------------ choosing a node

    def consider(self, candidate: Candidate, now: int) -> ChosenNode | None:
        """Chooses the candidate, puts it on standby, or closes it."""
        attempt, standby = self._attempts[candidate.number], self._standby()
        is_partitioned = attempt.purpose is Purpose.RESUME and candidate.leader is None
        if candidate.is_removed or is_partitioned:
            self._close(attempt)
            self._failures.note_cluster_missing(attempt.server, now)
            self._next_attempt_at = now + self._servers.next_wait_us()
            return None
        best = self._view.best_node(candidate.leader)
        leads = best == candidate.server
        if leads:
            attempt.purpose = Purpose.LEADER
        if self._is_active and standby is None:
            is_missed = not leads and best == self._route.cluster.missed_leader
            if not is_missed and self._view.learn_best_node(best, at=candidate.server):
                self._stand_by(attempt, candidate, best, now)
                return None
            return self.accept(candidate)
        if leads:
            return self.accept(candidate)
        # Follow only one redirection, or two nodes that name each other would cause a loop.
        self._close(attempt)
        if standby is None:
            return None
        self._servers.mark_untried(attempt.server)
        return self._choose_standby(standby) if attempt.purpose is Purpose.LEADER else None

    def accept(self, candidate: Candidate) -> ChosenNode:
        """Chooses the candidate, whichever leader it has named."""
        return self._choose(
            self._attempts[candidate.number], knows_leader=candidate.leader is not None
        )

    def decline(self, candidate: Candidate) -> None:
        """Closes a candidate that is not needed. This does not count as a failure of its node."""
        self._close(self._attempts[candidate.number])

    def _standby(self) -> _Attempt | None:
        for attempt in self._attempts.values():
            if attempt.state is _Waiting.STANDBY:
                return attempt
        return None

    def _stand_by(
        self, attempt: _Attempt, candidate: Candidate, best: str | None, now: int
    ) -> None:
        attempt.state, attempt.awaited_leader = _Waiting.STANDBY, best
        attempt.purpose = Purpose.ROUND_ROBIN  # even if another node has named it as the leader
        # A slow network link or a busy client delays the leader's handshake as much as this one.
        delay_us = self._route.settings.leader_delay_us
        delay_us = min(max(delay_us, 2 * candidate.handshake_us), MAX_LEADER_DELAYS * delay_us)
        attempt.deadline = now + delay_us
        self.connect_to_leader(now)
        self._next_attempt_at = max(self._next_attempt_at, attempt.deadline)

    def _choose_standby(self, standby: _Attempt) -> ChosenNode:
        self._route.cluster.missed_leader = standby.awaited_leader
        return self._choose(standby, knows_leader=True)

    def _choose(self, chosen: _Attempt, *, knows_leader: bool) -> ChosenNode:
        """Hands a connection over, and closes the attempts that are no longer needed."""
        del self._attempts[chosen.number]
        self._is_active = False
        is_leader = chosen.purpose is Purpose.LEADER
        self._view.share_choice(chosen.server, is_leader=is_leader)
        self._failures.forget_attempts()
        awaits_leader = chosen.state is _Waiting.STANDBY and self._route.may_move
        for attempt in list(self._attempts.values()):
            if awaits_leader and attempt.purpose is Purpose.LEADER:
                continue  # the leader takes over when it has answered
            if attempt.state is not _Waiting.STANDBY:
                self._servers.mark_untried(attempt.server)
                if attempt.number < chosen.number:  # it started earlier, and is still not done
                    self._servers.mark_unreachable(attempt.server)
            self._close(attempt)
        return ChosenNode(chosen.number, chosen.server, is_leader, knows_leader)

    # ------------------------------------------------------------------ ending attempts

    def cancel_attempts(self, *, keep: int | None = None) -> None:
        """Closes all attempts except the one numbered `keep`, without counting them as failures."""
        if (standby := self._standby()) is not None:  # the next caller may be just as impatient
            self._route.cluster.missed_leader = standby.awaited_leader
        for attempt in list(self._attempts.values()):
            if attempt.number != keep:
                self._close(attempt)

    def cancel_moves(self) -> None:
        """Closes the attempts that would replace a node that works."""
        for attempt in list(self._attempts.values()):
            if attempt.purpose is Purpose.LEADER and not self._is_active:
                self._close(attempt)

    def _fail(
        self, attempt: _Attempt, reason: str, rejection: NotExecutedError | None, now: int
    ) -> ChosenNode | None:
        """Closes a failed attempt. If it led to the leader, the node on standby is chosen."""
        server = attempt.server
        self._close(attempt)
        if rejection is None:
            self._failures.note_cluster_missing(server, now)
            self._route.cluster.nearest.drop(server, now)
        if attempt.purpose is Purpose.LEADER:
            self._servers.mark_leader_unreachable(server)
        self._servers.mark_unreachable(server)
        if not self._is_active:
            return None
        if attempt.purpose is Purpose.LEADER and (standby := self._standby()) is not None:
            return self._choose_standby(standby)
        self._failures.note_failure(server, reason, now)
        # An address that the nodes have announced may lead to an unrelated server from this
        # machine. So a rejection there does not prove that the cluster rejects the client.
        is_learned = self._view.needs_batches and server not in self._servers.seeds
        if is_learned and not isinstance(rejection, TlsError):
            rejection = None
        self._failures.note_failed_attempt(server, rejection)
        self._next_attempt_at = now + self._servers.next_wait_us()
        return None

    def _close(self, attempt: _Attempt) -> None:
        del self._attempts[attempt.number]
        self._orders.close(attempt.number)
