"""A connection that subscribes, and the changes of its subscriptions."""

from collections.abc import Iterator, Sequence
from typing import Final

from quorate.kv.acl.users import ANONYMOUS, User, Users
from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL, row_bytes
from quorate.node.connections.connection import Connection
from quorate.wire.resp_reply import encode_push

PREFIXES: Final = {CHANNEL: b"", PATTERN: b"p", SHARD_CHANNEL: b"s"}
"""What precedes `subscribe`, `unsubscribe` and `message`, by kind of topic."""


class Subscriber:
    """A connection from its first subscription command until its end or `RESET`.

    Attributes:
        topics: its confirmed subscriptions; read-only.
        size: their computed memory, as if it shared none; read-only.
        unconfirmed: how many confirmations, and answers to `PING`, its connection waits for.
        has_ended: whether it gets nothing more. Its topics stay until the cluster has the counts.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.topics: dict[bytes, None] = {}
        self.size = 0
        self.unconfirmed = 0
        self.has_ended = False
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

    def confirm(self, change: "SubscriptionChange") -> None:
        """Pushes the confirmation of a change. As in Redis, shard channels are counted apart."""
        kind, counts = change.kind, self._counts
        count = counts[kind] if kind == SHARD_CHANNEL else counts[CHANNEL] + counts[PATTERN]
        word = PREFIXES[kind] + (b"subscribe" if change.joins else b"unsubscribe")
        self.connection.push(encode_push([word, change.name, count], self._state.protocol))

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
    """A subscriber joins or leaves one topic.

    Attributes:
        name: None if it leaves all topics of a kind, and has none.
        topic: empty without a name.
        is_requested: whether the client has asked for it. If not, the subscriber has ended.
    """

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
        self.topic = b"" if name is None else kind + name
        self.joins = joins
        self.is_requested = is_requested


def requested_changes(
    subscriber: Subscriber, kind: bytes, names: Sequence[bytes | None], *, joins: bool
) -> Iterator[SubscriptionChange]:
    """Yields the changes of one command, until the subscriber ends."""
    for name in names:
        if subscriber.has_ended:
            return
        yield SubscriptionChange(subscriber, kind, name, joins=joins)


def final_changes(subscriber: Subscriber) -> Iterator[SubscriptionChange]:
    """Yields the changes by which a subscriber leaves the topics that it has at the first one."""
    for topic in [*subscriber.topics]:
        yield leaving(subscriber, topic)


def leaving(subscriber: Subscriber, topic: bytes) -> SubscriptionChange:
    """Returns the change by which a subscriber that has ended leaves a topic."""
    return SubscriptionChange(subscriber, topic[:1], topic[1:], joins=False, is_requested=False)
