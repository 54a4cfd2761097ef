"""The clients' connections of one node: bytes in, replies out, in the order of each connection.

The driver and the node see only the gateway. It connects the parts, and calls them in order in each
turn. A request arrives through `OpenConnections`, passes the `Dispatcher`, then `PendingRequests`
if it needs other nodes, and its reply leaves through the `Responder`.
"""

from collections import deque
from functools import partial

from quorate.kv.data.events.records import WorkMeasured
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.reads import Query
from quorate.node.auth.admin_setter import AdminSetter
from quorate.node.auth.login_watch import LoginWatch
from quorate.node.authorizer import Authorizer
from quorate.node.backup_jobs import BackupResult
from quorate.node.backups import Backups
from quorate.node.blocking.clients import BlockedClients
from quorate.node.calls.requests import Request
from quorate.node.commands.catalogue import COMMAND_TABLE
from quorate.node.commands.context import NodeParts
from quorate.node.commands.operators import OPERATOR_TABLE
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.wait_list import WaitList
from quorate.node.dispatcher import Dispatcher
from quorate.node.limits import NodeLimits
from quorate.node.listeners import EventListeners
from quorate.node.local.calls import LocalCalls
from quorate.node.local.commands import LocalCommands
from quorate.node.messages.broker import Broker
from quorate.node.monitoring.meter import Meter
from quorate.node.open_connections import OpenConnections
from quorate.node.parsing.parser import Parser
from quorate.node.ready import GatewayReady
from quorate.node.requests.own_session import OwnSession
from quorate.node.requests.pending import PendingRequests
from quorate.node.requests.read_queue import ReadQueue
from quorate.node.requests.timeouts import Timeouts
from quorate.node.requests.user_reads import UserReads
from quorate.node.responder import Responder
from quorate.node.tracking.trackers import Trackers
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply, Reply
from quorate.raft.deadlines import earliest
from quorate.replica.outcomes import ReadReady, Report
from quorate.replica.replica import Replica
from quorate.slices import Slicer, SliceTimer


