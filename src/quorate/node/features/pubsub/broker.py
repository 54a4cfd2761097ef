"""Manages a node's Pub/Sub subscribers, from their first command until they disconnect.

The broker gives one guarantee: from its confirmation until it ends, a subscription receives every
message, in log order. Whenever the node cannot guarantee this, it closes the connection, so the
client resubscribes and knows that it may have missed messages. A client that follows its position
can instead resume from there, on any node whose `History` reaches back far enough.

What clients publish on Sentinel's event channels is not delivered. A Sentinel client trusts those
channels, and would take its password to whichever server the message names.
"""

from collections.abc import Sequence
from functools import partial
from itertools import batched
from typing import Final

from quorate.kv.data.events.records import (
    Event,
    MessagesDropped,
    MessagesMarked,
    Published,
    SubscribersCounted,
)
from quorate.kv.errors import RefusedError
from quorate.node.admission.condition import Condition
from quorate.node.calls.replies import READ_UNAVAILABLE
from quorate.node.connection_table import ConnectionTable, WaitList
from quorate.node.connections.connection import Connection
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.features.logins.logins import KnownUsers
from quorate.node.features.pubsub.delivery import (
    MessageDelivery,
    Subscriber,
    SubscriptionChange,
    final_changes,
    requested_changes,
)
from quorate.node.features.pubsub.history import History
from quorate.node.features.pubsub.renewals import RenewalSchedule
from quorate.node.features.pubsub.replay import Replayer
from quorate.node.features.pubsub.subscriber_counts import AbsentNodes, CountWriter
from quorate.node.features.sentinel.master import SentinelMaster
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.monitoring.log_lines import describe_client
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import Overview
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.levels import Since
from quorate.protocol.replies import NAME_TAKEN, Reply
from quorate.protocol.sentinel import EVENT_CHANNELS
from quorate.raft.configuration import NodeId
from quorate.raft.deadlines import earliest
from quorate.wire.resp_reply import encode_error, encode_push

MAX_UNCONFIRMED: Final = 1_000
"""With this many changes under way, the next subscription command of a connection waits."""
_READ_AHEAD_BYTES: Final = 4_096
_LARGE_FRACTION: Final = 64
"""A subscriber below this fraction of the cluster's limit is never closed for others' sake."""

NOT_CONFIRMED: Final = encode_error(
    "NOTEXECUTED", "this node cannot confirm a change of subscriptions now: connect again"
)
TABLE_FULL: Final = encode_error(
    "ERR",
    "subscriptions of the cluster exceed maximum allowed memory: end some, or raise maxmemory",
)
DISPLACED: Final = encode_error("NOTEXECUTED", NAME_TAKEN)
GAP: Final = encode_error("GAP", "this node does not have all messages since that position")

_REPLAY_FRACTION: Final = 16
"""A replay fills only this fraction of a subscriber's buffer."""
_LEADER_CHECK_PERIOD_US: Final = 100_000
_RENEWALS_PER_ACTION: Final = 100


