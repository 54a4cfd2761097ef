"""The rule book: decides what happens to a request that has to wait.

Each function takes the request, its client's `Patience` and the node's condition, and changes
nothing. `admission` and `timeouts` carry out the verdicts. A request that does not wait needs none.
The *timeout* is `--command-timeout-s`. In each table, the first row that applies decides.

A client *can wait* if a reply after one more timeout does no harm (`Patience.can_wait`). A plain
write is *rejectable* unless its client can wait, or the write may hold the only copy of a job.

`at_start`: a plain write reaches the head of its backlog, during or after a stall.

    the stall lasts, or the client is about to resend                        HOLD
    the client has left                                                      HOLD, and then DROP
    otherwise                                                                BEGIN

`at_admission`: a `THROTTLED` write gets room in its lane.

    `at_start` or `in_queue` says so                                         HOLD or REJECT
    a plain write has waited a timeout, and the client has closed its side   DROP
    it has waited one to two timeouts on a working node, and may be resent   DEFER
    otherwise                                                                BEGIN

`in_queue`: under overload, a write is about to leave its lane or the session's queue.

    no long command is the cause, it is rejectable, and it would be late     REJECT
    otherwise                                                                BEGIN

`without_majority`: a write is `QUEUED` on a node that knows that it cannot commit.

    the node still leads, and the write may hold the only copy of a job,
      or nobody would see its error                                          BEGIN
    it is a session's write                                                  RETURN
    otherwise                                                                WITHHOLD

`at_deadline`: a request's timeout has passed (`due_at`, `keeps_timeout`). The rule either extends
the timeout, or names the `Fate` of the request and of its backlog.

    it is rejectable, and `THROTTLED` by a debt, or by overload without a long stall:
      for less than a timeout                                                from the throttling
      otherwise                                                              REJECT, REJECT
    unless the node is shutting down:
      it has begun or the node waits for a long command, and the working
        node has served its client within one timeout                        from that reply
      the node waits for a long command, and a client's request is muted,
        or that client has neither left nor `may_write_twice`                from now
      the node waits for no long command or the write is its own, and it     from now
        - is in the backlog or `THROTTLED`, or is `HELD` on a working node
        - is or runs with a plain write under overload, and its client can wait
        - has begun on a working node, unless it is a plain write that may be
          resent, or a read that runs with a write
        - has begun, and large data is on its way
      under overload, a plain write that has begun, and no long command delays it in the log:
        it is not rejectable                                                 DETACH, KEEP
        it is `QUEUED`                                                       REJECT, REJECT
        otherwise                                                            TIME_OUT, REJECT
      a plain write was `SENT`, and the node waits for a long command        DETACH, TIME_OUT
    a slow write has begun, and the node waits for no long command           TIME_OUT, all lanes
    otherwise                                                                TIME_OUT, TIME_OUT

Overload never rejects a session's operation. Those do not wait behind plain writes, and their
clients have their own queues and know their deadlines.

The stage chooses between `NOTEXECUTED` and `UNKNOWN` (`honest_error`). Only a detached write gets
`UNKNOWN` in any stage, because the node will still execute it.

A request also fails at once, without a verdict, in these cases:

- The node cannot serve (`fails_without_service`), or shuts down without a leader.
- The node sheds the connection (`upkeep.serving`). In an outage, that often precedes the deadline.
- A session's slow write meets a closed gate (`slow_gate`).
- An earlier slow write of its pipeline has reached the work limit.
- A read runs with a write whose session has expired.
"""

import enum
from typing import Final, NamedTuple

from quorate.node.admission.patience import Patience
from quorate.node.calls.requests import (
    Read,
    ReadBeforeWrite,
    RelayedCommand,
    Request,
    SessionOperation,
    Write,
)
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.stages import Stage
from quorate.protocol.client_libraries import may_return_job
from quorate.protocol.overload import WriteWindow
from quorate.raft.entry import LARGE_DATA_BYTES
from quorate.raft.settings import SLOWEST_DISK_BYTES_PER_US