class Gateway:
    """The connections of one node.

    Args:
        replica: executes requests.
        own_session: carries the writes of plain connections.
        node: the other parts of the node, which commands use.
        timer: decides where slices end.
        has_keys: whether the replica is the key/value table. If not, only operators are served.

    Attributes:
        clients: opens and closes connections, and takes their input.
        meter: measures the node's commands.
        node_writes: takes the writes of the node that are never abandoned.
        listeners: the clients that wait for what others write.
        shedding: moves clients to other nodes while this one cannot serve.
    """

    def __init__(
        self,
        replica: Replica[Query, Reply],
        own_session: OwnSession,
        node: NodeParts,
        limits: NodeLimits,
        timer: SliceTimer | None = None,
        *,
        has_keys: bool = True,
    ) -> None:
        self._replica = replica
        self._own_session = own_session
        self._node = node
        self.meter: Meter = node.meter
        self._traffic = node.meter.client_traffic
        self._monitors = node.meter.monitors
        self._limits = limits
        self._parser = Parser(COMMAND_TABLE if has_keys else OPERATOR_TABLE, limits)
        self._memory = ClientMemory(limits)
        self._pushes = self._memory.pushes
        self._connections: dict[int, Connection] = {}
        self._active: dict[int, Connection] = {}  # those that can make progress now
        self._reads = ReadQueue(replica, self._memory, self._active, has_keys=has_keys)
        self._reports: deque[Report] = deque()
        self._reported_at = 0
        self._reporter = Slicer(timer)  # the reply to a write may take long to encode
        self._pending = PendingRequests(replica, own_session, limits, self._memory)
        self.node_writes = self._pending.node_writes
        self._timeouts = Timeouts(self._pending, replica, limits)
        self._known = node.logins.known
        self._waits = WaitList()
        self._user_reads = UserReads(self._pending, self._waits, replica.raft)
        self._authorizer = Authorizer(
            node.logins,
            self._parser,
            replica.raft,
            limits,
            waits=self._waits,
            user_reads=self._user_reads,
        )
        self._backups = Backups(replica, self._waits)
        self.listeners = self._new_listeners(own_session.process)
        self._login_watch = LoginWatch(node.logins, self._connections)
        self._admin_setter = AdminSetter(self._known, self._pending, limits)
        self._dispatcher = Dispatcher(
            node,
            parser=self._parser,
            authorizer=self._authorizer,
            waits=self._waits,
            pending=self._pending,
            backups=self._backups,
            listeners=self.listeners,
            memory=self._memory,
            connections=self._connections,
        )
        self._responder = Responder(
            self._active,
            self._dispatcher,
            self._pending,
            self._reads,
            self._waits,
            self._memory,
            self._connections,
        )
        self.shedding = self._dispatcher.shedding
        self.clients = OpenConnections(
            node,
            self._connections,
            self._active,
            parser=self._parser,
            authorizer=self._authorizer,
            dispatcher=self._dispatcher,
            waits=self._waits,
            pending=self._pending,
            reads=self._reads,
            listeners=self.listeners,
            memory=self._memory,
            login_watch=self._login_watch,
        )

    def _new_listeners(self, process: bytes) -> EventListeners:
        node, interest = self._node, KeyInterest()
        limits = self._limits.at_level(Since.MESSAGES)  # earlier levels have no such clients
        blocked = BlockedClients(
            self._replica,
            serving=node.overview.serving,
            statistics=node.statistics,
            parser=self._parser,
            authorizer=self._authorizer,
            waits=self._waits,
            pending=self._pending,
            interest=interest,
        )
        broker = Broker(
            self._replica,
            node.overview,
            node.meter,
            self._known,
            limits,
            process=process,
            pending=self._pending,
            waits=self._waits,
            pushes=self._pushes,
        )
        trackers = Trackers(self._connections, interest, limits.tracking_bytes)
        return EventListeners(interest, blocked, broker, trackers)

    # ------------------------------------------------------------------ the state of the node

    @property
    def connections(self) -> int:
        """How many clients are connected."""
        return len(self._connections)

    @property
    def level(self) -> int:
        """The cluster's feature level, which decides how requests are parsed."""
        return self._parser.level

    @level.setter
    def level(self, level: int) -> None:
        if level != self._parser.level:
            self._parser.set_level(level)
            self._timeouts.extends_deadlines = level >= Since.LARGE_VALUES
            for connection in self._connections.values():
                connection.parser.large_limits = self._parser.large_limits
                connection.state.is_trusted = False

    def set_obstacle(self, obstacle: str) -> None:
        """Notes why the node cannot serve; empty if it can."""
        self.shedding.set_reason(obstacle)
        self._parser.is_level_current = not obstacle

    def restarted(self, now: int) -> None:
        """Notes that the node has run before, so that clients may send their writes again."""
        self._dispatcher.retry_notice.restarted(now)

    def leave(self) -> None:
        """Closes blocked clients and extends no deadline any more: the node is shutting down."""
        self._pending.leave()
        self.listeners.blocked.close_all()

    @property
    def waiting_since(self) -> int | None:
        """When the timeout of the oldest request began; None if everything is answered."""
        return earliest(self._timeouts.waiting_since, self.listeners.blocked.waiting_since)

    def withhold_data(self, refusal: bytes, now: int) -> None:
        """Stops sending data from the state to clients. Pass the refusal to `advance` too.

        Waiting requests get the refusal, or `UNKNOWN` if they were submitted. A reply that is
        already computed cannot be withdrawn, so its connection is closed.
        """
        is_reporting = self._reporter.is_paused  # some of its replies exist already
        self._dispatcher.killed += [
            connection.id
            for connection in self._connections.values()
            if connection.has_replies_under_way
            or self._backups.is_sent_to(connection)
            or (is_reporting and not connection.is_idle)
        ]
        self._authorizer.refusal = refusal
        if not is_reporting:
            self._timeouts.expire(now, refusal=refusal, finishes_begun=False, cannot_commit=False)

    @property
    def is_idle(self) -> bool:
        """Whether every request is answered and every reply was passed to the driver."""
        if self._active or self._reporter.is_paused or self._pending.unanswered:
            return False
        if self._reads.needs_state or self._reads.wanting_room or self.node_writes.unanswered:
            return False
        return not any(connection.unread for connection in self._connections.values())

    # ------------------------------------------------------------------ requests

    def add_request(self, connection_id: int, request: Request, *, size: int, now: int) -> None:
        """Handles a request of a client in this process, which takes up `size` bytes."""
        connection = self._connections[connection_id]
        self._pending.begin_chunk()
        self._pending.add(connection, request, size=size, now=now)

    def new_local_calls(self) -> LocalCalls:
        """Returns the part that takes the calls of a program in which this node is embedded."""
        commands = LocalCommands(self._own_session, self._pending.no_client(), self._limits)
        return LocalCalls(self._replica, commands)

    def write_first(self, command: bytes, now: int) -> ReplySlot:
        """Handles a write of the node itself, ahead of the writes that wait to be submitted."""
        return self._pending.add_first(command, now)

    # ------------------------------------------------------------------ the driver's turn

    def begin_turn(self) -> None:
        """Notes that the driver has sent all replies, except those reported by `client_unsent`."""
        self._memory.begin_turn()
        self._node.begin_turn()
        self._reads.begin_turn()
        if self._reporter.is_paused:
            self._reporter.begin_slice()  # a paused job has used up the first one
            self._reporter.resume()

    def end_turn(self, ready: GatewayReady, now: int) -> None:
        """Gives the driver the answered requests, to measure when it sends the replies."""
        if self.shedding.leaving:
            for connection in self.shedding.take_idle():
                self.clients.finish_connection(connection.id)
        for _, data in ready.replies:
            self._traffic.add_output(len(data), now)
        answers = self.meter.answers
        if answers.slots:
            ready.answered, answers.slots = answers.slots, []

    def take_reports(self, reports: list[Report], now: int) -> None:
        """Handles the reports of the replica, over several turns if replies are large."""
        if self.listeners.trackers.is_used:
            reports = self._behind_invalidations(reports, now)
        self._reports.extend(reports)
        self._reported_at = now
        if not self._reporter.is_paused:
            self._reporter.run(self._take_queued_reports)

    def _behind_invalidations(self, reports: list[Report], now: int) -> list[Report]:
        """Sends invalidations, and defers reads while some remain. Returns the other reports."""
        trackers = self.listeners.trackers
        trackers.send_collected()
        if not trackers.fan_out.has_work:
            return reports
        for report in reports:
            if isinstance(report, ReadReady):
                trackers.fan_out.defer(partial(self.take_report, report, now))
        return [report for report in reports if not isinstance(report, ReadReady)]

    def _take_queued_reports(self) -> None:
        while self._reports:
            self.take_report(self._reports.popleft(), self._reported_at)

    def stop(self) -> None:
        """Cancels the paused work, because the node has stopped."""
        self._reporter.cancel()

    def take_report(self, report: Report, now: int) -> None:
        """Handles the outcome of an operation or a read."""
        user_reads, barriers = self._user_reads.waiting, self.listeners.broker.barriers
        groups = self.listeners.blocked.groups
        if user_reads and report.ticket in user_reads:
            self._known.mark_caught_up()
            self._user_reads.read_ready(report.ticket)
        elif barriers and report.ticket in barriers:
            self.listeners.broker.barrier_reached(report.ticket)
        elif groups.waiting and report.ticket in groups.waiting:
            groups.confirm(report.ticket)
        else:
            self._pending.take_report(report, now)

    def work_measured(self, event: WorkMeasured) -> None:
        """Updates the estimated cost of a write that may be slow."""
        self._pending.slow_writes.add_run(event.cost_key, event.steps)

    def relay_answered(self, ticket: int, reply: Reply) -> None:
        """Handles another member's reply to a command of `GatewayReady.relays`."""
        self._pending.relay_answered(ticket, reply)

    def backup_job_done(self, result: BackupResult) -> None:
        """Handles the result of one of `GatewayReady.backup_jobs`."""
        self._backups.take_result(result)

    def advance(
        self,
        ready: GatewayReady,
        now: int,
        *,
        can_submit: bool,
        ends_batch: bool = True,
        refusal: bytes | None = None,
        finishes_begun: bool = False,
        cannot_commit: bool = False,
    ) -> bool:
        """Answers what can be answered, and gives the replica what it has to execute.

        Args:
            ready: gets the work for the driver.
            now: the present time.
            can_submit: whether there is a leader for operations.
            ends_batch: false while the driver collects more requests for one batch.
            refusal: the reply to all requests while this node cannot serve them.
            finishes_begun: whether submitted requests wait for their outcome despite the refusal.
            cannot_commit: whether all requests time out at once.

        Returns:
            Whether the replica got new reads.
        """
        self._authorizer.refusal = refusal
        self._follow_users(ready, now, can_submit=can_submit)
        if self._backups.deadline is not None:
            self._backups.expire(now)
        self._waits.end_due(now)
        self._prepare_pushes(ready, now, is_refusing=refusal is not None)
        broker = self.listeners.broker
        if self._is_quiet(now, can_submit=can_submit) and not broker.has_changes:
            return False
        dispatcher, blocked = self._dispatcher, self.listeners.blocked
        if self._memory.is_at_a_limit:
            self.clients.evict_stalled(ready, now)
        if self._pushes.has_overflowed:
            self.clients.kill_overflowed(ready)
        if dispatcher.killed:
            self.clients.close_killed(ready, now)
        # In the middle of a report, no request may time out or be submitted again.
        is_reporting = self._reporter.is_paused
        if not is_reporting:
            if self.shedding.leaving and refusal is None:
                self._timeouts.expire_all_of(self.shedding.leaving)
            self._timeouts.expire(
                now, refusal=refusal, finishes_begun=finishes_begun, cannot_commit=cannot_commit
            )
        self._responder.send_settled(ready, now)
        if dispatcher.killed:  # by the local part of a transaction, before the requests behind it
            self.clients.close_killed(ready, now)
        if blocked.is_active:  # after the kills, so that no element goes to a killed client
            blocked.advance(ready, now)
        self._responder.serve_active(ready, now)
        if self._pushes.due:
            self._responder.send_pushes(ready, now)
        if ends_batch and not (blocked.batch.is_empty or dispatcher.killed):
            blocked.end_batch(now, can_submit=can_submit)
        self._relay_commands(ready)
        dispatcher.hand_over(ready)
        if broker.is_used and not is_reporting:
            broker.write_counts(now, can_submit=can_submit)
        return not is_reporting and self._pending.submit(now, can_submit=can_submit)

    def deadline(self, now: int) -> int | None:
        """Returns when `advance` has something to do; at once if a connection can make progress."""
        if (
            self._active
            or self._reporter.is_paused
            or self._reads.needs_state
            or self._dispatcher.has_effects
            or self._pushes.has_overflowed
            or ((self._reads.wanting_room or self._pushes.due) and self._memory.has_room_next_turn)
        ):
            return now
        due = earliest(self._timeouts.deadline(now), self._pending.retry_deadline())
        due = earliest(due, self._memory.deadline())
        due = earliest(due, self._backups.deadline)
        due = earliest(due, self.listeners.deadline(now))
        return earliest(due, self._waits.deadline())

    @property
    def has_answers(self) -> bool:
        """Whether something can be done for a client without waiting for other nodes."""
        return bool(self._active)

    def _follow_users(self, ready: GatewayReady, now: int, *, can_submit: bool) -> None:
        """Handles changes of the users, and ends the connections that have lost their login."""
        known = self._known
        changed = known.refresh(self._replica.state.last_applied)
        if changed is not None:
            ready.users = changed
        if known.admin_change is not None:
            lines = self._admin_setter.advance(now, level=self.level, can_submit=can_submit)
            ready.audit = (*ready.audit, *lines)
        if known.users is not self._login_watch.users:
            for connection_id in self._login_watch.review():
                self.clients.finish_connection(connection_id)

    def _prepare_pushes(self, ready: GatewayReady, now: int, *, is_refusing: bool) -> None:
        """Queues messages and invalidations, and ends the clients that may get no more."""
        broker, trackers = self.listeners.broker, self.listeners.trackers
        if broker.is_used:
            broker.advance(ready, now, is_refusing=is_refusing)
        if self._monitors.count:
            self._dispatcher.killed += self._monitors.forbidden(self._authorizer.may_monitor)
        if trackers.is_used:
            trackers.advance(can_serve=not is_refusing and not self.shedding.reason)

    def _is_quiet(self, now: int, *, can_submit: bool) -> bool:
        """Whether there is nothing to do for any client, as on most followers."""
        return (
            not self._active
            and not self._dispatcher.has_effects
            and not self._reads.wanting_room
            and not self.listeners.blocked.is_active
            and not self._pushes.size
            and self._memory.deadline() is None
            and self._pending.is_quiet(now, can_submit=can_submit)
        )

    def _relay_commands(self, ready: GatewayReady) -> None:
        for ticket, relayed in self._pending.take_relays():
            address = self._node.overview.client_address(relayed.member)
            if address is None:
                no_member = ErrorReply("ERR", f"there is no member {relayed.member}")
                self.relay_answered(ticket, no_member)
            else:
                ready.relays.append((ticket, address, relayed))
