"""Keeps the replicated subscriber counts up to date. The table has a row per node and topic.

Subscription changes go into the log in batches. A batch takes effect when this node applies it, at
its position among the messages. So a subscriber gets every message after its confirmation, and no
message that the node saw before a restart.

Many applications publish on another connection without waiting for the confirmation. So a batch
does not wait for earlier batches. It goes into the same session as the clients' writes, ahead of
the writes from the same turn.

The table has a memory limit, and a *reserve* of extra room above that limit. A subscriber that
exceeds the limit must be closed before it also uses up the reserve, which other subscribers need.
For that reason, a batch that has reached its maximum size does delay the next batch.

Rows hold absolute counts. While the node has no subscribers, a write replaces all of the node's
rows, since any existing rows are left over from before a restart or from closed subscribers.

The leader drops the rows of nodes that are unresponsive or have left the cluster. Otherwise their
subscribers would be counted forever. A node that is merely slow eventually applies that entry, and
then closes its subscribers.

Subscribers that move between nodes are counted by name instead (see `named_subscribers`). If the
connection of such a subscriber ends without a farewell, it may be on its way to another node, so it
*lingers*. If it was waiting for an answer, it has probably given this node up, and gets the time of
a move. Otherwise its process has probably ended, and it lingers only briefly.

Replicating the counts makes the results of `PUBLISH` and `PUBSUB` exact, even in scripts.
"""

import itertools
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from heapq import heappop, heappush
from typing import Final

from quorate.kv.data.events.records import SubscribersCounted
from quorate.kv.data.events.subscribers import NAMED
from quorate.kv.formats.entries import encode_request
from quorate.kv.formats.subscriptions import (
    CountNamedSubscribers,
    CountSubscribers,
    DropSubscribers,
    NamedChange,
)
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.features.pubsub.delivery import (
    MessageDelivery,
    Subscriber,
    SubscriptionChange,
    leaving,
)
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.node_writes import OUTCOME_UNKNOWN, NodeWrites
from quorate.protocol.replies import Reply
from quorate.raft.configuration import NodeId
from quorate.raft.server_state import ServerState

MAX_BATCH_CHANGES: Final = 1_000
MAX_BATCH_BYTES: Final = 256 * 1024
MAX_BATCHES: Final = 32
MAX_FAREWELLS: Final = 100_000
"""Beyond this, the oldest are ignored. Those subscribers count until their moves time out."""
LINGER_US: Final = 1_000_000
_MOVER_LINGER_US: Final = 10_000_000

OnChange = Callable[[SubscriptionChange, bool, int], None]
"""Called with an applied change, whether the table rejected it, and the current time."""

SILENT_ELECTION_TIMEOUTS: Final = 2
MOVE_TIMEOUT_US: Final = 15_000_000
"""Subscriptions end when they have been moving for this long."""
_MAX_TIMED_MOVES: Final = 10_000
_CHECK_PERIOD_US: Final = 100_000


class _Batch:
    """Changes on their way through the log and the queue of messages."""

    def __init__(self, changes: list[SubscriptionChange]) -> None:
        self.changes = changes
        size = sum(len(change.topic) for change in changes)
        self.is_full = len(changes) >= MAX_BATCH_CHANGES or size >= MAX_BATCH_BYTES
        self.write: CountSubscribers | None = None
        """The write for the log; None if no count changes."""
        self.slot: ReplySlot | None = None
        """Gets the outcome of the write, unless that only drops stale rows."""
        self.refused: frozenset[bytes] = frozenset()
        """The topics for which the table had no room."""


