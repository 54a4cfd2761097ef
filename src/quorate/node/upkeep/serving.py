"""Detects when a node cannot serve, and moves its clients to other nodes.

**Rejecting requests** (`Serving`). A node that was removed or is quarantined rejects all requests
that need the cluster. So does a follower that does not forward.

**Detecting an outage** (`ServingWatch`). A node may be unable to serve for longer than an election
would explain. Knowing a leader proves nothing, since the node's own messages may be lost, or the
node may be far behind. So the node tests itself with a *probe*, which is a linearizable read. It
probes only when one of the following has lasted for a while: a request is waiting, the node lacks
a leader or a usable state, or the leader's reports arrive late. If the probe takes too long, the
node is *unconfirmed* until the probe succeeds.

A slow probe is tolerated while the node makes progress, but not once the node is far behind
(`replica.pace`). That check does not depend on requests, because subscribers, caching clients and
blocked clients send none.

**Shedding clients** (`Shedding`). Most clients choose a node only when they connect, and keep the
connection whatever errors they get. So when the node stops serving, it closes each existing
connection. It first waits until all of that connection's commands are answered, because many
clients retry unanswered commands.

A client may reconnect before its load balancer has noticed the problem. So a newer connection is
also closed if it still sends data commands after a grace period. Connections that only monitor the
node stay open.
"""

from typing import Final

from quorate.kv.definitions.definition import Definition
from quorate.node.calls.replies import REMOVED, encode_not_leader, encode_quarantined
from quorate.node.calls.traits import Trait
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection
from quorate.node.definitions.node_command import needs_cluster
from quorate.node.definitions.parser import Parser
from quorate.node.monitoring.overview import Overview
from quorate.node.monitoring.serving_state import UNCONFIRMED
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.status import Quarantine
from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.deadlines import earliest
from quorate.replica.outcomes import Completed, ReadAnswered, ReadReady, Report
from quorate.wire.resp_reply import encode_error

CHECK_PERIOD_US: Final = 100_000
ELECTION_TIMEOUTS: Final = 4
"""An election can take this many timeouts: up to two to start, and two more after a split vote."""

LOADING: Final = encode_error("LOADING", "this node cannot serve now: the command was not executed")
GRACE_US: Final = 1_000_000
"""A connection opened during shedding is closed after a data command once it is this old."""
UNCONFIRMED_GRACE_US: Final = 15_000_000
"""Replaces `GRACE_US` while reads time out: all nodes may be down, and reconnecting is useless."""


def patience_us(parts: NodeParts) -> int:
    """Returns the longest wait that a command's timeout or an election explains."""
    election_us = ELECTION_TIMEOUTS * parts.settings.raft.election_timeout_us
    return max(parts.limits.command_timeout_us, election_us)