class Broker(NodePart):
    """Runs Pub/Sub on one node. This part sleeps until the cluster has its first subscriber."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        raft = parts.replica.raft
        self._replica = parts.replica
        self._overview = parts.get(Overview)
        self._sentinel = parts.get(SentinelMaster)
        self._leader: NodeId | None = None
        self._check_leaders_at = 0
        self._meter = parts.get(Meter)
        self._users = parts.get(KnownUsers)
        self._limits = parts.limits.at_level(Since.MESSAGES)  # earlier levels have no subscribers
        self._condition = parts.get(Condition)
        self._in_flight = parts.get(InFlight)
        self._waits = parts.get(WaitList)
        self._pushes = parts.get(ConnectionTable).memory.pushes
        self._subscribers: dict[int, Subscriber] = {}  # by the id of the connection
        self._named: dict[tuple[bytes, int], Subscriber] = {}  # by name and serial
        self._history = History(self._limits.kept_message_bytes)
        self._delivery = MessageDelivery(self._meter.subscriptions, self._history)
        buffer_bytes = self._limits.connection_push_bytes // _REPLAY_FRACTION
        self._replayer = Replayer(self._history, buffer_bytes, self._queue_position)
        self._renewals = RenewalSchedule(self._history, self._limits.kept_message_bytes)
        election_timeout_us = parts.settings.raft.election_timeout_us
        self._absent = AbsentNodes(raft, self._in_flight.node_writes, election_timeout_us)
        self._counts = CountWriter(
            raft.me,
            self._in_flight,
            self._delivery,
            on_change=self._changed,
            on_loss=partial(self._close_all, "the cluster may no longer count them"),
        )
        self._reviewed_users = self._users.users
        self._evicted: Subscriber | None = None  # the largest whose rows may await removal
        self._cannot_serve = False
        self._progress_at = -self._limits.command_timeout_us
        parts.listen(self, Published, MessagesMarked, SubscribersCounted, MessagesDropped)
        self.sleep()

    # ------------------------------------------------------------------ commands

    def request(
        self, connection: Connection, kind: bytes, names: Sequence[bytes], now: int, *, joins: bool
    ) -> None:
        """Queues a subscription command and suspends its connection. Empty `names` means all."""
        subscriber = self._subscriber_of(connection)
        confirmed: Sequence[bytes | None] = names or subscriber.names(kind) or [None]
        subscriber.unconfirmed += len(confirmed)
        self._counts.add(requested_changes(subscriber, kind, confirmed, joins=joins))
        if self._cannot_serve:
            self._close(subscriber, now, NOT_CONFIRMED)
        else:
            self._begin_wait(subscriber, NOT_CONFIRMED, now)

    def _subscriber_of(self, connection: Connection) -> Subscriber:
        subscriber = self._subscribers.get(connection.id)
        if subscriber is None:
            subscriber = self._subscribers[connection.id] = Subscriber(connection)
        self.wake()
        return subscriber

    def interrupt_wait(self, connection: Connection, now: int) -> bool:
        """Lets a further subscription command follow unconfirmed ones, unless there are many."""
        wait = connection.wait
        if wait is None or self._subscribers[connection.id].unconfirmed >= MAX_UNCONFIRMED:
            return False
        wait.on_end = None
        self._waits.end(connection, now)
        return True

    def ping(self, connection: Connection, reply: bytes, now: int) -> None:
        """Answers a subscriber's `PING` after all messages that were published before it."""
        subscriber = self._subscribers[connection.id]
        subscriber.unconfirmed += 1
        self._in_flight.reads.request_index(partial(self._queue_pong, subscriber, reply))
        self._begin_wait(subscriber, READ_UNAVAILABLE, now)

    def _queue_pong(self, subscriber: Subscriber, reply: bytes, _ticket: int) -> None:
        """Handles a `PING`'s read index. The events of all earlier entries have arrived."""
        self._delivery.add_action(partial(self._pong, subscriber, reply))

    def follow(self, connection: Connection, start: tuple[bytes, int, int] | None) -> None:
        """Turns on positions. `start` has the identity, position and count to resume from."""
        if connection.id in self._subscribers:
            raise RefusedError("QUORATE.FOLLOW must come before all subscription commands")
        subscriber = self._subscriber_of(connection)
        subscriber.is_following = True
        if start is not None:
            identity, position, subscriber.to_skip = start
            subscriber.is_resuming = True
            subscriber.position = position if identity == self._identity else -1

    def name(self, connection: Connection, name: bytes, serial: int, *, level: int) -> None:
        """Turns on renewals, and counting by name if the cluster's level allows it."""
        subscriber = self._subscribers.get(connection.id)
        if (
            subscriber is None
            or not subscriber.is_following
            or subscriber.topics
            or subscriber.name
        ):
            raise RefusedError("the name must follow QUORATE.FOLLOW, before all subscriptions")
        if self._named.setdefault((name, serial), subscriber) is not subscriber:
            raise RefusedError(NAME_TAKEN, code="NOTEXECUTED")
        subscriber.name, subscriber.serial = name, serial
        subscriber.is_counted_by_name = subscriber.may_linger = level >= Since.NAMED_SUBSCRIBERS

    def unfollow(self, connection: Connection, name: bytes, *, level: int) -> None:
        """Ends the count of a named subscriber, whichever node it has used."""
        if (subscriber := self._subscribers.get(connection.id)) is not None:
            subscriber.may_linger &= subscriber.name != name
        if level >= Since.NAMED_SUBSCRIBERS:
            self._counts.add_farewell(name)
            self.wake()

    def request_position(self, connection: Connection, now: int) -> None:
        """Reports a position after all earlier messages, including those that were missed."""
        subscriber = self._subscriber_of(connection)
        subscriber.unconfirmed += 1
        self._in_flight.reads.request_index(partial(self._caught_up, subscriber))
        self._begin_wait(subscriber, READ_UNAVAILABLE, now)

    def _caught_up(self, subscriber: Subscriber, _ticket: int) -> None:
        if not self._replica.tasks.awaits_snapshot:  # otherwise events are being discarded
            self._history.pass_entry(self._replica.state.last_applied)
        if subscriber.is_resuming:
            self._replayer.waiting[subscriber] = None
        else:
            self._queue_position(subscriber, True)

    def _queue_position(self, subscriber: Subscriber, is_complete: bool) -> None:  # noqa: FBT001
        self._delivery.add_action(partial(self._report_position, subscriber, is_complete))

    def _report_position(self, subscriber: Subscriber, is_complete: bool, now: int) -> int:  # noqa: FBT001
        if not (is_complete or subscriber.has_ended):
            self._close(subscriber, now, GAP)
        subscriber.is_resuming = False
        reply = encode_push([b"position", self._position], subscriber.connection.state.protocol)
        return self._pong(subscriber, reply, now)

    @property
    def _identity(self) -> bytes:
        return self._overview.read_origin().identity.encode()

    @property
    def _position(self) -> bytes:
        """The running action's position. It names the cluster, as a restore repeats indexes."""
        return b"%b:%a" % (self._identity, self._delivery.position)  # mypyc's %d leaks from 2**62

    def _renew(self, subscribers: list[Subscriber], _now: int) -> int:
        renewal: list[Reply] = [b"renewal", self._position]
        pushes = {2: encode_push(renewal, 2), 3: encode_push(renewal, 3)}
        for each in subscribers:
            if each.topics and not (each.has_ended or each.is_resuming):
                each.connection.push(pushes[each.connection.state.protocol])
        return len(subscribers)

    def _queue_renewals(self) -> None:
        for part in batched([*self._named.values()], _RENEWALS_PER_ACTION, strict=False):
            self._delivery.add_action(partial(self._renew, [*part]))

    def forget(self, connection: Connection, now: int) -> None:
        """Ends a connection's subscriptions now. The replicated counts are updated later."""
        subscriber = self._subscribers.pop(connection.id, None)
        if subscriber is not None:
            subscriber.has_ended = True
            self._named.pop((subscriber.name, subscriber.serial), None)
            self._counts.add_final(subscriber, final_changes(subscriber), now)

    def _begin_wait(self, subscriber: Subscriber, error: bytes, now: int) -> None:
        deadline = now + self._limits.command_timeout_us
        wait = Wait(WaitReason.SUBSCRIPTION, deadline, partial(self._end_wait, subscriber, error))
        wait.input_bytes = 0 if subscriber.connection.unread else _READ_AHEAD_BYTES
        self._waits.begin(subscriber.connection, wait)

    def _end_wait(self, subscriber: Subscriber, error: bytes, now: int) -> None:
        """Closes a connection whose wait has timed out, unless the node is merely busy."""
        if subscriber.has_ended or not subscriber.unconfirmed:
            return
        has_progress = now < self._progress_at + self._limits.command_timeout_us
        is_served = self._delivery.has_actions or subscriber in self._replayer.waiting
        if has_progress or is_served or self._replica.is_working(now):
            self._begin_wait(subscriber, error, now)
        else:
            self._close(subscriber, now, error)

    def _changed(self, change: SubscriptionChange, is_refused: bool, now: int) -> None:  # noqa: FBT001
        subscriber, self._progress_at = change.subscriber, now
        if subscriber.has_ended:
            return
        if is_refused:
            self._close_for_room(subscriber, now)
        elif change.joins and not subscriber.may_join(change.topic, self._users.users):
            self._close(subscriber, now)
        else:
            subscriber.confirm(change, self._position if subscriber.is_following else b"")
            self._count_answer(subscriber, now)

    def _close_for_room(self, subscriber: Subscriber, now: int) -> None:
        client = describe_client(subscriber.connection)
        self._meter.refusals.add(["subscriptions"], command="subscribe", client=client, now=now)
        subscriber.may_linger = False  # others need its room now
        self._close(subscriber, now, TABLE_FULL)
        if self._evicted is None or self._evicted.size < subscriber.size:
            self._evicted = subscriber

    def _evict_largest(self, limit: int, now: int) -> int:
        """Closes the largest subscriber, unless an earlier one's rows are still being removed."""
        if self._subscribers and (self._evicted is None or not self._evicted.topics):
            largest = max(self._subscribers.values(), key=lambda each: each.size)
            if largest.size > limit // _LARGE_FRACTION:
                self._close_for_room(largest, now)
        return 1

    def _pong(self, subscriber: Subscriber, reply: bytes, now: int) -> int:
        if not subscriber.has_ended:
            if reply:
                subscriber.connection.push(reply)
            self._count_answer(subscriber, now)
        return 1

    def _count_answer(self, subscriber: Subscriber, now: int) -> None:
        subscriber.unconfirmed -= 1
        if not subscriber.unconfirmed:
            connection = subscriber.connection
            self._end_own_wait(connection, now)
            if connection.unread or connection.final_reply is not None:
                connection.activate()

    def _end_own_wait(self, connection: Connection, now: int) -> None:
        if connection.awaits_confirmation:
            self._waits.end(connection, now)

    def _close(self, subscriber: Subscriber, now: int, error: bytes = b"") -> None:
        """Closes a connection after its queued pushes. A client might ignore a mere error."""
        connection = subscriber.connection
        self.forget(connection, now)
        self._end_own_wait(connection, now)
        connection.unread.clear()
        connection.finish(error)
        connection.activate()  # its input may have ended before

    # ------------------------------------------------------------------ events

    def take_event(self, event: Event, now: int) -> None:
        if isinstance(event, Published):
            if event.channel not in EVENT_CHANNELS:
                self._history.add(event)
                if event.topics:
                    self._delivery.add_message(event)
        elif isinstance(event, MessagesMarked):
            self._history.mark(event)
        elif isinstance(event, SubscribersCounted):
            self._counted(event, now)
        else:
            self._close_all("keyspace events took too much work", now)

    def _counted(self, event: SubscribersCounted, now: int) -> None:
        self.wake()
        for key in event.displaced:
            if (subscriber := self._named.get(key)) is not None:
                self._close(subscriber, now, DISPLACED)
        if event.node == self._replica.raft.me:
            self._counts.counted(event, now)
        else:
            self._absent.counted(event)
            if event.has_dropped:
                for message in self._sentinel.announce_loss(NodeId(event.node), now):
                    self._delivery.add_message(message)
        if event.exceeded_bytes:
            self._delivery.add_action(partial(self._evict_largest, event.exceeded_bytes))

    def machine_replaced(self, now: int) -> None:
        """Closes the subscribers. The new machine's first events report the rows that it has."""
        self._close_all("this node has skipped log entries by catching up with a snapshot", now)
        self._counts.are_stale = False
        self._absent.clear()
        self._history.skip_entries(self._replica.state.last_applied)

    def _close_all(self, reason: str, now: int) -> None:
        """Closes every connection that has a subscription, because it may miss messages."""
        if self._delivery.subscribers:
            closed = [each for each in self._subscribers.values() if each.topics]
            for subscriber in closed:
                self._close(subscriber, now)
            if closed:
                self.parts.turn.ready.log(
                    f"closed the connections of {len(closed)} subscribers: {reason}"
                )
                self._meter.subscriptions.closed += len(closed)
            self._counts.are_stale = True
        self._evicted = None
        self._counts.reset()

    # ------------------------------------------------------------------ the node's turn

    def deadline(self, now: int) -> int | None:
        if self._delivery.has_work or self._counts.has_work:
            return now
        if self._replayer.waiting:
            return self._replayer.due_at
        check_at = None if self._cannot_serve else self._absent.due_at
        return earliest(self._counts.lingers_until, check_at)

    def has_work(self, _turn: Turn) -> bool:
        return self._counts.has_changes

    @property
    def is_listening(self) -> bool:
        """Whether messages or confirmations depend on how soon this node applies entries."""
        return bool(self._delivery.subscribers) or self._counts.has_batch

    def advance(self, turn: Turn) -> None:
        """Delivers some messages, and closes the subscribers that cannot stay."""
        now = turn.now
        reason = self._reason_not_to_serve(is_refusing=turn.outage_error is not None)
        if reason and not self._cannot_serve:
            self._stop_serving(reason, now)
        self._cannot_serve = bool(reason)
        if self._replica.raft.leader != self._leader or now >= self._check_leaders_at:
            self._check_leaders_at = now + _LEADER_CHECK_PERIOD_US
            self._leader = self._replica.raft.leader
            for message in self._sentinel.check_leaders(now):
                self._delivery.add_message(message)
        if self._users.users is not self._reviewed_users:
            self._review_permissions(now)
        start_index = max(self._replica.raft.snapshot.index, self._replica.linked_at_index)
        if self._renewals.take_due(start_index, now):
            self._queue_renewals()
        self._counts.end_lingering(now)
        if self._replayer.waiting and not self._pushes.has_overflowed:
            self._replayer.advance(now)
        if self._delivery.has_work and not self._pushes.has_overflowed:
            self._delivery.advance(now)
        if self._delivery.waiting_bytes > self._limits.node_push_bytes:
            self._close_all("messages arrive faster than this node can distribute them", now)
        if self._absent.since and not reason:
            self._absent.advance(now)

    def submit(self, turn: Turn) -> None:
        """Puts the changes of this turn ahead of the clients' writes, which are submitted next."""
        if not self.parts.tickets.is_paused:
            self._counts.advance(turn.now, can_submit=turn.can_submit)

    def end_turn(self, turn: Turn) -> None:
        if self.is_listening:
            turn.note_listener()

    def _reason_not_to_serve(self, *, is_refusing: bool) -> str:
        """Returns why the node cannot keep subscribers; empty if it can."""
        if self._condition.is_leaving:
            return "stopping"
        return self._overview.serving.reason_not_to_serve or (
            "not the leader" if is_refusing else ""
        )

    def _stop_serving(self, reason: str, now: int) -> None:
        self._close_all(f"this node is {reason}", now)
        for subscriber in [each for each in self._subscribers.values() if each.unconfirmed]:
            self._close(subscriber, now, NOT_CONFIRMED)

    def _review_permissions(self, now: int) -> None:
        users = self._reviewed_users = self._users.users
        for subscriber in [*self._subscribers.values()]:
            if subscriber.topics and not subscriber.may_stay(users):
                self._close(subscriber, now)