RESEND_FROM_US: Final = 4_000_000
RESEND_UNTIL_US: Final = 5_500_000
"""redis-py resends after 5 s. A write begun in this window might be answered just too late."""


class Verdict(enum.Enum):
    """What the node does with a write that it has not sent."""

    BEGIN = enum.auto()
    """It moves on towards the log."""
    HOLD = enum.auto()
    """It becomes or stays `HELD`, where a disconnect still cancels it."""
    DEFER = enum.auto()
    """It stays `THROTTLED` for another timeout. A client that resends has disconnected by then."""
    DROP = enum.auto()
    """It fails with its whole backlog, because its client no longer waits."""
    WITHHOLD = enum.auto()
    """It stays `QUEUED`, so that it gets `NOTEXECUTED` if the outage outlasts its timeout."""
    RETURN = enum.auto()
    """It gets `NOTEXECUTED` at once. Its client tries other nodes, and knows its own deadline."""
    REJECT = enum.auto()
    """It fails with the error for overload, as does its backlog (`shares_rejection`)."""


class Fate(enum.Enum):
    """What happens to an overdue request, or to the backlog behind it."""

    KEEP = enum.auto()
    REJECT = enum.auto()
    TIME_OUT = enum.auto()
    """It gets its `honest_error`. In a backlog, only what arrived a whole timeout ago does."""
    DETACH = enum.auto()
    """It gets `UNKNOWN`, and the node completes it as one of its own writes."""


class Extend(NamedTuple):
    """The timeout restarts at `start`."""

    start: int
    ends_deferral: bool = False


class End(NamedTuple):
    """The request gets an error. In an outage, all throttled writes share its backlog's fate."""

    request: Fate
    backlog: Fate
    is_outage: bool = False


class WaitingRequest(NamedTuple):
    """What the rules know about a request."""

    slot: ReplySlot
    commands: list[bytes]
    """The commands of a plain write that is `THROTTLED` or has begun; otherwise empty."""
    is_slow: bool
    """Whether it occupies room in a lane (`slow_writes`)."""
    has_waited_for_debt: bool
    """Whether it is `THROTTLED`, and the leader's debt is one reason."""
    is_lane_overloaded: bool
    """Whether it is `THROTTLED`, and the writes ahead of it are being answered."""


class NodeCondition(NamedTuple):
    """What the rules know about the node at one moment. `replica.pace` explains stalls."""

    now: int
    timeout_us: int
    is_leaving: bool
    """Whether the node is shutting down."""
    is_working: bool
    """Whether long commands delay this node, and another node would serve no sooner."""
    worked_at: int
    """When `is_working` was last true."""
    long_stall_at: int
    had_long_stall: bool
    """Whether a long stall is in progress or has just ended."""
    waits_for_long_command: bool
    """Whether it had a long stall, is working, and is not leaving."""
    are_writes_stalled: bool
    holds_writes: bool
    """Whether writes are stalled, it had a long stall, or some write is still `HELD`."""
    is_overloaded: bool
    """Whether plain writes wait for other writes, and not for the end of an outage."""
    waits_for_large_data: bool
    """Whether large data may extend timeouts: its feature level is in force, and the node is not
    far behind."""
    moves_large_data: bool
    """Whether large data is being written or sent, or was within one timeout."""


class WriteQueue(NamedTuple):
    """The queue of the node's session, or a lane."""

    window: WriteWindow
    newest_at: int
    """When the last write entered it."""


# ---------------------------------------------------------------------- before a write is sent


def at_start(request: WaitingRequest, client: Patience, node: NodeCondition) -> Verdict:
    """Keeps a plain write out of the log for as long as its client might resend it."""
    slot = request.slot
    if slot.kind is not Write or client.is_node or not node.holds_writes:
        return Verdict.BEGIN
    is_about_to_resend = (
        client.may_resend
        and not client.activity.has_begun_write  # otherwise holding cannot prevent a duplicate
        and RESEND_FROM_US <= node.now - client.activity.input_at < RESEND_UNTIL_US
    )
    if node.are_writes_stalled or is_about_to_resend:
        return Verdict.HOLD
    if client.has_left(node.long_stall_at):
        return Verdict.DROP if slot.stage == Stage.HELD else Verdict.HOLD
    return Verdict.BEGIN


