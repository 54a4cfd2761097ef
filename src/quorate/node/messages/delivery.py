"""Distributes messages to the subscribers of this node, in the order of the log.

One entry may bring 100,000 messages, and one message may have 10,000 subscribers. So messages wait
in one queue, and each call of `advance` does a bounded part of the work. Confirmations and barriers
wait in that queue too, which gives each an exact place among the messages.
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from quorate.kv.data.events.records import Published
from quorate.kv.data.events.subscribers import PATTERN
from quorate.node.messages.subscriber import PREFIXES, Subscriber
from quorate.node.monitoring.meter import SubscriptionFigures
from quorate.wire.resp_reply import RespVersion, encode_push

PUSHES_AT_A_TIME: Final = 2_500
"""The work of one `advance`. Other work is counted as the pushes that take about as long."""
_MESSAGE_COST: Final = 4
_ENCODED_BYTES_PER_PUSH: Final = 2_048
_JOINED_BYTES: Final = 16 * 1024
"""Consecutive messages of one topic become one push up to this size."""
_NO_SUBSCRIBERS: Final[dict[Subscriber, None]] = {}

Action = Callable[[int], int]
"""Takes the present time, and returns how many pushes it has made."""


class MessageDelivery:
    """The subscribers of one node by topic, and the messages that are on their way to them.

    Args:
        figures: gets the numbers of topics, subscribers and messages.

    Attributes:
        subscribers: by topic. Only an `Action` may change it, through `join` and `leave`.
        waiting_bytes: the memory of the messages in the queue; read-only.
    """

    def __init__(self, figures: SubscriptionFigures) -> None:
        self.subscribers: dict[bytes, dict[Subscriber, None]] = {}
        self.waiting_bytes = 0
        self._figures = figures
        # Where subscribers have ended and not left yet: the others. They leave behind the backlog.
        self._remaining: dict[bytes, dict[Subscriber, None]] = {}
        self._queue: deque[Published | Action] = deque()
        self._actions = 0
        self._distribution: Iterator[int] | None = None

    @property
    def has_work(self) -> bool:
        return bool(self._queue) or self._distribution is not None

    @property
    def has_actions(self) -> bool:
        return self._actions > 0

    def join(self, subscriber: Subscriber, topic: bytes) -> None:
        if topic in subscriber.topics:
            return
        if topic not in self.subscribers:
            self.subscribers[topic] = {}
            self._figures.topics[topic[:1]] += 1
        self._figures.clients += not subscriber.topics
        self.subscribers[topic][subscriber] = None
        subscriber.add(topic)
        self._remaining.pop(topic, None)

    def leave(self, subscriber: Subscriber, topic: bytes) -> None:
        if not self.has_joined(subscriber, topic):
            return
        subscriber.remove(topic)
        self._remaining.pop(topic, None)
        del self.subscribers[topic][subscriber]
        self._figures.clients -= not subscriber.topics
        if not self.subscribers[topic]:
            del self.subscribers[topic]
            self._figures.topics[topic[:1]] -= 1

    def has_joined(self, subscriber: Subscriber, topic: bytes) -> bool:
        return subscriber in self.subscribers.get(topic, _NO_SUBSCRIBERS)

    def count(self, topic: bytes) -> int:
        return len(self.subscribers.get(topic, _NO_SUBSCRIBERS))

    def add_message(self, message: Published) -> None:
        """Queues a message, unless no subscriber of this node can get it."""
        if self._actions or any(topic in self.subscribers for topic in message.topics):
            self._queue.append(message)
            self.waiting_bytes += message.size

    def add_action(self, action: Action) -> None:
        """Queues an action, which runs once all earlier messages are pushed."""
        self._queue.append(action)
        self._actions += 1

    def clear(self) -> None:
        """Forgets all subscribers, messages and actions."""
        self.subscribers.clear()
        self._remaining.clear()
        self._figures.clear()
        self._queue.clear()
        self.waiting_bytes = self._actions = 0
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
                    self._actions -= 1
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
                if subscriber.has_ended:
                    has_any_ended = True
                    continue
                connection = subscriber.connection
                protocol = connection.state.protocol
                push = encoded.get(protocol)
                if push is None:
                    push = encoded[protocol] = _encode(run, topic, protocol)
                    cost += len(push) // _ENCODED_BYTES_PER_PUSH
                connection.push(push)
                self._figures.messages += len(run)
            if has_any_ended:
                self._remaining[topic] = {each: None for each in receivers if not each.has_ended}
            yield cost


def _encode(run: list[Published], topic: bytes, protocol: RespVersion) -> bytes:
    kind = topic[:1]
    head = [PREFIXES[kind] + b"message"]
    if kind == PATTERN:
        head.append(topic[1:])
    return b"".join([encode_push([*head, each.channel, each.message], protocol) for each in run])