class CountWriter:
    """Writes this node's subscriber counts to the log.

    Args:
        on_change: called for each change, in order.
        on_loss: called with the current time if messages may have been missed. It must close the
            subscribers and call `reset`.
    """

    def __init__(
        self,
        node: int,
        in_flight: InFlight,
        delivery: MessageDelivery,
        *,
        on_change: OnChange,
        on_loss: Callable[[int], None],
    ) -> None:
        self.are_stale = False
        """Whether the table may have rows of this node that match no subscribers."""
        self._node = node
        self._process = in_flight.own_session.process
        self._in_flight = in_flight
        self._delivery = delivery
        self._on_change = on_change
        self._on_loss = on_loss
        self._waiting: deque[Iterator[SubscriptionChange]] = deque()
        self._lingering: list[tuple[int, int, Iterator[SubscriptionChange]]] = []  # a heap
        self._serials = itertools.count()  # break ties in that heap
        self._farewells: deque[bytes] = deque(maxlen=MAX_FAREWELLS)
        self._in_log: deque[_Batch] = deque()  # the first one has a write
        self._in_queue: deque[_Batch] = deque()
        # The state once these batches are applied, each value with the last batch to change it.
        self._counts: dict[bytes, tuple[int, _Batch]] = {}
        self._joined: dict[tuple[Subscriber, bytes], tuple[bool, _Batch]] = {}
        self._can_submit = False
        self._last_number = 0

    @property
    def has_batch(self) -> bool:
        return bool(self._in_log or self._in_queue)

    @property
    def has_changes(self) -> bool:
        return bool(self._waiting or self._farewells) or self.are_stale or self._has_timed_out

    @property
    def has_work(self) -> bool:
        """Whether `advance` would do anything."""
        return self._has_timed_out or self._may_begin_batch

    def add(self, changes: Iterator[SubscriptionChange]) -> None:
        """Queues changes. The first is taken only when all earlier ones are in a batch."""
        self._waiting.append(changes)

    def add_final(
        self, subscriber: Subscriber, changes: Iterator[SubscriptionChange], now: int
    ) -> None:
        """Queues the changes of a subscriber that has ended."""
        if subscriber.may_linger:
            is_moving = subscriber.unconfirmed and (subscriber.topics or subscriber.serial)
            until = now + (_MOVER_LINGER_US if is_moving else LINGER_US)
            heappush(self._lingering, (until, next(self._serials), changes))
        else:
            self.add(changes)

    def add_farewell(self, name: bytes) -> None:
        self._farewells.append(name)

    @property
    def lingers_until(self) -> int | None:
        """When to call `end_lingering`."""
        return self._lingering[0][0] if self._lingering else None

    def end_lingering(self, now: int) -> None:
        while self._lingering and self._lingering[0][0] <= now:
            self.add(heappop(self._lingering)[2])

    def advance(self, now: int, *, can_submit: bool) -> None:
        """Begins the next batch. If `can_submit`, the clients' writes are submitted next."""
        self._can_submit = can_submit
        if self._has_timed_out:
            self._on_loss(now)
        if self._may_begin_batch:
            self._begin(_Batch(self._take_changes()), now)

    def counted(self, event: SubscribersCounted, now: int) -> None:
        """Handles a change of this node's rows, whatever has caused it."""
        write = self._in_log[0].write if self._in_log else None
        if write is not None and event.token == write.token:
            self._in_log[0].refused = event.refused
            self._queue(self._in_log.popleft())
            while self._in_log and self._in_log[0].write is None:
                self._queue(self._in_log.popleft())
        elif write is None or not write.replaces:  # otherwise that write will fix the rows
            self._on_loss(now)
            self.are_stale = event.since > 0

    def reset(self) -> None:
        """Forgets all subscriptions, and retries the unconfirmed requests in new batches."""
        self.are_stale |= self.has_batch  # its write may or may not take effect
        for batches in (self._in_log, self._in_queue):
            while batches:
                requested = [each for each in batches.pop().changes if each.is_requested]
                self._waiting.appendleft(iter(requested))
        self._counts.clear()
        self._joined.clear()
        self._delivery.clear()

    @property
    def _has_timed_out(self) -> bool:
        slot = self._in_log[0].slot if self._in_log else None
        return slot is not None and slot.reply is not None and slot.reply.startswith(b"-")

    @property
    def _may_begin_batch(self) -> bool:
        """Whether a new batch may start now.

        It must not overtake a write in the other session, or a write with no sequence number yet.
        """
        if not (self._can_submit and self.has_changes):
            return False
        if any(batch.is_full for batch in (*self._in_log, *self._in_queue)):
            return False
        return len(self._in_log) + len(self._in_queue) < MAX_BATCHES and not any(
            batch.write is not None and (batch.slot is None or batch.slot.stage == Stage.QUEUED)
            for batch in self._in_log
        )

    def _take_changes(self) -> list[SubscriptionChange]:
        changes: list[SubscriptionChange] = []
        size = 0
        for _ in range(2 * MAX_BATCH_CHANGES):  # the end of a command uses an iteration too
            if not self._waiting or len(changes) >= MAX_BATCH_CHANGES or size >= MAX_BATCH_BYTES:
                break
            change = next(self._waiting[0], None)
            if change is None:
                self._waiting.popleft()
            elif not (change.is_requested and change.subscriber.has_ended):
                changes.append(change)
                size += len(change.topic)
        return changes

    def _begin(self, batch: _Batch, now: int) -> None:
        counts, named = self._count_changes(batch)
        farewells = self._farewells
        gone = [farewells.popleft() for _ in range(min(len(farewells), MAX_BATCH_CHANGES))]
        if counts or named or gone or self.are_stale:
            self._last_number += 1
            token = b"%b/%d" % (self._process, self._last_number)
            replaces = self.are_stale or not (self._delivery.subscribers or self.has_batch)
            batch.write = (
                CountNamedSubscribers(self._node, token, replaces, counts, named, gone)
                if named or gone
                else CountSubscribers(self._node, token, replaces, counts)
            )
            write, self.are_stale = encode_request(batch.write), False
            if counts or named or gone:
                batch.slot = self._in_flight.add_first(write, now)
            else:  # must be retried after any timeout or rejection
                self._in_flight.node_writes.add(write, partial(self._cleared, batch), now)
        if batch.write is not None or self._in_log:
            self._in_log.append(batch)
        else:
            self._queue(batch)

    def _count_changes(self, batch: _Batch) -> tuple[dict[bytes, int], list[NamedChange]]:
        """Returns the new count of each row that a batch changes, and its changes by name."""
        delivery = self._delivery
        counts: dict[bytes, int] = {}
        named: list[NamedChange] = []
        for change in batch.changes:
            topic, key = change.topic, (change.subscriber, change.topic)
            has_joined = self._joined[key][0] if key in self._joined else delivery.has_joined(*key)
            if change.joins == has_joined:
                continue
            self._joined[key] = change.joins, batch
            if (subscriber := change.subscriber).is_counted_by_name:
                named.append(NamedChange(subscriber.name, subscriber.serial, topic, change.joins))
            else:
                count = self._counts[topic][0] if topic in self._counts else delivery.count(topic)
                counts[topic] = count + (1 if change.joins else -1)
                self._counts[topic] = counts[topic], batch
        return counts, named

    def _cleared(self, batch: _Batch, reply: Reply, now: int) -> None:
        """Stops waiting for the event of a write whose outcome is unknown."""
        if reply is OUTCOME_UNKNOWN and batch in self._in_log:
            self._on_loss(now)

    def _queue(self, batch: _Batch) -> None:
        self._in_queue.append(batch)
        self._delivery.add_action(self._complete_oldest)

    def _complete_oldest(self, now: int) -> int:
        """Applies the oldest batch. A rejected subscriber joins too, so leaving fixes the row."""
        batch, delivery = self._in_queue.popleft(), self._delivery
        for change in batch.changes:
            subscriber, topic = change.subscriber, change.topic
            is_refused = change.joins and topic in batch.refused and topic not in subscriber.topics
            if change.joins:
                if subscriber.has_ended:
                    self.add_final(subscriber, iter([leaving(subscriber, topic)]), now)
                delivery.join(subscriber, topic)
            else:
                delivery.leave(subscriber, topic)
            if topic in self._counts and self._counts[topic][1] is batch:
                del self._counts[topic]
            if (subscriber, topic) in self._joined and self._joined[subscriber, topic][1] is batch:
                del self._joined[subscriber, topic]
            self._on_change(change, is_refused, now)
        return len(batch.changes)


