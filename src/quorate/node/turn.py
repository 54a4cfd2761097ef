"""The framework that runs a node's parts, their timers, and the delivery of replica results.

A *turn* is one iteration of the node's loop. Each feature is a `NodePart` listed in `parts.PARTS`.
A part overrides the methods that it needs, and only those are called. The node runs each phase of a
turn for all parts, in list order:

    begin_turn
    one or more passes, while the replica has new results:
        the machine's events (`take_event`) and the replica's reports (`take_report`)
        advance
        serve, and then submit; both only if some part `has_work`
        end_pass
    end_turn

Each read or write that is passed to the replica gets a number, its *ticket*. The replica's *report*
on the outcome is delivered to the holder of that ticket.

A sleeping part is left out of these phases and of `deadline`, so it adds no cost to a turn. It
still gets its timer, events and reports, and life cycle calls such as `leave` and `stop`.

Times are in microseconds on the node's monotonic clock. This module depends on no feature.
"""

import heapq
from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence
from typing import Any, Final

from mypy_extensions import mypyc_attr

from quorate.kv.data.events.records import Event
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.reads import Query
from quorate.node.connections.connection import Connection
from quorate.node.ready import GatewayReady, NodeReady
from quorate.node.service import Service, machine_of
from quorate.node.settings import NodeSettings
from quorate.protocol.replies import Reply
from quorate.protocol.status import NodeInfo, Quarantine
from quorate.raft.ready import Envelope
from quorate.replica.outcomes import Report
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.slices import Slicer
from quorate.storage.identity import Identity
from quorate.wire.peer_hello import Hello

LINGER_US: Final = 1_000_000
"""How long a follower keeps asking for prompt commit notices after clients stop awaiting events.

The follower asks when it acknowledges an entry. Without this, a worker that blocked again between
the arrival of a push and its commit would get the job only with the next heartbeat.
"""
SPARE_TIMERS: Final = 1_000
"""The heap is rebuilt when obsolete timers outnumber the others by this many."""


class Turn:
    """The state that all parts share during a turn. Between turns, it describes the last turn."""

    def __init__(self, now: int) -> None:
        self.now = now
        self.ready = GatewayReady()
        """The work for the driver. Anything added between turns goes out with the next turn."""
        self.messages: list[Envelope] | None = None
        """Messages for other nodes, in addition to the replica's."""
        self.quarantine: Quarantine | None = None
        """A quarantine that started in this turn. The driver must save it to disk."""
        self.ends_batch = True
        """False while the driver collects more requests for one batch."""
        self.has_version = True
        """False until a version of the application's class is in force."""
        self.can_submit = False
        """Whether a leader accepts operations now. `Serving` sets this and the next five."""
        self.lacks_majority = False
        """Whether the node knows that it cannot commit, and that this is no normal failover."""
        self.outage_error: bytes | None = None
        """The error for all requests that need the cluster; None while the node serves."""
        self.finishes_begun = False
        """Whether submitted requests keep waiting for their outcome despite `outage_error`."""
        self.cannot_commit = False
        """Whether the node is shutting down, and has had no leader for an election timeout."""
        self.is_shedding = False
        self.has_new_reads = False
        """Set by a part that has given the replica a read, so that another pass follows."""
        self.wants_commits = False
        """Whether a follower has to learn of each commit at once."""
        self.wants_commits_until = 0

    def note_listener(self) -> None:
        """Records that a client is waiting for other clients' writes."""
        self.wants_commits_until = self.now + LINGER_US


@mypyc_attr(allow_interpreted_subclasses=True)
class TicketHolder:
    """Waits for a report of the replica; see `TicketTable`."""

    __slots__ = ()

    def take_report(self, report: Report, now: int, /) -> None:
        """Handles the outcome of an operation or a read. It may pause."""

    def may_pause(self, _report: Report, /) -> bool:
        """Whether `take_report` needs a pausable task, which costs more than most reports do."""
        return True


