"""Counts the subscribers that move between nodes, each exactly once (since level 12).

A node's rows cannot count such a subscriber: it would be missing between two nodes, or be in the
rows of both. So it has a name, and the table records its topics under that name. Its client numbers
its connections, and only the connection with the highest *serial* may change the record.

A subscription is *held* by the node of that connection. When the subscriber turns up elsewhere, or
its node's rows are dropped, the subscription is *moving* until a node holds it again. It counts in
both states. The leader ends the moving subscriptions that do not arrive.

A connection that loses the record is *displaced*, and its node must close it, because it may miss
messages from then on. Its client has usually left it. But a virtual machine may have been cloned,
and then two clients have the same name.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from quorate.kv.data.events.subscribers import NAMED, SubscriberCounts, row_bytes
from quorate.slices import pause_point

_SUBSCRIBER_BYTES: Final = 400
_SUBSCRIPTION_BYTES: Final = 100
"""Computed memory, without the topic's name and what the table counts. Fixed by level 12."""
_TOPICS_PER_PAUSE: Final = 256


class NamedSubscriber(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    name: bytes
    serial: int
    node: int
    """The node that holds its subscriptions; `NAMED` if that node's rows were dropped."""
    topics: dict[bytes, bool]
    """Whether each subscription is held. This is never empty."""
    moved_at: int = 0
    """The index at which its held subscriptions last began to move."""


class NamedSubscribers:
    """The records of the named subscribers. The attributes are read-only.

    Invariant: the table's rows of `NAMED` count the topics of these records.
    """

    def __init__(self, table: SubscriberCounts) -> None:
        self.by_name: dict[bytes, NamedSubscriber] = {}
        self.since: dict[int, int] = {}
        """Like `NodeRows.since`, for the nodes that may hold subscriptions.

        For `NAMED`, it is the latest `moved_at`, and is missing only if no subscription is moving.
        """
        self._table = table
        self._displaced: list[tuple[bytes, int]] = []

    def take_displaced(self) -> list[tuple[bytes, int]]:
        """Returns the name and the serial of each connection that was displaced just now."""
        displaced, self._displaced = self._displaced, []
        return displaced

    def growth(self, name: bytes, topic: bytes) -> int:
        """Returns by how many bytes `join` would enlarge the table."""
        known, count = self.by_name.get(name), self._table.count(NAMED, topic)
        if known is not None and topic in known.topics:
            return 0
        own = _SUBSCRIPTION_BYTES + len(topic) + (_SUBSCRIBER_BYTES if known is None else 0)
        return own + row_bytes(topic, count + 1) - row_bytes(topic, count)

    def join(self, name: bytes, serial: int, topic: bytes, *, node: int, index: int) -> None:
        known = self.by_name.get(name)
        if known is not None and serial != known.serial:
            self._displaced.append((name, min(serial, known.serial)))
            if serial < known.serial:
                return
        if known is not None and (serial, node) != (known.serial, known.node):
            known.serial = serial
            self._begin_move(known, node, index)
        self.since.setdefault(node, index)
        self.add(NamedSubscriber(name, serial, node, {topic: True}))

    def _begin_move(self, known: NamedSubscriber, node: int, index: int) -> None:
        known.node = node
        if any(known.topics.values()):
            known.topics = dict.fromkeys(known.topics, False)
            known.moved_at = self.since[NAMED] = index

    def add(self, part: NamedSubscriber) -> None:
        """Adds topics to a record, or changes their states."""
        known = self.by_name.get(part.name)
        if known is None:
            known = self.by_name[part.name] = replace(part, topics={})
            self._table.add_size(_SUBSCRIBER_BYTES)
        for topic, is_held in part.topics.items():
            if topic not in known.topics:
                self._count(topic, 1)
            known.topics[topic] = is_held

    def leave(self, name: bytes, serial: int, topic: bytes) -> None:
        known = self.by_name.get(name)
        if known is not None and known.serial == serial and known.topics.get(topic):
            self._remove(known, [topic])

    def forget(self, name: bytes) -> int:
        """Ends a subscriber's subscriptions, with pause points; returns how many there were."""
        known = self.by_name.get(name)
        if known is None:
            return 0
        self._displaced.append((name, known.serial))
        return self._remove(known, [*known.topics])

    def drop(self, node: int, *, index: int) -> int:
        """Lets a node's subscriptions move, with pause points; returns how many there were."""
        dropped = 0
        if self.since.pop(node, 0):
            for known in [*self.by_name.values()]:
                if known.node == node:
                    self._begin_move(known, NAMED, index)
                    dropped += len(known.topics)
                pause_point()
        return dropped

    def end_moves(self, begun_by: int) -> int:
        """Ends the subscriptions that have been moving since this index or longer, like `drop`."""
        ended = 0
        if self.since.get(NAMED, 0) <= begun_by:
            self.since.pop(NAMED, None)
        for known in [*self.by_name.values()]:
            if known.moved_at <= begun_by:
                moving = [topic for topic, is_held in known.topics.items() if not is_held]
                ended += self._remove(known, moving)
            pause_point()
        return ended

    def _remove(self, known: NamedSubscriber, topics: list[bytes]) -> int:
        for number, topic in enumerate(topics, 1):
            del known.topics[topic]
            self._count(topic, -1)
            if number % _TOPICS_PER_PAUSE == 0:
                pause_point()
        if not known.topics:
            del self.by_name[known.name]
            self._table.add_size(-_SUBSCRIBER_BYTES)
        return len(topics)

    def _count(self, topic: bytes, change: int) -> None:
        table = self._table
        table.set_count(NAMED, topic, table.count(NAMED, topic) + change, index=0)
        table.add_size(change * (_SUBSCRIPTION_BYTES + len(topic)))
