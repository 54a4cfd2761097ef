"""Keeps this node's rows in the replicated table equal to its subscribers.

Changes of subscriptions wait here, and go into the log in batches, one batch at a time. A batch
takes effect when this node applies it, in its place among the messages. So a subscriber gets every
message behind its confirmation, and none that an earlier process of the node has seen.

Rows hold absolute numbers. While the node has no subscriber, a write replaces all of its rows: any
that exist are left from an earlier process, or from subscribers that were closed.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from quorate.kv.data.events import SubscribersCounted
from quorate.kv.formats.entries import encode_request
from quorate.kv.formats.subscriptions import CountSubscribers
from quorate.node.messages.delivery import Delivery
from quorate.node.messages.subscriber import Subscriber, SubscriptionChange
from quorate.node.requests.node_writes import OUTCOME_UNKNOWN, NodeWrites
from quorate.protocol.replies import Reply

MAX_BATCH_CHANGES: Final = 1_000
MAX_BATCH_BYTES: Final = 256 * 1024

OnChange = Callable[[SubscriptionChange, bool, int], None]
"""Takes a change that has taken effect, whether the table has refused it, and the present time."""


class _Batch:
    """Changes on their way through the log and the queue of messages.

    Attributes:
        write: None once this node has applied it, or if no count changes.
        refused: the topics for which the table had no room.
    """

    def __init__(self, changes: list[SubscriptionChange], write: CountSubscribers | None) -> None:
        self.changes = changes
        self.write = write
        self.refused: frozenset[bytes] = frozenset()


class OwnRows:
    """Writes the counts of one node.

    Args:
        node: the id of this node.
        process: tells this process from all others of the node.
        delivery: has the subscribers, and orders the changes among the messages.
        on_change: called for each change, in order.
        on_loss: called with the present time if messages may have been missed. It has to end the
            subscribers and call `reset`.

    Attributes:
        are_stale: whether the table may have rows of this node that match no subscribers.
    """

    def __init__(
        self,
        node: int,
        process: bytes,
        writes: NodeWrites,
        delivery: Delivery,
        *,
        on_change: OnChange,
        on_loss: Callable[[int], None],
    ) -> None:
        self.are_stale = False
        self._node = node
        self._process = process
        self._writes = writes
        self._delivery = delivery
        self._on_change = on_change
        self._on_loss = on_loss
        self._waiting: deque[Iterator[SubscriptionChange]] = deque()
        self._batch: _Batch | None = None
        self._last_number = 0

    @property
    def has_work(self) -> bool:
        """Whether `advance` would begin a batch."""
        return self._batch is None and (bool(self._waiting) or self.are_stale)

    @property
    def has_batch(self) -> bool:
        return self._batch is not None

    def add(self, changes: Iterator[SubscriptionChange]) -> None:
        """Queues changes. The first is taken only when all earlier ones are in a batch."""
        self._waiting.append(changes)

    def advance(self, now: int) -> None:
        """Begins the next batch, if there is none under way."""
        if not self.has_work:
            return
        changes = self._take_changes()
        counts = self._counts_after(changes)
        if not counts and not self.are_stale:
            self._batch = _Batch(changes, None)
            self._delivery.add_action(partial(self._complete, self._batch))
            return
        self._last_number += 1
        token = b"%b/%d" % (self._process, self._last_number)
        write = CountSubscribers(self._node, token, not self._delivery.subscribers, counts)
        self._batch, self.are_stale = _Batch(changes, write), False
        self._writes.add(encode_request(write), partial(self._answered, self._batch), now)

    def counted(self, event: SubscribersCounted, now: int) -> None:
        """Handles a change of this node's rows, whatever has caused it."""
        batch = self._batch
        write = None if batch is None else batch.write
        if batch is not None and write is not None and event.token == write.token:
            batch.write, batch.refused = None, event.refused
            self._delivery.add_action(partial(self._complete, batch))
        elif write is None or not write.replaces:  # else that write follows, and mends it
            self._on_loss(now)
            self.are_stale = event.since > 0

    def reset(self) -> None:
        """Forgets all subscriptions, and repeats the unconfirmed changes in a new batch."""
        batch, self._batch = self._batch, None
        if batch is not None:
            self._waiting.appendleft(iter(batch.changes))
        self._delivery.clear()

    def _take_changes(self) -> list[SubscriptionChange]:
        changes: list[SubscriptionChange] = []
        size = 0
        for _ in range(2 * MAX_BATCH_CHANGES):  # the end of a command takes a round too
            if not self._waiting or len(changes) >= MAX_BATCH_CHANGES or size >= MAX_BATCH_BYTES:
                break
            change = next(self._waiting[0], None)
            if change is None:
                self._waiting.popleft()
            elif not (change.is_requested and change.subscriber.has_ended):
                changes.append(change)
                size += len(change.topic)
        return changes

    def _counts_after(self, changes: list[SubscriptionChange]) -> dict[bytes, int]:
        """Returns the numbers of subscribers that the changes lead to, where they affect any."""
        delivery = self._delivery
        counts: dict[bytes, int] = {}
        joined: dict[tuple[Subscriber, bytes], bool] = {}
        for change in changes:
            topic, key = change.topic, (change.subscriber, change.topic)
            if change.joins != joined.get(key, delivery.has_joined(change.subscriber, topic)):
                joined[key] = change.joins
                counts[topic] = counts.get(topic, delivery.count(topic)) + (
                    1 if change.joins else -1
                )
        return counts

    def _answered(self, batch: _Batch, reply: Reply, now: int) -> None:
        """Handles the outcome of a write. Only an unknown one matters: its event may never come."""
        if reply is OUTCOME_UNKNOWN and batch is self._batch and batch.write is not None:
            self._on_loss(now)

    def _complete(self, batch: _Batch, now: int) -> int:
        """Makes the changes. A refused subscriber joins too: its leaving corrects the row."""
        self._batch = None
        delivery = self._delivery
        for change in batch.changes:
            subscriber, topic = change.subscriber, change.topic
            is_refused = change.joins and topic in batch.refused and topic not in subscriber.topics
            if change.joins:
                delivery.join(subscriber, topic)
            else:
                delivery.leave(subscriber, topic)
            self._on_change(change, is_refused, now)
        return len(batch.changes)