@mypyc_attr(allow_interpreted_subclasses=True)
class NodePart(TicketHolder):
    """One feature of a node. Its constructor takes only `parts`, and gets the rest from there."""

    def __init__(self, parts: NodeParts) -> None:
        self.parts = parts
        self.is_awake = True
        self.timer_at: int | None = None

    def wake(self) -> None:
        """Includes this part in turns again, starting with the next phase."""
        if not self.is_awake:
            self.is_awake = True
            self.parts.plan_turns()

    def sleep(self) -> None:
        """Excludes this part from turns. This and `wake` are too slow to call per request."""
        if self.is_awake:
            self.is_awake = False
            self.parts.plan_turns()

    def set_timer(self, at: int | None) -> None:
        """Schedules a turn and one call of `on_timer` for `at`, replacing any earlier timer."""
        if at != self.timer_at:
            self.parts.timers.replace(self, at)

    # ------------------------------------------------------------------ the phases of a turn

    def begin_turn(self, turn: Turn, /) -> None:
        """Runs once, when the driver has done the work of the last turn."""

    def screen_reports(self, reports: list[Report], _now: int, /) -> list[Report]:
        """Sees all reports first; returns those that the part does not deliver itself."""
        return reports

    def advance(self, turn: Turn, /) -> None:
        """Acts on the entries that were just applied."""

    def has_work(self, _turn: Turn, /) -> bool:
        """Whether the part needs `serve` and `submit`. On most followers, none does."""
        return False

    def serve(self, turn: Turn, /) -> None:
        """Answers clients, and handles their requests."""

    def submit(self, turn: Turn, /) -> None:
        """Adds to the batch of requests that goes to the replica."""

    def end_pass(self, turn: Turn, /) -> None:
        """Runs just before the replica proposes the operations that it has collected."""

    def end_turn(self, turn: Turn, /) -> None:
        """Runs once, before the driver gets `turn.ready`."""

    def deadline(self, _now: int, /) -> int | None:
        """Returns when the work left in the part's queues needs a turn.

        This is called after each turn. For a time that is known in advance, use `set_timer`. But
        a queue that is already ordered by time belongs here, which saves a heap push for each item.
        """
        return None

    # ------------------------------------------------------------------ called even while asleep

    def on_timer(self, number: int, now: int, /) -> None:
        """Handles a timer that is due. The timer from `set_timer` has the number 0.

        If this method sets a timer for `now` or earlier, that timer runs in the same pass. So work
        that must continue in the next turn uses `deadline` instead.
        """

    def take_event(self, event: Event, now: int, /) -> None:
        """Handles an event of the state machine; see `NodeParts.listen`."""

    def machine_replaced(self, now: int, /) -> None:
        """Handles the initial or a restored state machine. Earlier events may be missing."""

    def peer_announced(self, hello: Hello, date_ms: int, now: int, /) -> None:
        """Handles another node's handshake. `date_ms` is this machine's Unix time."""

    def forget(self, connection: Connection, now: int, /) -> None:
        """Drops what the part keeps for a client that has disconnected."""

    def withhold_data(self, now: int, /) -> None:
        """Stops sending data from the state to clients, because the node is quarantined."""

    def waiting_since(self) -> int | None:
        """Returns when the part started waiting for the cluster; None if it is not waiting."""
        return None

    def leave(self) -> None:
        """Prepares for the node's shutdown."""

    def is_idle(self) -> bool:
        """Whether the node may stop without leaving anything unanswered."""
        return True

    def stop(self) -> None:
        """Cancels paused work. No turn follows."""