def at_admission(
    request: WaitingRequest, client: Patience, node: NodeCondition, lane: WriteQueue
) -> Verdict:
    """Starts a throttled write, unless its client would not get the reply in time."""
    if at_start(request, client, node) is Verdict.HOLD:
        return Verdict.HOLD
    if in_queue(request, client, node, lane) is Verdict.REJECT:
        return Verdict.REJECT
    slot = request.slot
    silence_us = node.now - max(slot.arrived_at, client.activity.answered_at)
    if slot.kind is not Write or silence_us < node.timeout_us:
        return Verdict.BEGIN
    if slot.connection.final_reply is not None:
        return Verdict.DROP
    if node.is_working and client.may_resend and silence_us < 2 * node.timeout_us:
        return Verdict.DEFER
    return Verdict.BEGIN


def in_queue(
    request: WaitingRequest, client: Patience, node: NodeCondition, queue: WriteQueue
) -> Verdict:
    """Rejects a write that is `THROTTLED` or `QUEUED`, if sending it now would be too late."""
    slot = request.slot
    newest_at = queue.newest_at
    if slot.stage == Stage.THROTTLED:
        if node.had_long_stall:
            return Verdict.BEGIN
        queued_at = client.activity.throttled_at
        deadline = queued_at + node.timeout_us
        if client.is_known_to_resend:
            newest_at = node.now  # it would be duplicated even in a burst
    else:
        if node.waits_for_long_command:
            return Verdict.BEGIN
        queued_at = slot.deadline - node.timeout_us
        deadline = due_at(slot, node.timeout_us, node.worked_at, is_leaving=node.is_leaving)
    is_late = queue.window.should_reject(
        node.now, queued_at=queued_at, deadline=deadline, newest_at=newest_at
    )
    return Verdict.REJECT if is_late and _is_rejectable(request, client, node) else Verdict.BEGIN


def _is_rejectable(request: WaitingRequest, client: Patience, node: NodeCondition) -> bool:
    if request.slot.kind is not Write or client.can_wait(node.now + node.timeout_us):
        return False
    return not any(map(may_return_job, request.commands))


def without_majority(
    slot: ReplySlot, client: Patience, *, may_put_back: bool, is_leader: bool
) -> Verdict:
    """Keeps a write out of a log from which it could be executed long after its error."""
    if is_leader and (may_put_back or client.is_node or client.is_muted):
        return Verdict.BEGIN
    return Verdict.WITHHOLD if slot.kind is Write else Verdict.RETURN


def shares_rejection(request: Request, slot: ReplySlot) -> bool:
    """Whether a request in a backlog fails too, when overload has ended the one before it."""
    if isinstance(request, Write):
        return not slot.is_muted and not may_return_job(request.command)
    return isinstance(request, Read)


def keeps_timeout(slot: ReplySlot, node: NodeCondition) -> bool:
    """Whether the timeout of a request that leaves its backlog still counts from its arrival.

    Normally it restarts, so that a long pipeline gets the time it needs. But if a long command has
    delayed a plain write, the client's own timeout is running, and the node's should expire first.
    """
    if slot.kind is not Write or slot.connection.activity.answered_at > slot.arrived_at:
        return False
    waited_us = node.now - slot.arrived_at
    if slot.stage == Stage.THROTTLED and node.is_working and waited_us < node.timeout_us:
        return True
    return slot.arrived_at <= node.long_stall_at and waited_us < node.timeout_us * 4 // 3


# ---------------------------------------------------------------------- the deadline


def due_at(slot: ReplySlot, timeout_us: int, worked_at: int, *, is_leaving: bool) -> int:
    """Returns when `at_deadline` decides: half a timeout later if the node has been working."""
    if worked_at < slot.deadline - timeout_us or is_leaving:
        return slot.deadline
    return slot.deadline + timeout_us // 2


