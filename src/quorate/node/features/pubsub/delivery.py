"""Delivers published messages to this node's subscribers, in log order.

A *topic* is a channel, pattern or shard channel. One log entry may publish 100,000 messages, and
one message may have 10,000 subscribers. So messages wait in a single queue, and each call of
`advance` does a bounded amount of work. Subscription confirmations and other callbacks, such as the
reply to a `PING`, go through the same queue, which gives each an exact position among the messages.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from quorate.kv.acl.users import ANONYMOUS, User, Users
from quorate.kv.data.events.records import Published
from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL, row_bytes
from quorate.node.connections.connection import Connection
from quorate.node.features.pubsub.history import History
from quorate.node.monitoring.meter import SubscriptionFigures
from quorate.protocol.replies import Reply
from quorate.wire.resp_reply import RespVersion, encode_push

PREFIXES: Final = {CHANNEL: b"", PATTERN: b"p", SHARD_CHANNEL: b"s"}
"""The prefix of `subscribe`, `unsubscribe` and `message`, by kind of topic."""

PUSHES_AT_A_TIME: Final = 2_500
"""The work budget of one `advance`. Other work counts as an equivalent number of pushes."""
_MESSAGE_COST: Final = 4
ENCODED_BYTES_PER_PUSH: Final = 2_048
_JOINED_BYTES: Final = 16 * 1024
"""Consecutive messages of one topic become one push up to this size."""
Action = Callable[[int], int]
"""A queued callback that takes the current time and returns how many pushes it made."""


class Subscriber:
    """A connection's Pub/Sub state, from its first subscription command until close or `RESET`."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.topics: dict[bytes, None] = {}
        """Its confirmed subscriptions; read-only."""
        self.size = 0
        """The computed memory of the subscriptions, as if none were shared; read-only."""
        self.unconfirmed = 0
        """How many confirmations, and answers to `PING`, its connection waits for."""
        self.has_ended = False
        """Whether delivery has stopped. `topics` remains until the new counts are replicated."""
        self.is_following = False
        """Whether its confirmations carry positions."""
        self.name = b""
        """Empty unless it has sent `QUORATE.SUBSCRIBER`, after which it gets renewals."""
        self.serial = 0
        self.is_counted_by_name = False
        """Whether the table counts it among the `named_subscribers`, not in this node's rows."""
        self.may_linger = False
        """Whether it stays counted for a while after it has ended, because it may be moving."""
        self.is_resuming = False
        """Whether it gets messages only from the `Replayer`, which uses the next two attributes."""
        self.position = 0
        self.to_skip = 0
        """How many messages after `position` the client has received on an earlier connection."""
        self._state = connection.state  # `RESET` gives the connection another one
        self._counts = self._state.subscriptions = dict.fromkeys(PREFIXES, 0)
        self._checked_user: User | None = None

    def add(self, topic: bytes) -> None:
        self.topics[topic] = None
        self.size += row_bytes(topic, 1)
        self._counts[topic[:1]] += 1
        self._state.is_subscribed = True

    def remove(self, topic: bytes) -> None:
        del self.topics[topic]
        self.size -= row_bytes(topic, 1)
        self._counts[topic[:1]] -= 1
        self._state.is_subscribed = bool(self.topics)

    def names(self, kind: bytes) -> list[bytes]:
        """Returns the names of its topics of one kind."""
        return [topic[1:] for topic in self.topics if topic.startswith(kind)]

    def confirm(self, change: SubscriptionChange, position: bytes) -> None:
        """Pushes the confirmation of a change. As in Redis, shard channels are counted apart."""
        kind, counts = change.kind, self._counts
        count = counts[kind] if kind == SHARD_CHANNEL else counts[CHANNEL] + counts[PATTERN]
        word = PREFIXES[kind] + (b"subscribe" if change.joins else b"unsubscribe")
        items: list[Reply] = [word, change.name, count]
        if self.is_following and not self.is_resuming:
            items.append(position)
        self.connection.push(encode_push(items, self._state.protocol))

    def may_join(self, topic: bytes, users: Users) -> bool:
        """Whether its user has the permission for a channel or pattern."""
        user = self._user(users)
        return user is not None and _allows(user, topic)

    def may_stay(self, users: Users) -> bool:
        """Whether its user has the permissions for all of its subscriptions."""
        user = self._user(users)
        if user is None:
            return False
        if user.has_all_channels or user == self._checked_user:
            return True
        self._checked_user = user
        return all(_allows(user, topic) for topic in self.topics)

    def _user(self, users: Users) -> User | None:
        login = self._state.login
        return users.by_id.get(ANONYMOUS if login is None else login.user)