class NodeParts:
    """The parts of one node, and what they share."""

    def __init__(
        self,
        replica: Replica[Query, Reply],
        identity: Identity,
        settings: NodeSettings,
        info: NodeInfo,
        service: Service,
        now: int,
    ) -> None:
        self.replica = replica
        self.identity = identity
        self.settings = settings
        self.limits = settings.limits
        self.info = info
        self.service = service
        self.turn = Turn(now)
        self.interest = KeyInterest()
        """The keys whose changes the machine reports as events."""
        self.in_order: list[NodePart] = []
        self._by_type: dict[object, Any] = {}
        self._listeners: dict[object, list[NodePart]] = {}  # by type of event
        self._followed: ReplicatedState[Query, Reply] | None = None
        self._take_events: Callable[[], Sequence[Event]]  # of the machine of `_followed`
        self.timers: TimerHeap = self.get(TimerHeap)
        self.tickets: TicketTable = self.get(TicketTable)

    def share(self, *objects: object) -> None:
        """Registers objects that are not parts, so that `get` can find them."""
        for each in objects:
            self._by_type[type(each)] = each

    def get[PartT](self, kind: type[PartT]) -> PartT:
        """Returns the node's part or shared object of a class.

        A part is built on first use, so its constructor may ask for one that is listed later.
        """
        found: PartT | None = self._by_type.get(kind)
        if found is None:
            assert not self.in_order, f"{kind} is missing in the list of parts"
            build: Callable[..., PartT] = kind
            found = self._by_type[kind] = build(self)
        return found

    def start(self, kinds: Iterable[type[NodePart]]) -> None:
        """Builds the parts, which will run in this order."""
        self.in_order = [self.get(kind) for kind in kinds]
        self._forgetting = _overriding(self.in_order, "forget")
        self.plan_turns()

    def listen(self, part: NodePart, *kinds: type) -> None:
        """Subscribes a part to the state machine's events of these types."""
        for kind in kinds:
            self._listeners.setdefault(kind, []).append(part)

    def plan_turns(self) -> None:
        """Lists the parts to call in each phase. A phase that is running keeps its old list."""
        awake = [part for part in self.in_order if part.is_awake]
        self._beginning = _overriding(awake, "begin_turn")
        self._screening = _overriding(awake, "screen_reports")
        self._advancing = _overriding(awake, "advance")
        self._working = _overriding(awake, "has_work")
        self._serving = _overriding(awake, "serve")
        self._submitting = _overriding(awake, "submit")
        self._ending_pass = _overriding(awake, "end_pass")
        self._ending = _overriding(awake, "end_turn")
        self._timed = _overriding(awake, "deadline")

    # ------------------------------------------------------------------ a turn

    def run_turn(self, now: int, *, ends_batch: bool) -> NodeReady:
        replica, turn = self.replica, self.turn
        turn.now, turn.ends_batch = now, ends_batch
        replica.tasks.begin_turn(now)
        self.deliver_events(now)  # of a resumed entry, or a restored snapshot
        for part in self._beginning:
            part.begin_turn(turn)
        while True:
            reports = replica.take_reports(now)
            self.deliver_events(now)
            if reports:
                for part in self._screening:
                    reports = part.screen_reports(reports, now)
                self.tickets.deliver_all(reports, now)
            self.run_pass(turn)
            if not (turn.has_new_reads or replica.has_proposals or replica.has_outcomes):
                break
            replica.propose(now)
            if not (turn.has_new_reads or replica.has_outcomes):
                break
        for part in self._ending:
            part.end_turn(turn)
        if self.interest.is_active:
            turn.note_listener()
        replica.want_commits(is_wanted=turn.wants_commits or now < turn.wants_commits_until)
        ready = NodeReady(replica.take_ready(now), turn.ready, turn.quarantine)
        if turn.messages is not None:
            ready.replica.messages.extend(turn.messages)
        turn.ready, turn.quarantine, turn.messages = GatewayReady(), None, None
        return ready

    def run_pass(self, turn: Turn) -> None:
        turn.has_new_reads = False
        for part in self._advancing:
            part.advance(turn)
        for asked in self._working:
            if asked.has_work(turn):
                for part in self._serving:
                    part.serve(turn)
                for part in self._submitting:
                    part.submit(turn)
                break
        for part in self._ending_pass:
            part.end_pass(turn)

    def deliver_events(self, now: int) -> None:
        state = self.replica.state
        if state is not self._followed:  # the first one, or a snapshot has replaced it
            machine = machine_of(state)
            self._followed, self._take_events = state, machine.take_events
            machine.report_keys(self.interest)
            for part in reversed(self.in_order):  # a part may push to an earlier part's clients
                part.machine_replaced(now)
        # Freeing a discarded state looks like deleting its keys, but clients must not hear of that.
        if (events := self._take_events()) and not self.replica.tasks.awaits_snapshot:
            for event in events:
                for part in self._listeners[type(event)]:
                    part.take_event(event, now)

    def deadline(self, now: int) -> int | None:
        """Returns when the next turn is due. That may be in the past."""
        ready = self.turn.ready
        if ready.audit or ready.backup_tasks or ready.sleep_us or self.turn.quarantine is not None:
            return now
        due: int | None = None
        for part in self._timed:
            at = part.deadline(now)
            if at is not None and (due is None or at < due):
                if at <= now:
                    return at
                due = at
        return due

    # ------------------------------------------------------------------ between turns

    def forget(self, connection: Connection, now: int) -> None:
        for part in self._forgetting:
            part.forget(connection, now)

    def are_idle(self) -> bool:
        return all(part.is_idle() for part in self.in_order)


def _overriding(parts: list[NodePart], method: str) -> list[NodePart]:
    inherited = getattr(NodePart, method)
    return [part for part in parts if getattr(type(part), method) is not inherited]


