"""Implements `CLIENT TRACKING` by turning the state machine's key events into invalidations.

A *tracker* is a connection with tracking enabled. Its requests carry its id, so the state machine
reports their reads (`KeysTracked`) in the same ordered stream as the changes. A key is therefore
tracked from the moment its reply is computed, whether in a plain read, in a read that runs with a
write, or in a logged script or transaction. The id never reaches the log or another node. For a
write, this node passes the id in a local query (`AUTHOR`) just before it applies the write. The
same query implements `NOLOOP`.

A reply in a session may be an old, stored reply, so an invalidation of all keys follows it.

While a node has trackers, it sends a write's reply only together with or after the write's
invalidations. This applies to all of the node's connections, since an application may write on any
connection in its pool.

A node may answer reads although it cannot promise timely invalidations: while it sheds its clients,
or after it has answered a write that it has not applied. It empties the caches after such reads.
"""

from collections.abc import Collection
from functools import partial
from itertools import count, islice
from typing import Final

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.data.events.records import AllKeysChanged, Event, KeyChanged, KeysTracked
from quorate.kv.definitions.definition import Command, Definition
from quorate.kv.reads import Query
from quorate.node.calls.requests import Read, Request, Write
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection
from quorate.node.connections.state import Tracker, TrackingOptions
from quorate.node.connections.waiter import Waiter
from quorate.node.features.tracking.outbox import EVERYTHING, Invalidation, InvalidationOutbox
from quorate.node.features.tracking.tables import ChangedKeys, KeyTable, PrefixTable
from quorate.node.features.tracking.unapplied import UnappliedWrites
from quorate.node.monitoring.sources import TrackingCounts
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.levels import Since
from quorate.raft.deadlines import earliest
from quorate.replica.outcomes import Completed, ReadAnswered, ReadReady, Report

KEYS_PER_MESSAGE: Final = 1_000
"""The most keys in one broadcast message, since it is sorted and encoded without a pause."""
_KEYS_PER_TURN: Final = 1_000
"""This many keys are evicted or freed in a turn, and one more for each key that is added."""