class Serving(NodePart):
    """Decides for each pass whether requests are submitted, wait or are rejected."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._overview = parts.get(Overview)
        self.state = self._overview.serving
        self._replica = parts.replica
        self._raft = parts.replica.raft
        self._forwards = parts.settings.raft.forwarding
        self.may_shed = parts.service.has_keys and self._forwards
        """Whether clients can be shed. An application that embeds the node cannot move."""
        self.is_class_stopped = False
        """Whether no other node serves either, so that clients should not try them."""
        self._named_leader: tuple[NodeId | None, Configuration] | None = None  # in `_not_leader`
        self._not_leader = b""
        self._is_leaving = False
        self._cannot_commit_at: int | None = None
        self._election_us = ELECTION_TIMEOUTS * parts.settings.raft.election_timeout_us
        self._election_ends_at: int | None = None  # while there is no leader

    def mark_removed(self) -> None:
        self.state.was_removed = True
        self.update_shedding()

    def quarantine(self, cause: str, now: int, *, awaits_adoption: bool = False) -> None:
        """Starts a quarantine for the driver to save, unless the node is already quarantined."""
        if self.state.quarantine is None:
            quarantine = Quarantine(cause, self.parts.info.read_wall_clock_ms(), awaits_adoption)
            if awaits_adoption:  # a replay after a restart would not give this state again
                self._replica.request_snapshot()
            self.parts.turn.quarantine = quarantine
            self.enter_quarantine(quarantine, now)

    def enter_quarantine(self, quarantine: Quarantine, now: int) -> None:
        self.state.quarantine = quarantine
        self._replica.quarantine()
        self.parts.turn.outage_error = encode_quarantined(quarantine, is_final=False)
        for part in self.parts.in_order:
            part.withhold_data(now)
        self.update_shedding()

    def update_shedding(self) -> None:
        """Begins or ends the shedding of clients, after a change of `state`."""
        if self.may_shed:
            reason = self.state.reason_not_to_serve
            self.parts.turn.is_shedding = bool(reason)
            self.parts.get(Shedding).set_reason(reason)
            self.parts.get(Parser).is_level_current = not reason

    def leave(self) -> None:
        self._is_leaving = True

    def advance(self, turn: Turn) -> None:
        raft, state = self._raft, self.state
        has_leader = raft.is_leader or (self._forwards and raft.leader is not None)
        turn.can_submit = (
            turn.has_version and turn.ends_batch and has_leader and self._replica.has_room
        )
        turn.outage_error = self._outage_error()
        if has_leader:
            turn.lacks_majority, self._election_ends_at = raft.is_cut_off, None
        elif self._election_ends_at is None:
            self._election_ends_at = turn.now + self._election_us
        elif turn.now >= self._election_ends_at:
            turn.lacks_majority = True
        if state.was_removed:  # it can still answer the commands that it has forwarded
            turn.finishes_begun = raft.leader is not None and state.quarantine is None
        if self._is_leaving:
            if has_leader:
                self._cannot_commit_at = None
            elif self._cannot_commit_at is None:
                self._cannot_commit_at = turn.now + self.parts.settings.raft.election_timeout_us
            due = self._cannot_commit_at
            turn.cannot_commit = due is not None and turn.now >= due

    def deadline(self, _now: int) -> int | None:
        due = self._cannot_commit_at
        if not self.parts.turn.lacks_majority:
            due = earliest(due, self._election_ends_at)
        return None if due is None or self.parts.are_idle() else due

    def _outage_error(self) -> bytes | None:
        """Returns the answer to requests that this node cannot serve; None if it can."""
        if self.state.was_removed:
            return REMOVED
        if self.state.quarantine is not None:
            return encode_quarantined(self.state.quarantine, is_final=self.is_class_stopped)
        if self._forwards or self._raft.is_leader:
            return None
        leader = self._raft.leader, self._raft.configuration
        if leader != self._named_leader:
            self._named_leader = leader
            self._not_leader = encode_not_leader(self._overview.leader_address)
        return self._not_leader


class ServingWatch(NodePart):
    """Sets `is_unconfirmed` and `is_far_behind`. It sleeps on a node that never sheds clients."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._replica = parts.replica
        self._serving = parts.get(Serving)
        self._state = self._serving.state
        command_timeout_us = parts.limits.command_timeout_us
        self._timeout_us = patience_us(parts)
        self._probe_us = command_timeout_us // 2  # probe before a timeout removes the request
        self._probe = 0  # the ticket of the read under way
        self._check_at = 0  # while there is a leader, nothing is checked before this time
        self._doubted_at: int | None = None
        self._served_at = 0
        self._probed_at = 0
        self._fails_at = 0
        if not self._serving.may_shed:
            self.sleep()

    def advance(self, turn: Turn) -> None:
        now, replica = turn.now, self._replica
        if now < self._check_at and replica.raft.leader is not None:
            return
        self._state.is_far_behind = replica.pace.is_far_behind
        due = self._check(now)
        self.set_timer(due)
        self._check_at = min(now + CHECK_PERIOD_US, due or now + CHECK_PERIOD_US)
        self._serving.update_shedding()

    def _check(self, now: int) -> int | None:
        """Updates `is_unconfirmed`; returns when to check again even if nothing else happens."""
        if self._state.is_unconfirmed:
            return None
        if self._is_merely_busy(now):
            self._served_at, self._doubted_at = now, None
            self._fails_at = now + self._timeout_us
            return None
        if not self._probe:
            return self._probe_if_due(now)
        self._state.is_unconfirmed = now >= self._fails_at
        return None if now >= self._fails_at else self._fails_at

    def screen_reports(self, reports: list[Report], now: int) -> list[Report]:
        """Records progress during a probe, and delivers the probe's report ahead of others."""
        if not self._probe:
            return reports
        for report in reports:
            if report.ticket == self._probe:
                self.parts.tickets.deliver(report, now)
                return [other for other in reports if other is not report]
        if any(isinstance(each, Completed | ReadAnswered | ReadReady) for each in reports):
            # The node is slow, but serves: the read gets as much time as a client's.
            self._fails_at = max(self._fails_at, self._probed_at + self._timeout_us)
        return reports

    def take_report(self, _report: Report, now: int) -> None:
        self._probe, self._doubted_at, self._state.is_unconfirmed = 0, None, False
        self._served_at = self._check_at = now
        self._replica.pace.note_confirmed_read()

    def _probe_if_due(self, now: int) -> int | None:
        oldest: int | None = None
        for part in self.parts.in_order:
            oldest = earliest(oldest, part.waiting_since())
        since = None if oldest is None else max(oldest, self._served_at)
        if self._lacks_leader_or_state or self._replica.pace.are_reports_late:
            since = min(each for each in (since, self._doubted_at, now) if each is not None)
        self._doubted_at = since
        if since is None:
            return None
        if now < since + self._probe_us:
            return since + self._probe_us
        self._probe, self._probed_at = self.parts.tickets.issue(self), now
        self._replica.read(self._probe, None)
        self.parts.turn.has_new_reads = True
        # If the process was paused, `since` may be long ago, but the read still needs time.
        self._fails_at = max(since + self._timeout_us, now + self._timeout_us // 3)
        return self._fails_at

    @property
    def _lacks_leader_or_state(self) -> bool:
        raft = self._replica.raft
        lacks_state = raft.snapshot_is_lost or raft.receiving is not None
        return raft.leader is None or lacks_state or self._replica.is_restoring

    def _is_merely_busy(self, now: int) -> bool:
        """Whether a long command or a large value delays everything, as on any other node."""
        replica = self._replica
        if replica.pace.are_reports_late and not replica.pace.had_long_stall(now):
            return False
        if replica.is_working(now) or replica.raft.handles_large_entry:
            return True
        is_moving = replica.moved_at is not None and now < replica.moved_at + self._probe_us
        return is_moving and not self._lacks_leader_or_state


class Shedding(NodePart):
    """Sheds the clients of one node. It sleeps while the node serves."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.reason = ""
        """Why the node cannot serve. Unless it is empty, call `note_command` for each command."""
        self._connections = parts.get(ConnectionTable).by_id
        self._leaving = parts.get(ConnectionTable).shed
        self._uses_loading = parts.limits.sheds_with_loading
        self._never_rejected: set[int] = set()
        self.sleep()

    def set_reason(self, reason: str) -> None:
        """Sheds clients for as long as the reason is not empty."""
        if bool(reason) != bool(self.reason):
            if reason:
                self._leaving.update(self._connections)
                self.wake()
            else:
                self._leaving.clear()
                self.sleep()
            self._never_rejected = set(self._leaving)
        self.reason = reason

    def forget(self, connection: Connection, _now: int) -> None:
        self._leaving.pop(connection.id, None)
        self._never_rejected.discard(connection.id)

    def end_turn(self, _turn: Turn) -> None:
        idle = [each for each in self._leaving.values() if each.is_idle and not _is_sending(each)]
        for connection in idle:
            del self._leaving[connection.id]
            if not _observes_node(connection):
                connection.end_input()

    def note_command(self, connection: Connection, command: Definition, now: int) -> bool:
        """Records a command; returns whether to reply `LOADING` and close its connection.

        Quorate's own clients, which start with a Quorate-specific command, never get `LOADING`.
        They switch nodes by themselves, and would pass an unfamiliar error on to the application.
        """
        if command.group == "quorate":
            self._never_rejected.add(connection.id)
        if not needs_cluster(command):
            return False
        grace_us = UNCONFIRMED_GRACE_US if self.reason == UNCONFIRMED else GRACE_US
        if now >= connection.opened_at + grace_us:
            self._leaving[connection.id] = connection
        return self._uses_loading and self.may_reject(connection)

    def may_reject(self, connection: Connection) -> bool:
        """Whether a connection may get an error that makes clients retry their commands."""
        return bool(self.reason) and connection.id not in self._never_rejected


def _observes_node(connection: Connection) -> bool:
    return connection.command is not None and Trait.OBSERVES_NODE in connection.command.traits


def _is_sending(connection: Connection) -> bool:
    """Whether a part of a request has arrived, perhaps in the middle of a pipeline."""
    return connection.parser.kept_bytes > 0