def _allows(user: User, topic: bytes) -> bool:
    name, is_pattern = topic[1:], topic.startswith(PATTERN)
    return any(each.allows_channel(name, is_pattern=is_pattern) for each in user.selectors)


class SubscriptionChange:
    """A subscriber joins or leaves one topic."""

    def __init__(
        self,
        subscriber: Subscriber,
        kind: bytes,
        name: bytes | None,
        *,
        joins: bool,
        is_requested: bool = True,
    ) -> None:
        self.subscriber = subscriber
        self.kind = kind
        self.name = name
        """The topic's name; None when leaving all topics of a kind without having any."""
        self.topic = b"" if name is None else kind + name
        self.joins = joins
        self.is_requested = is_requested
        """Whether the client has asked for it. If not, the subscriber has ended."""


def requested_changes(
    subscriber: Subscriber, kind: bytes, names: Sequence[bytes | None], *, joins: bool
) -> Iterator[SubscriptionChange]:
    """Yields the changes of one command, until the subscriber ends."""
    for name in names:
        if subscriber.has_ended:
            return
        yield SubscriptionChange(subscriber, kind, name, joins=joins)


def final_changes(subscriber: Subscriber) -> Iterator[SubscriptionChange]:
    """Yields changes that leave all the topics a subscriber has when iteration starts."""
    for topic in [*subscriber.topics]:
        yield leaving(subscriber, topic)


def leaving(subscriber: Subscriber, topic: bytes) -> SubscriptionChange:
    """Returns the change by which a subscriber that has ended leaves a topic."""
    return SubscriptionChange(subscriber, topic[:1], topic[1:], joins=False, is_requested=False)


_NO_SUBSCRIBERS: Final[dict[Subscriber, None]] = {}