class Trackers(NodePart):
    """Manages a node's trackers. This part sleeps while there are none."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        max_bytes = parts.limits.at_level(Since.MESSAGES).tracking_bytes
        self.keys = KeyTable(parts.interest, max_bytes)
        self.prefixes = PrefixTable(parts.interest)
        self._connections = parts.get(ConnectionTable).by_id
        self._trackers: dict[int, Tracker] = {}
        pushes = parts.get(ConnectionTable).memory.pushes
        self._outbox = InvalidationOutbox(self._trackers, self._connections, pushes)
        self._unapplied = UnappliedWrites(parts)
        self._released: list[Report] = []  # outcomes of writes that have waited for the outbox
        self._answers_writes = False  # in this turn
        self._ids = count(1)
        self._could_serve = False
        self._was_flushed = False
        parts.listen(self, KeyChanged, KeysTracked, AllKeysChanged)
        self.sleep()

    def counts(self) -> TrackingCounts:
        keys, prefixes = self.keys, len(self.prefixes)
        return TrackingCounts(len(self._trackers), len(keys), keys.items, keys.size, prefixes)

    # ------------------------------------------------------------------ connections

    def start(
        self, connection: Connection, options: TrackingOptions, prefixes: list[bytes]
    ) -> None:
        """Begins to track a connection, or changes its options and adds prefixes."""
        tracker = connection.state.tracker
        if tracker is None:
            tracker = connection.state.tracker = Tracker(next(self._ids), connection.id)
            self._trackers[tracker.id] = tracker
        tracker.options, tracker.is_redirect_broken = options, False
        for prefix in prefixes:
            self.prefixes.add(tracker, prefix)
        self.wake()

    def forget(self, connection: Connection, _now: int) -> None:
        """Ends the tracking of a connection, if there is any."""
        self._outbox.forget(connection)
        tracker, connection.state.tracker = connection.state.tracker, None
        if tracker is not None:
            del self._trackers[tracker.id]
            self.prefixes.remove(tracker)
            if not self._trackers:
                self.keys.clear()
                self._release_after_round(self._unapplied.take_all())

    def finish_all(self) -> None:
        """Closes all trackers' connections and redirect targets, after their pending replies.

        Call this when the node may miss a change. A client drops its cache when its connection
        closes, but the pending replies may take seconds, so the caches are invalidated first.
        """
        for tracker in self._trackers.values():
            self._outbox.send_last(tracker)
            for connection_id in (tracker.connection_id, tracker.options.redirect):
                if connection_id in self._connections:
                    self._connections[connection_id].finish()
        self._release_after_round(self._unapplied.take_all())

    def invalidate_all(self, tracker: Tracker) -> None:
        """Empties a client's cache after its earlier replies, whose keys could not be tracked."""
        self._outbox.send(tracker, EVERYTHING)

    def cover_waiter(self, waiter: Waiter) -> None:
        """Makes a tracked blocking read invalidate its keys right after its reply.

        That reply may be a timeout, which the state machine never sees.
        """
        tracker = waiter.connection.state.tracker
        if tracker is not None and tracker.tracks_reads and not waiter.command.is_write:
            keys = [key for key, _ in waiter.command.used_keys(waiter.arguments)]
            waiter.on_finish = partial(self._invalidate, keys, (tracker.id,))

    # ------------------------------------------------------------------ events of the machine

    def take_event(self, event: Event, _now: int) -> None:
        if not self._trackers:
            return
        if isinstance(event, KeyChanged):
            self._key_changed(event)
        elif isinstance(event, KeysTracked):
            self._add_keys(event)
        else:
            self._flush()

    def machine_replaced(self, _now: int) -> None:
        self.finish_all()

    def _flush(self) -> None:
        self.keys.clear()
        self._empty_caches()

    def _empty_caches(self) -> None:
        self._was_flushed = True  # one message will do for all flushes of a turn

    def _add_keys(self, event: KeysTracked) -> None:
        if event.reader in self._trackers:
            for key in event.keys:
                self.keys.add(key, event.reader)
            self._evict(len(event.keys))
            self.keys.free(len(event.keys))

    def _key_changed(self, event: KeyChanged) -> None:
        key, writer = event.key, event.writer
        readers = self.keys.pop(key)
        if writer in readers:
            # It stays tracked, unlike in Redis: the client may now cache what it has written.
            self.keys.add(key, writer)
            readers = [reader for reader in readers if reader != writer]
        if readers:
            self._invalidate([key], readers)
        self.prefixes.note_change(key, writer)

    # ------------------------------------------------------------------ turns

    @property
    def needs_turn(self) -> bool:
        """Whether `advance` has something to do at once."""
        return (
            self.keys.has_cleared_keys
            or self.keys.is_over_limit
            or self.prefixes.has_changes
            or self._was_flushed
            or bool(self._released)
            or self._outbox.has_work
            or self._outbox.can_release
        )

    def deadline(self, now: int) -> int | None:
        return now if self.needs_turn else earliest(self._unapplied.deadline, self._outbox.due_at)

    def screen_reports(self, reports: list[Report], now: int) -> list[Report]:
        """Sends invalidations, and defers reads and the outcomes of writes while some remain."""
        self._send_collected()
        if self._trackers:
            reports = self._unapplied.screen(reports)
            # A write's outcome may come in an earlier turn, while its reply waits for such a read.
            self._answers_writes |= any(map(_is_read_before_write, reports))
        outcomes: list[Report] = [each for each in reports if isinstance(each, Completed)]
        forbids_caching = self._forbids_caching(reports)
        if not self._outbox.has_work:
            self._was_flushed |= forbids_caching
            self._answers_writes |= bool(outcomes)
            return self._take_released() + reports
        self._release_after_round(outcomes)
        for report in reports:
            if isinstance(report, ReadReady):
                self._outbox.defer(partial(self.parts.tickets.deliver, report, now))
        if forbids_caching:
            self._outbox.defer(self._empty_caches)
        return [report for report in reports if not isinstance(report, ReadReady | Completed)]

    def _forbids_caching(self, reports: list[Report]) -> bool:
        """Whether these reports lead to values whose invalidations may be late."""
        if self.parts.turn.is_shedding:
            return any(isinstance(each, ReadReady | ReadAnswered | Completed) for each in reports)
        return self._unapplied.is_overdue and any(isinstance(each, ReadReady) for each in reports)

    def _release_after_round(self, outcomes: list[Report]) -> None:
        if outcomes:
            self._outbox.defer(partial(self._released.extend, outcomes))

    def _take_released(self) -> list[Report]:
        outcomes = self._released.copy()
        self._released.clear()
        self._answers_writes |= bool(outcomes)
        return outcomes

    def begin_turn(self, turn: Turn) -> None:
        self._outbox.begin_turn(turn.now)

    def end_turn(self, turn: Turn) -> None:
        self.parts.deliver_events(turn.now)  # of the reads that were just answered
        self._outbox.end_turn(turn.ready.replies, turn.now, answers_writes=self._answers_writes)
        self._answers_writes &= self.parts.tickets.is_paused

    def advance(self, turn: Turn) -> None:
        """Sends the invalidations that were collected or held, and shrinks the key table.

        A node that stops serving may miss changes, so it closes its trackers. Trackers that start
        after that cannot cache anything, so they may stay.
        """
        can_serve = turn.outage_error is None and not (turn.is_shedding or turn.cannot_commit)
        if self._could_serve and not can_serve:
            self.finish_all()
        self._could_serve = can_serve
        if (due := self._unapplied.deadline) is not None and turn.now >= due:
            self._empty_caches()
            self._release_after_round(self._unapplied.take_overdue(turn.now))
        self._outbox.advance()
        self._send_collected()
        self._evict(_KEYS_PER_TURN)
        self.keys.free(_KEYS_PER_TURN)
        self._unapplied.request_index(turn.now)
        if self._released:
            self.parts.tickets.deliver_all(self._take_released(), turn.now)
        self._outbox.release_held()
        if not (self._trackers or self.needs_turn or self._outbox.is_holding):
            self.sleep()

    def _send_collected(self) -> None:
        """Starts a round, including the batched invalidations for prefixes and flushes.

        Call this before reads are confirmed, so that their replies follow these invalidations too.
        """
        if self._outbox.is_in_round:
            return
        for changed, receivers in self.prefixes.take_changes():
            items = iter(changed.items())
            while part := dict(islice(items, KEYS_PER_MESSAGE)):
                self._broadcast(part, receivers)
        if self._was_flushed:
            self._was_flushed = False
            self._outbox.add(EVERYTHING, [*self._trackers])
        self._outbox.begin_round()

    def _broadcast(self, changed: ChangedKeys, receivers: list[int]) -> None:
        keys, writers = sorted(changed), set(changed.values())
        if any(writers):
            for writer in writers.intersection(receivers):
                if foreign := [key for key in keys if changed[key] != writer]:
                    self._invalidate(foreign, (writer,))
            receivers = [each for each in receivers if each not in writers]
        self._invalidate(keys, receivers)

    def _evict(self, most: int) -> None:
        """Invalidates the oldest keys while the table is over a limit."""
        for _ in range(most):
            if not self.keys.is_over_limit:
                return
            key = self.keys.next_victim()
            self._invalidate([key], self.keys.pop(key))

    def _invalidate(self, keys: list[bytes], receivers: Collection[int]) -> None:
        self._outbox.add(Invalidation(keys), receivers)
        if self._outbox.is_over_limit:
            self._outbox.clear()
            self._flush()


def _is_read_before_write(report: Report) -> bool:
    """Whether this answers a client's read that ran with the next write of its pipeline."""
    return isinstance(report, ReadAnswered) and report.ticket > 0  # `AUTHOR` has no ticket


def with_tracker(request: Request, command: Definition, tracker: Tracker) -> Request:
    """Returns the request tagged with its tracker's id, if the tracking options require that."""
    reader = tracker.id if tracker.tracks_reads else 0
    if isinstance(request, Read) and reader:
        query: Query = request.query.copy()
        query.reader = reader
        return Read(query, request.to_reply, may_take_long=request.may_take_long)
    if not isinstance(request, Write):
        return request
    if isinstance(command, Command) and not command.is_scripting:
        reader = 0  # as in Redis, a write tracks nothing, even if it answers with a value
    writer = tracker.id if tracker.options.skips_own_writes else 0
    if not reader and not writer:
        return request
    arguments = [b"AUTHOR", b"%d" % reader, b"%d" % writer]
    write = Write(request.command, request.returned, request.cost_keys)
    write.author = Query(INTERNAL.commands[b"AUTHOR"], arguments)
    return write
