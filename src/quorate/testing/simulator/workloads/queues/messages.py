"""Messages in all the ways in which they are published, and their plain subscribers."""

from collections import deque
from functools import partial

from quorate.testing.simulator.checks.message_history import (
    CHANNELS,
    PATTERN,
    MessageHistory,
    RecordedSubscription,
)
from quorate.testing.simulator.errors import HistoryError
from quorate.testing.simulator.workloads.queues.calls import (
    PAUSE_US,
    DrawnCall,
    QueueRun,
    error_code,
)
from quorate.testing.simulator.workloads.queues.listener import ListeningClient
from quorate.wire.resp_client import ReceivedReply

_IN_SCRIPT = "EVAL redis.call('PUBLISH','{0}',{1})"
_WAYS = (
    *["PUBLISH {0} {1}"] * 4,
    "QUORATE.EXEC 0 3 PUBLISH {0} {1} 2 INCR published",
    f"{_IN_SCRIPT} 0",
)
_UNDONE = f"{_IN_SCRIPT}pcall(string.rep,'x',2e9) 0"
_UNDONE_SHARE = 0.1
_ACTION_PAUSES_US = (2 * PAUSE_US, 10 * PAUSE_US)
"""The longest time between two commands of a subscriber; each subscriber draws one."""


class Messages:
    """The messages of one run."""

    def __init__(self, run: QueueRun) -> None:
        self.history = MessageHistory()
        self._run = run

    def draw_message(self, channel: str = "") -> DrawnCall:
        """Returns a plain `PUBLISH` to the given channel, or else any way to publish to any."""
        rng, message = self._run.rng, self._run.begin_write()
        way = _UNDONE if rng.random() < _UNDONE_SHARE else rng.choice(_WAYS)
        way, channel = (_WAYS[0], channel) if channel else (way, rng.choice(CHANNELS))
        self.history.add_message(channel, message)
        message.is_refused = way is _UNDONE
        end = self._end_undone if way is _UNDONE else partial(self._run.end_write, message)
        return DrawnCall(way.format(channel, message.number), end)

    def _end_undone(self, reply: object) -> None:
        if not error_code(reply):
            raise HistoryError(f"a script beyond its limit has answered {reply!r}")
        self._run.counts["messages undone"] += "undone" in str(reply)

    def draw_topic(self) -> tuple[str, str]:
        """Returns a topic, and the prefix of the commands for its kind."""
        topic = self._run.rng.choice((*CHANNELS, PATTERN))
        return topic, "P" if topic == PATTERN else ""

    def receive(self, subscription: RecordedSubscription | None, number: bytes) -> None:
        if subscription is None:
            raise HistoryError(f"message {number!r} has arrived without a subscription")
        self.history.receive(subscription, int(number), self._run.now)
        self._run.counts["messages received"] += 1


class PlainSubscriber(ListeningClient):
    """Has one subscription at a time on one server. It sends `PING`, changes its topic, or leaves.

    Attributes:
        subscription: the present one, from its request to the confirmation of its end.
    """

    def __init__(self, run: QueueRun, messages: Messages, address: str) -> None:
        super().__init__(run, [address])
        self.subscription: RecordedSubscription | None = None
        self._messages = messages
        self._pause_us = run.rng.choice(_ACTION_PAUSES_US)
        self._prefix = ""
        self._sent_at: deque[int] = deque()  # of each command without a reply

    @property
    def is_idle(self) -> bool:
        return not self._sent_at

    def connected(self) -> None:
        self._later(self._subscribe, 2)

    def _subscribe(self) -> None:
        topic, self._prefix = self._messages.draw_topic()
        self.subscription = self._messages.history.subscribe(topic, self._run.now)
        self._request(f"{self._prefix}SUBSCRIBE {topic}")

    def _request(self, line: str) -> None:
        self._sent_at.append(self._run.now)
        self._send(line)

    def _draw_action(self) -> None:
        line = self._run.rng.choice(("PING", "PING", "PING", f"{self._prefix}UNSUBSCRIBE", ""))
        if line:
            self._request(line)
        else:
            self.break_connection()

    def _receive(self, reply: ReceivedReply) -> None:
        subscription = self.subscription
        match reply:
            case [b"message" | b"pmessage", *_, bytes(number)]:
                self._messages.receive(subscription, number)
            case [b"subscribe" | b"psubscribe", _, 1] if subscription is not None:
                self._sent_at.popleft()
                subscription.confirmed = self._run.now
                self._later(self._draw_action, self._pause_us)
            case [b"pong", b""] if subscription is not None:
                subscription.complete_at = self._sent_at.popleft()
                self._later(self._draw_action, self._pause_us)
            case [b"unsubscribe" | b"punsubscribe", _, 0] if subscription is not None:
                subscription.complete_at, self.subscription = self._sent_at.popleft(), None
                self._later(self._subscribe)
            case _ if self._run.has_failed(reply):
                self.break_connection()
            case _:
                raise HistoryError(f"a subscriber has got {reply!r}")

    def _forget_connection(self) -> None:
        self.subscription = None
        self._sent_at.clear()