class TimerHeap(NodePart):
    """The timers of all parts. They run in the order of their times, and then of their numbers."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._heap: list[tuple[int, int, int]] = []  # time, number, position in `_owners`
        self._owners: list[NodePart] = []
        self._replacements = 0  # since the heap was rebuilt

    def add(self, owner: NodePart, at: int, number: int) -> None:
        """Adds a timer for a part that has many, and tells them apart by positive numbers."""
        if owner not in self._owners:
            self._owners.append(owner)
        heapq.heappush(self._heap, (at, number, self._owners.index(owner)))

    def retain(self, owner: NodePart, numbers: Container[int]) -> int:
        """Drops a part's numbered timers that are not in `numbers`; returns how many remain."""
        position = self._owners.index(owner)
        kept = [each for each in self._heap if each[2] == position and each[1] in numbers]
        self._rebuild(kept + [each for each in self._heap if each[2] != position or not each[1]])
        return len(kept)

    def replace(self, owner: NodePart, at: int | None) -> None:
        """Does the work of `NodePart.set_timer`."""
        owner.timer_at = at
        if at is not None:
            self.add(owner, at, 0)
        self._replacements += 1
        if self._replacements > len(self._heap) // 2 + SPARE_TIMERS:
            self._rebuild(self._heap)

    def advance(self, turn: Turn) -> None:
        while self._heap and self._heap[0][0] <= turn.now:
            timer = heapq.heappop(self._heap)
            if not self._is_replaced(timer):
                number, owner = timer[1], self._owners[timer[2]]
                if not number:
                    owner.timer_at = None
                owner.on_timer(number, turn.now)

    def deadline(self, _now: int) -> int | None:
        while self._heap and self._is_replaced(self._heap[0]):
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def _is_replaced(self, timer: tuple[int, int, int]) -> bool:
        return not timer[1] and self._owners[timer[2]].timer_at != timer[0]

    def _rebuild(self, timers: list[tuple[int, int, int]]) -> None:
        self._heap = sorted([each for each in timers if not self._is_replaced(each)])
        self._replacements = 0


class TicketTable(NodePart):
    """Issues tickets for the replica's reads and operations, and routes reports to the holders.

    A ticket is used up by its report. A write's reply may take long to encode, so reports are
    delivered in a pausable task. This part is awake while that task is paused.
    """

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.is_paused = False
        """Whether delivery is paused mid-report. If so, no request may time out or be retried."""
        self._holders: dict[int, TicketHolder] = {}
        self._last_ticket = 0
        self._reports: deque[Report] = deque()
        self._reported_at = 0
        self._slicer = Slicer(parts.replica.tasks.timer)
        self.sleep()

    def issue(self, holder: TicketHolder | None = None) -> int:
        """Returns a positive ticket that is greater than all earlier ones."""
        ticket = self._last_ticket = self._last_ticket + 1
        if holder is not None:
            self._holders[ticket] = holder
        return ticket

    def renew(self, ticket: int, holder: TicketHolder) -> None:
        """Waits for one more report with this ticket."""
        self._holders[ticket] = holder

    def cancel(self, ticket: int) -> bool:
        """Ignores the report of a ticket; returns whether that was still awaited."""
        return self._holders.pop(ticket, None) is not None

    def deliver(self, report: Report, now: int) -> None:
        """Delivers a report at once, ahead of those that wait."""
        holder = self._holders.pop(report.ticket, None)
        if holder is not None:
            holder.take_report(report, now)

    def deliver_all(self, reports: list[Report], now: int) -> None:
        if len(reports) == 1 and not self.is_paused:
            report = reports[0]
            holder = self._holders.get(report.ticket)
            if holder is not None and not holder.may_pause(report):
                self.deliver(report, now)
                return
        self._reports.extend(reports)
        self._reported_at = now
        if self.is_paused:
            return
        self._slicer.run(self._deliver_queued)
        if self._slicer.is_paused:
            self.is_paused = True
            self.wake()

    def _deliver_queued(self) -> None:
        while self._reports:
            self.deliver(self._reports.popleft(), self._reported_at)

    def begin_turn(self, _turn: Turn) -> None:
        self._slicer.begin_slice()  # a paused task has used up the first slice
        self._slicer.resume()
        if not self._slicer.is_paused:
            self.is_paused = False
            self.sleep()

    def deadline(self, now: int) -> int | None:
        return now

    def is_idle(self) -> bool:
        return not self.is_paused

    def stop(self) -> None:
        self._slicer.cancel()
        self.is_paused = False
