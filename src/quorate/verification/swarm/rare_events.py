"""Counts rare events in production code, to show which edge cases `quorate swarm` has covered.

A rare event is a call to a production function with a certain result, or in a certain state. The
calls are counted by wrapping these functions during a run, so there is no overhead in production.
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from functools import wraps
from typing import Any, NamedTuple

from quorate.client.core.clerk.writes import Writes
from quorate.client.core.coordination.keeper import LeaseKeeper
from quorate.client.core.feeds.consumer import Consumer
from quorate.client.core.feeds.values import ValueReader
from quorate.client.core.pipelines.batches import LinkBatches
from quorate.codec.batch import Refusal, RefusedSession
from quorate.compilation import IS_COMPILED
from quorate.kv.eviction import Evictor, Victims
from quorate.node.admission import verdicts
from quorate.node.admission.verdicts import End, Extend, Fate, Verdict
from quorate.node.features.blocking.attempts import Attempts
from quorate.node.features.blocking.claims import Claims
from quorate.node.features.blocking.clients import BlockedClients
from quorate.node.features.pubsub.broker import Broker
from quorate.node.features.pubsub.subscriber_counts import AbsentNodes, CountWriter
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.in_flight.own_session import OwnSession
from quorate.raft import core
from quorate.raft.configuration import ChangeRefusal
from quorate.raft.core import Raft
from quorate.raft.follower.acceptance import Acceptance
from quorate.raft.follower.incoming import IncomingSnapshot
from quorate.raft.follower.remote import RemoteCalls
from quorate.raft.leader.leader import Leader
from quorate.raft.leader.progress import Progress
from quorate.raft.leader.reads import ReadRounds
from quorate.raft.leader.snapshot_transfer import SnapshotTransfer
from quorate.raft.leader.spares import Spares
from quorate.raft.log import RaftLog
from quorate.raft.persistence import Persistence
from quorate.raft.votes import Votes
from quorate.replica.replica import Replica
from quorate.replica.sessions import SessionTable
from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.storage import restart, wal
from quorate.storage.snapshots import Snapshots
from quorate.storage.wal import WriteAheadLog


class RareEvent(NamedTuple):
    """A kind of call that is counted."""

    name: str
    """What happens, as `quorate swarm` prints it."""
    owner: object
    """The class or module that defines the function."""
    function: str
    before: Callable[..., object] = lambda *_arguments, **_named: True
    """A predicate on the arguments. The call counts only if it holds."""
    after: Callable[[Any], object] = lambda _result: True
    """A predicate on the result. The call counts only if it holds too."""


def _is_false(result: object) -> bool:
    return not result


def _is_not_none(result: object) -> bool:
    return result is not None


def _refuses(refusal: Refusal) -> Callable[[Any], bool]:
    return lambda result: refusal in result.outcomes


def _refuses_session(refusal: Refusal) -> Callable[[Any], bool]:
    return lambda result: result == RefusedSession(refusal)


def _verdict(name: str, rule: str, verdict: Verdict | End) -> RareEvent:
    return RareEvent(name, verdicts, rule, after=lambda result: result == verdict)


def _extension(name: str, *, ends_deferral: bool) -> RareEvent:
    def is_counted(result: Extend | End) -> bool:
        return isinstance(result, Extend) and result.ends_deferral == ends_deferral

    return RareEvent(name, verdicts, "at_deadline", after=is_counted)


_OUTAGE = End(Fate.TIME_OUT, Fate.TIME_OUT, is_outage=True)


RARE_EVENTS = (
    # Elections
    RareEvent("a leader steps down", Raft, "_become_follower", lambda raft, *_: raft.is_leader),
    RareEvent(
        "a candidate gives way",
        Raft,
        "_become_follower",
        lambda raft, *_: raft.role_name == "candidate",
    ),
    RareEvent(
        "a pre-candidate gives way",
        Raft,
        "_become_follower",
        lambda raft, *_: raft.role_name == "pre-candidate",
    ),
    RareEvent("a vote is refused because a leader is heard", Votes, "disregard"),
    RareEvent(
        "a vote is refused because of a shorter log", RaftLog, "is_up_to_date", after=_is_false
    ),
    RareEvent(
        "a vote arrives for an earlier candidacy",
        core,
        "is_vote_for",
        lambda _role, _voter, answer: answer.vote_granted,
        after=_is_false,
    ),
    RareEvent("a vote is refused", Votes, "grants", after=_is_false),
    RareEvent("a server is told to stand for election", Raft, "_receive_timeout_now"),
    RareEvent(
        "a transfer of leadership times out",
        Leader,
        "expire_transfer",
        lambda leader, now: leader.transfer is not None and leader.transfer.expires_at <= now,
    ),
    # Replication
    RareEvent(
        "a request of an older term is refused",
        Acceptance,
        "refuse",
        lambda *_, conflict_index, conflict_term: conflict_index == conflict_term == 0,
    ),
    RareEvent(
        "a follower's log ends too early",
        Acceptance,
        "refuse",
        lambda *_, conflict_index, conflict_term: conflict_index and not conflict_term,
    ),
    RareEvent(
        "a follower's log has another term",
        Acceptance,
        "refuse",
        lambda *_, conflict_term, **__: conflict_term,
    ),
    RareEvent("a conflicting suffix is truncated", Persistence, "truncate_from"),
    RareEvent(
        "a leader skips to its own last entry of a term",
        Leader,
        "_next_index_after_conflict",
        lambda _leader, answer: answer.conflict_term,
    ),
    RareEvent(
        "a request times out",
        Progress,
        "expire",
        lambda progress, now: (progress.earliest_expiry() or now + 1) <= now,
    ),
    RareEvent("spare followers get entries at once again", Spares, "pause"),
    RareEvent(
        "a follower without its leader is asked by a shorter log",
        Raft,
        "_agree_on_candidate",
        lambda raft, _, asked: raft.leader is not None and asked.last_log_index < raft.last_index,
    ),
    # Members
    RareEvent(
        "a change waits for the first commit of a term",
        Raft,
        "_change_refusal",
        after=lambda refusal: refusal is ChangeRefusal.TERM_NOT_COMMITTED,
    ),
    RareEvent(
        "a change waits for another",
        Raft,
        "_change_refusal",
        after=lambda refusal: refusal is ChangeRefusal.CHANGE_UNDER_WAY,
    ),
    RareEvent("a learner has caught up", Leader, "learner_to_promote", after=_is_not_none),
    # Snapshots
    RareEvent(
        "a piece of an outdated snapshot arrives",
        IncomingSnapshot,
        "receive",
        after=lambda offset: offset == 0,
    ),
    RareEvent("a follower is sent a newer snapshot instead", SnapshotTransfer, "replace"),
    RareEvent("a leader finds its snapshot damaged", Snapshots, "_mark_damaged"),
    RareEvent("a leader abandons sending a snapshot", Leader, "cancel_transfers_of"),
    RareEvent("a follower asks for a snapshot", Raft, "_ask_for_snapshot"),
    RareEvent("a damaged snapshot is taken again", SnapshotTaker, "replace_damaged"),
    RareEvent(
        "a snapshot is abandoned",
        SnapshotTaker,
        "abandon",
        lambda taker: taker.snapshot_under_way is not None,
    ),
    RareEvent("a snapshot finds no space", SnapshotTaker, "failed"),
    RareEvent(
        "a newer snapshot interrupts a restore",
        Replica,
        "_begin_restoring",
        lambda replica, *_: replica.is_restoring,
    ),
    # Reads and forwarded writes
    RareEvent("a round of reads is abandoned", ReadRounds, "abandon", after=bool),
    RareEvent("a round of reads asks all followers", ReadRounds, "take_asking_all", after=bool),
    RareEvent(
        "a follower's read request confirms itself",
        Leader,
        "is_confirmed_by_request_of",
        after=bool,
    ),
    RareEvent(
        "a leader has no read index yet",
        RemoteCalls,
        "read_answered",
        lambda _calls, answer: answer.read_index is None,
    ),
    RareEvent("forwards are lost with their leader", RemoteCalls, "lose_forwards", after=bool),
    RareEvent("forwards expire", RemoteCalls, "expire_forwards", after=bool),
    RareEvent(
        "an answer arrives after its time-out", RemoteCalls, "forward_answered", after=_is_false
    ),
    RareEvent(
        "a forward reaches a server that does not lead",
        Raft,
        "_receive_forward",
        lambda raft, *_: not raft.is_leader,
    ),
    # Sessions
    RareEvent("a write is stale", SessionTable, "submit", after=_refuses(Refusal.STALE)),
    RareEvent(
        "a write is out of order", SessionTable, "submit", after=_refuses(Refusal.OUT_OF_ORDER)
    ),
    RareEvent(
        "a write is beyond its window",
        SessionTable,
        "submit",
        after=_refuses(Refusal.BEYOND_WINDOW),
    ),
    RareEvent("a write is postponed", SessionTable, "submit", after=_refuses(Refusal.POSTPONED)),
    RareEvent(
        "a write's session has expired",
        SessionTable,
        "submit",
        after=_refuses(Refusal.SESSION_EXPIRED),
    ),
    RareEvent(
        "there are too many sessions",
        SessionTable,
        "open_session",
        after=_refuses_session(Refusal.TOO_MANY_SESSIONS),
    ),
    RareEvent(
        "a node's session is superseded",
        SessionTable,
        "open_session",
        after=_refuses_session(Refusal.SUPERSEDED),
    ),
    RareEvent("a node's own session has expired", OwnSession, "_expire"),
    RareEvent("a node submits its writes again", OwnSession, "_repeat"),
    RareEvent(
        "a node times out on a submitted write",
        OwnSession,
        "abandon",
        lambda _session, write, *_: write.submissions,
    ),
    RareEvent(
        "a node times out on a write not submitted",
        OwnSession,
        "abandon",
        lambda _session, write, *_: not write.submissions,
    ),
    RareEvent("a Clerk's session has expired", Writes, "_session_expired"),
    RareEvent("a Clerk's write times out", Writes, "abandon"),
    RareEvent("a Clerk's fence is lost", Writes, "fence_lost"),
    RareEvent("a Clerk fences a write that timed out", Writes, "fenced"),
    RareEvent("a Clerk's request for a session is lost", Writes, "opening_lost"),
    # Requests that wait
    _verdict("a write is held in a stall", "at_start", Verdict.HOLD),
    _verdict("a held write is dropped", "at_start", Verdict.DROP),
    _verdict("a throttled write begins", "at_admission", Verdict.BEGIN),
    _verdict("a throttled write is held", "at_admission", Verdict.HOLD),
    _verdict("a throttled write is deferred", "at_admission", Verdict.DEFER),
    _verdict("a throttled write is dropped", "at_admission", Verdict.DROP),
    _verdict("a throttled write is rejected", "at_admission", Verdict.REJECT),
    _verdict("a write is rejected before its deadline", "in_queue", Verdict.REJECT),
    _verdict("a write is withheld in an outage", "without_majority", Verdict.WITHHOLD),
    _verdict("a write is returned in an outage", "without_majority", Verdict.RETURN),
    _extension("a timeout restarts", ends_deferral=True),
    _extension("a timeout restarts at the last reply or the throttling", ends_deferral=False),
    _verdict("a write is rejected at its deadline", "at_deadline", End(Fate.REJECT, Fate.REJECT)),
    _verdict("a write is given up under overload", "at_deadline", End(Fate.TIME_OUT, Fate.REJECT)),
    _verdict("a write is detached under overload", "at_deadline", End(Fate.DETACH, Fate.KEEP)),
    _verdict("a write is detached in a stall", "at_deadline", End(Fate.DETACH, Fate.TIME_OUT)),
    _verdict("a client's request times out", "at_deadline", End(Fate.TIME_OUT, Fate.TIME_OUT)),
    _verdict("a slow write times out with its lanes", "at_deadline", _OUTAGE),
    # Queues, messages and caches
    RareEvent(
        "an attempt finds nothing", Claims, "note", lambda _claims, attempt: attempt.was_empty
    ),
    RareEvent("a node loses an element to another node", Claims, "_note_loss"),
    RareEvent("an attempt outlasts its client's wait", Attempts, "discard"),
    RareEvent("a node puts an element back", Attempts, "_put_back"),
    RareEvent("a node reports an element that may be lost", Attempts, "_report_loss"),
    RareEvent("a client puts an element back", LinkBatches, "_add_put_back"),
    RareEvent(
        "a snapshot replaces the state under waiters",
        BlockedClients,
        "machine_replaced",
        lambda blocked, _now: blocked.is_active,
    ),
    RareEvent("a node closes a waiter", BlockedClients, "_close_soon"),
    RareEvent("a node closes a subscriber", Broker, "_close"),
    RareEvent(
        "a snapshot replaces the state under subscribers",
        Broker,
        "machine_replaced",
        lambda broker, _now: broker.is_listening,
    ),
    RareEvent("a leader drops an absent node's subscribers", AbsentNodes, "_answered"),
    RareEvent(
        "a change of subscriptions is repeated",
        CountWriter,
        "reset",
        lambda writer: writer.has_batch,
    ),
    RareEvent(
        "a node closes its trackers",
        Trackers,
        "finish_all",
        lambda trackers: trackers.counts().clients,
    ),
    RareEvent("a key is evicted", Victims, "_remove"),
    RareEvent("the data shrinks without a write", Evictor, "shrink"),
    RareEvent("reads are marked for eviction", Evictor, "mark_reads"),
    # Locks and change feeds
    RareEvent("a waiter is notified of its grant", LeaseKeeper, "notified"),
    RareEvent("a copy reads strings that its feed has left out", ValueReader, "_fill_in_values"),
    RareEvent("a consumer finds that its position was moved", Consumer, "_follow"),
    # Disks
    RareEvent(
        "a torn tail is cut off", wal, "_make_durable", lambda _disk, log: log.torn_at is not None
    ),
    RareEvent(
        "there is no space for a spare segment",
        WriteAheadLog,
        "prepare_next_segment",
        after=_is_not_none,
    ),
    RareEvent("a snapshot replaces a conflicting log", restart, "_empty_log_after"),
    RareEvent("a start waits for a snapshot", restart, "_start_without_snapshot"),
)


@contextlib.contextmanager
def count_rare_events() -> Iterator[Counter[str]]:
    """Counts rare events by name inside the `with` block, unless the core is compiled."""
    if IS_COMPILED:  # compiled functions call each other directly, bypassing wrappers
        yield Counter()
        return
    counts: Counter[str] = Counter({event.name: 0 for event in RARE_EVENTS})
    by_function: defaultdict[tuple[object, str], list[RareEvent]] = defaultdict(list)
    for event in RARE_EVENTS:
        by_function[event.owner, event.function].append(event)
    originals = {key: getattr(*key) for key in by_function}
    for (owner, name), events in by_function.items():
        setattr(owner, name, _counting(originals[owner, name], events, counts))
    try:
        yield counts
    finally:
        for (owner, name), original in originals.items():
            setattr(owner, name, original)


def _counting(
    function: Callable[..., Any], events: list[RareEvent], counts: Counter[str]
) -> Callable[..., Any]:
    @wraps(function)
    def counting(*arguments: Any, **named: Any) -> Any:  # noqa: ANN401 - as the function
        possible = [event for event in events if event.before(*arguments, **named)]
        result = function(*arguments, **named)
        for event in possible:
            if event.after(result):
                counts[event.name] += 1
        return result

    return counting