def at_deadline(request: WaitingRequest, client: Patience, node: NodeCondition) -> Extend | End:
    """Gives an overdue request more time if there is a reason, and otherwise ends it."""
    slot, served_at = request.slot, client.activity.served_at
    if _is_throttled_by_overload(request, node) and _is_rejectable(request, client, node):
        if node.is_leaving or node.now >= client.activity.throttled_at + node.timeout_us:
            return End(Fate.REJECT, Fate.REJECT)
        return Extend(client.activity.throttled_at)
    if not node.is_leaving:
        is_delayed = slot.has_begun or node.waits_for_long_command
        if is_delayed and served_at is not None and slot.deadline < served_at + node.timeout_us:
            return Extend(served_at)  # as the client's own timeout does
        if _may_wait(request, client, node):
            return Extend(node.now, ends_deferral=True)
    if slot.kind is Write and Stage.QUEUED <= slot.stage <= Stage.SENT and not node.is_leaving:
        if node.is_overloaded and (slot.stage == Stage.QUEUED or not node.waits_for_long_command):
            if not _is_rejectable(request, client, node):
                return End(Fate.DETACH, Fate.KEEP)
            return End(Fate.REJECT if slot.stage == Stage.QUEUED else Fate.TIME_OUT, Fate.REJECT)
        if node.waits_for_long_command and slot.stage == Stage.SENT:
            # A write that shares its entry with a long command is postponed. Without a retry it
            # would never be executed, although it may be the only record of a popped job.
            return End(Fate.DETACH, Fate.TIME_OUT)
    is_outage = request.is_slow and not node.waits_for_long_command
    return End(Fate.TIME_OUT, Fate.TIME_OUT, is_outage)


def _is_throttled_by_overload(request: WaitingRequest, node: NodeCondition) -> bool:
    if request.slot.stage != Stage.THROTTLED:
        return False
    is_overloaded = request.is_lane_overloaded or node.is_overloaded
    return request.has_waited_for_debt or (is_overloaded and not node.had_long_stall)


def _may_wait(request: WaitingRequest, client: Patience, node: NodeCondition) -> bool:
    slot = request.slot
    if node.waits_for_long_command and not client.is_node:
        is_harmful = client.has_left(node.long_stall_at) or client.may_write_twice
        return not is_harmful or client.is_muted or client.has_muted_write
    if slot.stage == Stage.HELD:
        return node.is_working
    if not slot.has_begun:
        return True  # it shares the fate of the request that it waits for
    is_plain = slot.kind is Write or slot.kind is ReadBeforeWrite
    if is_plain and node.is_overloaded and client.can_wait(node.now + node.timeout_us):
        return True
    # A read that runs with a write would keep that write's error from reaching the client.
    needs_answer = slot.kind is ReadBeforeWrite or (slot.kind is Write and client.may_resend)
    if node.is_working and not needs_answer:
        return True
    if not node.waits_for_large_data:
        return False
    return node.moves_large_data or (not node.is_working and _is_being_written(request, node))


def _is_being_written(request: WaitingRequest, node: NodeCondition) -> bool:
    """Whether a large request may still be on its way to a slow disk."""
    slot = request.slot
    # A transaction is far smaller on disk than in memory.
    size = sum(map(len, request.commands)) if slot.kind is Write else slot.size
    writing_us = size // SLOWEST_DISK_BYTES_PER_US if size > LARGE_DATA_BYTES else 0
    return node.now < slot.arrived_at + node.timeout_us + writing_us


# ---------------------------------------------------------------------- a node that cannot serve


def fails_without_service(slot: ReplySlot, *, finishes_begun: bool) -> bool:
    """Whether a request fails at once on a node that cannot serve (`Turn.outage_error`)."""
    if slot.kind is RelayedCommand:
        return not slot.has_begun  # it then needs neither this node's state nor a leader
    is_write = slot.kind is Write or slot.kind is SessionOperation
    return not (finishes_begun and is_write and slot.stage > Stage.QUEUED)