class AbsentNodes:
    """Lets the leader drop the rows of nodes that are unresponsive or have left, and end moves.

    A leader's heartbeats cause regular turns, but a single node has none. So moves have a deadline.
    """

    def __init__(self, raft: ServerState, writes: NodeWrites, election_timeout_us: int) -> None:
        self.since: dict[int, int] = {}
        """The `NodeRows.since` of each other node that has rows, by node id; read-only."""
        self._raft = raft
        self._writes = writes
        self._silent_us = SILENT_ELECTION_TIMEOUTS * election_timeout_us
        self._proposed: set[int] = set()
        self._checked_at = 0
        self._led_us = 0  # a clock that runs only while this node leads
        # Each value of `since[NAMED]`, with the `_led_us` at which its moves end. A later one
        # covers all earlier ones.
        self._moves: deque[tuple[int, int]] = deque(maxlen=_MAX_TIMED_MOVES)

    def counted(self, event: SubscribersCounted) -> None:
        """Notes a change of another node's rows."""
        if event.node == NAMED and event.since:
            self._moves.append((event.since, self._led_us + MOVE_TIMEOUT_US))
        elif event.node == NAMED:
            self._moves.clear()
        if event.since:
            self.since[event.node] = event.since
        else:
            self.since.pop(event.node, None)

    def clear(self) -> None:
        self.since.clear()
        self._moves.clear()

    @property
    def due_at(self) -> int | None:
        is_needed = NAMED in self.since and self._may_check
        return self._checked_at + _CHECK_PERIOD_US if is_needed else None

    @property
    def _may_check(self) -> bool:
        return self._raft.is_leader and not self._raft.handles_large_entry

    def advance(self, now: int) -> None:
        if now < self._checked_at + _CHECK_PERIOD_US or not self._may_check:
            return
        self._led_us += min(now - self._checked_at, self._silent_us)  # a pause does not count
        self._checked_at = now
        followers = self._raft.followers
        for node, latest in self.since.items():
            follower = followers.get(NodeId(node))
            is_absent = follower is None or follower.silent_us >= self._silent_us
            since = self._overdue_moves() if node == NAMED else latest
            if since and is_absent and node not in self._proposed:
                self._proposed.add(node)
                write = encode_request(DropSubscribers(node, since))
                self._writes.add(write, partial(self._answered, node, since), now)

    def _overdue_moves(self) -> int:
        """Returns the latest index whose moves are overdue; 0 if there is none."""
        return max([index for index, due_us in self._moves if due_us <= self._led_us], default=0)

    def _answered(self, node: int, since: int, reply: Reply, _now: int) -> None:
        self._proposed.remove(node)
        if node == NAMED and reply is not OUTCOME_UNKNOWN:
            while self._moves and self._moves[0][0] <= since:
                self._moves.popleft()