class MessageDelivery:
    """The subscribers of one node by topic, and the messages that are on their way to them."""

    def __init__(self, figures: SubscriptionFigures, history: History) -> None:
        self.subscribers: dict[bytes, dict[Subscriber, None]] = {}
        """The subscribers by topic. Only an `Action` may change this, via `join` and `leave`."""
        self.waiting_bytes = 0
        """The memory of the messages in the queue; read-only."""
        self.position = 0
        """The position among the messages of the action that is running; read-only."""
        self._figures = figures
        self._history = history
        # The live subscribers of topics that still list ended ones. An ended subscriber is removed
        # only after the messages that are already queued.
        self._remaining: dict[bytes, dict[Subscriber, None]] = {}
        self._named: dict[bytes, int] = {}  # how many of a topic's subscribers are counted by name
        self._queue: deque[Published | Action] = deque()
        self._action_positions: deque[int] = deque()
        self._distribution: Iterator[int] | None = None

    @property
    def has_work(self) -> bool:
        return bool(self._queue) or self._distribution is not None

    @property
    def has_actions(self) -> bool:
        return bool(self._action_positions)

    def join(self, subscriber: Subscriber, topic: bytes) -> None:
        if topic in subscriber.topics:
            return
        if topic not in self.subscribers:
            self.subscribers[topic] = {}
            self._figures.topics[topic[:1]] += 1
        self._figures.clients += not subscriber.topics
        self.subscribers[topic][subscriber] = None
        self._named[topic] = self._named.get(topic, 0) + subscriber.is_counted_by_name
        subscriber.add(topic)
        self._remaining.pop(topic, None)

    def leave(self, subscriber: Subscriber, topic: bytes) -> None:
        if not self.has_joined(subscriber, topic):
            return
        subscriber.remove(topic)
        self._remaining.pop(topic, None)
        del self.subscribers[topic][subscriber]
        self._figures.clients -= not subscriber.topics
        self._named[topic] -= subscriber.is_counted_by_name
        if not self.subscribers[topic]:
            del self.subscribers[topic], self._named[topic]
            self._figures.topics[topic[:1]] -= 1

    def has_joined(self, subscriber: Subscriber, topic: bytes) -> bool:
        return subscriber in self.subscribers.get(topic, _NO_SUBSCRIBERS)

    def count(self, topic: bytes) -> int:
        """Returns how many subscribers belong in this node's row."""
        return len(self.subscribers.get(topic, _NO_SUBSCRIBERS)) - self._named.get(topic, 0)

    def add_message(self, message: Published) -> None:
        """Queues a message, unless no subscriber of this node can get it."""
        if self._action_positions or any(topic in self.subscribers for topic in message.topics):
            self._queue.append(message)
            self.waiting_bytes += message.size

    def add_action(self, action: Action) -> None:
        """Queues an action, which runs once all earlier messages are pushed."""
        self._queue.append(action)
        self._action_positions.append(self._history.position)

    def clear(self) -> None:
        """Forgets all subscribers, messages and actions."""
        self.subscribers.clear()
        self._named.clear()
        self._remaining.clear()
        self._figures.clear()
        self._queue.clear()
        self._action_positions.clear()
        self.waiting_bytes = 0
        self._distribution = None

    def advance(self, now: int) -> None:
        """Does the next part of the work."""
        work = 0
        while work < PUSHES_AT_A_TIME:
            if self._distribution is not None:
                cost = next(self._distribution, 0)
                if not cost:
                    self._distribution = None
                work += cost
            elif not self._queue:
                return
            else:
                item = self._queue.popleft()
                if isinstance(item, Published):
                    self._distribution = self._distribute(self._take_run(item))
                else:
                    self.position = self._action_positions.popleft()
                    work += _MESSAGE_COST * item(now)

    def _take_run(self, first: Published) -> list[Published]:
        """Returns a message and those behind it that can share its push."""
        run, size, queue = [first], first.size, self._queue
        while queue and size < _JOINED_BYTES and len(first.topics) == 1:
            following = queue[0]
            if not isinstance(following, Published) or following.topics != first.topics:
                break
            queue.popleft()
            run.append(following)
            size += following.size
        self.waiting_bytes -= size
        return run

    def _distribute(self, run: list[Published]) -> Iterator[int]:
        """Pushes messages to their subscribers; yields the cost of each part, which is not 0."""
        for topic in run[0].topics:
            encoded: dict[RespVersion, bytes] = {}
            cost = _MESSAGE_COST * len(run)
            receivers = self._remaining.get(topic, self.subscribers.get(topic, _NO_SUBSCRIBERS))
            has_any_ended = False
            for subscriber in receivers:
                if cost >= PUSHES_AT_A_TIME // 10:
                    yield cost
                    cost = 0
                cost += 1
                if subscriber.has_ended or subscriber.is_resuming:
                    has_any_ended |= subscriber.has_ended
                    continue
                connection = subscriber.connection
                protocol = connection.state.protocol
                push = encoded.get(protocol)
                if push is None:
                    push = encoded[protocol] = encode_messages(run, topic, protocol)
                    cost += len(push) // ENCODED_BYTES_PER_PUSH
                connection.push(push)
                self._figures.messages += len(run)
            if has_any_ended:
                self._remaining[topic] = {each: None for each in receivers if not each.has_ended}
            yield cost


def encode_messages(run: list[Published], topic: bytes, protocol: RespVersion) -> bytes:
    kind = topic[:1]
    head = [PREFIXES[kind] + b"message"]
    if kind == PATTERN:
        head.append(topic[1:])
    return b"".join([encode_push([*head, each.channel, each.message], protocol) for each in run])
