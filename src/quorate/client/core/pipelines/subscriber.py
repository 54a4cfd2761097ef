"""The core of a pub/sub connection, which resumes on another node when its node fails.

Messages are lost only if no node can resume the `Subscriptions`, or if the application does not
read them in time. In both cases the subscriber reports a `MessageGap`.
"""

import random
from collections import deque
from typing import Any

import msgspec

from quorate.client.core.engine.connections import Unanswered
from quorate.client.core.engine.heartbeats import HEARTBEAT_US, Heartbeat
from quorate.client.core.engine.interface import ClerkReady
from quorate.client.core.engine.route import Route
from quorate.client.core.engine.routed import RoutedCore
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.pipelines.replies import value_of
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.subscriptions import (
    SUBSCRIBE_COMMANDS,
    OwnCommand,
    Subscriptions,
    is_message,
    is_renewal,
    without_position,
)
from quorate.protocol.replies import ErrorReply

MAX_REPLY_TIMEOUT_US = 5_000_000
"""Caps the reply timeout. Applications raise it for slow commands, but subscribers send none."""
REFUSAL_PAUSE_US = 1_000_000
MAX_UNREAD_BYTES = 32 * 1024 * 1024
"""Beyond this, the unread messages and replies are replaced by a gap. A node has the same limit."""
MAX_KEPT_REPLIES = 10_000
"""How many of the newest unread confirmations and errors are kept when that limit is hit."""
_BYTES_PER_ITEM = 200  # the memory overhead of an item, in addition to its strings


class MessageGap(msgspec.Struct, frozen=True):
    """Marks a point at which messages may be missing. All subscriptions are active again.

    Attributes:
        reason: a human-readable cause.
    """

    reason: str


class SubscriberRequest(msgspec.Struct, eq=False):
    """One of `SUBSCRIPTION_COMMANDS`, or `PING`.

    Attributes:
        command: its name is in upper case. A change of node removes the confirmed names.
        is_done: whether all replies have arrived, or the request has failed.
        failure: the error if no node served the request in time.
        refusal: the node's error reply, which is also added to the unread replies.
    """

    command: Words
    is_done: bool = False
    failure: Exception | None = None
    refusal: ErrorReply | None = None

    @classmethod
    def of(cls, command: Words) -> SubscriberRequest:
        return cls([command[0].upper(), *command[1:]])

    @property
    def is_subscribe(self) -> bool:
        return self.command[0] in SUBSCRIBE_COMMANDS

    @property
    def is_own(self) -> bool:
        return isinstance(self.command, OwnCommand)


class SubscriberCore(RoutedCore):
    """Maintains one connection's subscriptions, and buffers its unread messages and replies.

    If nodes keep failing for `timeout_us`, the core reports an error but continues to retry.
    """

    def __init__(self, route: Route, rng: random.Random, timeout_us: int | None) -> None:
        settings = msgspec.structs.replace(
            route.settings,
            reply_timeout_us=min(route.settings.reply_timeout_us, MAX_REPLY_TIMEOUT_US),
        )
        # A subscription may start on the leader, but it does not follow the leader.
        route = route._replace(settings=settings, may_move=False)
        super().__init__(route, rng)
        self._timeout_us = timeout_us
        self._generation = route.pin.generation
        self._number: int | None = None  # the number of the subscribed connection
        self._progress_at = 0
        self._resume_at = 0
        self._checked_failures = 0
        self._is_closed = False
        self._subscriptions = Subscriptions(self._connections, route.cluster.heartbeats, rng)
        self._unsent: deque[SubscriberRequest] = deque()
        self._sent: deque[SubscriberRequest] = deque()
        self._gap: MessageGap | None = None  # reported when all names are subscribed again
        self._held: list[Any] = []  # the messages that come after that gap
        self._unread: deque[Any] = deque()
        self._unread_bytes = 0

    def submit(self, request: SubscriberRequest, now: int) -> None:
        self._now, self._resume_at = now, 0
        if not self._has_work:  # time without subscriptions does not count as an outage
            self._progress_at = now
            if self._number is None:
                self._connections.spread(self.heartbeat, now)
        self._unsent.append(request)

    def close(self, now: int) -> None:
        self._is_closed = True
        self._subscriptions.close()
        self.disconnected(now)

    @property
    def heartbeat(self) -> Heartbeat:
        return self._subscriptions.heartbeat

    @property
    def is_receiving(self) -> bool:
        """Whether all confirmed subscriptions are active, as far as this core knows."""
        return self._number is not None and not self._subscriptions.is_moving

    @property
    def has_unread(self) -> bool:
        return bool(self._unread)

    def take(self) -> Any:
        """Returns the next message, reply, exception or `MessageGap`."""
        item = self._unread.popleft()
        self._unread_bytes -= _size(item)
        return item

    def confirmations(self) -> list[list[Any]]:
        """Returns the confirmations that resubscribing would produce. This is thread-safe."""
        found: list[list[Any]] = []
        subscribed = self._subscriptions.names
        for kinds in ((b"SUBSCRIBE", b"PSUBSCRIBE"), (b"SSUBSCRIBE",)):
            names = [(kind.lower(), name) for kind in kinds for name in tuple(subscribed[kind])]
            found += [[kind, name, count] for count, (kind, name) in enumerate(names, 1)]
        return found

    # ------------------------------------------------------------------ the driver

    def received(self, connection: int, reply: Any, now: int) -> None:
        self._now = now
        connections, value = self._connections, value_of(reply)
        if connection != self._number:
            connections.received(connection, value, now)
        elif self._subscriptions.is_refusal(value):
            self._subscriptions.note_refusal(connection, value, now)
            self._prepare_next_link(value)
        elif is_renewal(value):
            self._progress_at = now
            self._subscriptions.note_renewal(value)
            connections.progressed(connection, now)
        elif is_message(value) or not self._sent:
            self._progress_at = now
            if is_message(value):
                self._subscriptions.note_message(value)
            self._add(reply)
            connections.progressed(connection, now)
        elif self._handle_reply(reply):
            connections.received(connection, value, now)
        else:
            connections.progressed(connection, now)

    def deadline(self) -> int | None:
        times = [self._connections.deadline(has_work=self._has_work), self._ping_at]
        if self._resume_at > self._now:
            times.append(self._resume_at)
        return min((time for time in times if time is not None), default=None)

    def take_ready(self) -> ClerkReady:
        connections = self._connections
        if self._generation != self._pin.generation:
            self._generation = self._pin.generation
            connections.end_predecessor_links(self._now)
        if self.heartbeat.has_node_failed:
            connections.leave_silent_node(self._now)
        self._lost(connections.advance(self._now, has_work=self._has_work))
        if connections.failures != self._checked_failures:
            self._checked_failures = connections.failures
            self._check_outage()
        self._number = connections.current_number
        if self._number is not None:
            self._send()
        return connections.take_ready([])

    @property
    def _has_work(self) -> bool:
        is_needed = bool(self._unsent or self._sent) or self._is_subscribed
        return is_needed and not self._is_closed and self._now >= self._resume_at

    @property
    def _ping_at(self) -> int | None:
        is_quiet = self._number is not None and not self._sent and self._is_subscribed
        return self.heartbeat.due_at if is_quiet else None

    def _check_outage(self) -> None:
        error = self._connections.take_denial(self._now)
        outage_us = self._now - max(self._progress_at, self._connections.busy_at)
        is_over = self._timeout_us is not None and outage_us >= self._timeout_us
        if error is None and is_over and self.current_server is None:
            error = NotExecutedError(f"not subscribed ({self._describe_outage(self._timeout_us)})")
        if error is not None:
            self._report(error)
            self._progress_at, self._resume_at = self._now, self._now + REFUSAL_PAUSE_US

    def _lost(self, _unanswered: Unanswered) -> None:
        if self._number not in {None, self._connections.current_number}:
            cause = self._connections.last_failure or "the connection was closed"
            self._prepare_next_link(cause.replace("no reply", "the node does not answer"))

    def _excuse_rest(self) -> None:
        """The time in which no reply was due does not count as an outage."""
        if self.is_receiving and self._is_subscribed and not self._sent:
            self._progress_at = max(self._progress_at, self._now - HEARTBEAT_US)

    def _send(self) -> None:
        self._excuse_rest()
        subscriptions = self._subscriptions
        requests = [SubscriberRequest(each) for each in subscriptions.take_commands()]
        while self._unsent and not subscriptions.is_moving:
            requests.append(self._unsent.popleft())
        if not requests and (ping_at := self._ping_at) is not None and self._now >= ping_at:
            requests.append(SubscriberRequest(subscriptions.take_heartbeat(self._now)))
        self._sent += requests
        for request in requests:
            self._connections.send_alone(request, tuple(request.command), self._now)

    @property
    def _is_subscribed(self) -> bool:
        return self._subscriptions.is_subscribed

    def _prepare_next_link(self, cause: object) -> None:
        self._excuse_rest()
        self._number = None
        self._subscriptions.leave_node(self._now)
        self._unsent.extendleft(each for each in reversed(self._sent) if not each.is_own)
        self._sent.clear()
        self._unread_bytes -= sum(map(_size, self._held))
        self._held.clear()
        if self._subscriptions.has_gap and self._gap is None:
            self._gap = MessageGap(f"the connection to a node was replaced: {cause}")

    def _report(self, error: Exception) -> None:
        """Fails the unsent subscribe requests with `error`.

        If there are none, but subscriptions exist, the error is queued for the reader instead.
        """
        failed = [request for request in tuple(self._unsent) if request.is_subscribe]
        for request in failed:
            request.is_done, request.failure = True, error
            self._unsent.remove(request)
        is_reported = self._unread and isinstance(self._unread[-1], Exception)
        if self._is_subscribed and not failed and not is_reported:
            self._add(error)

    # ------------------------------------------------------------------ replies

    def _handle_reply(self, reply: Any) -> bool:
        """Returns whether the reply completes the oldest request."""
        request, value, subscriptions = self._sent[0], value_of(reply), self._subscriptions
        request.refusal = value if isinstance(value, ErrorReply) else None
        request.is_done = subscriptions.note_reply(request.command, value, self._now)
        if subscriptions.is_up_to_date:
            self._connections.approach_near_node(self._now)
        if not request.is_own:
            self._add(without_position(reply))
        elif request.refusal and request.is_subscribe and len(request.command) == 2:
            self._add(reply)  # that subscription has ended
        if not request.is_own or (subscriptions.is_subscribed and not subscriptions.is_moving):
            self._progress_at = self._now
        if request.is_done:
            self._sent.popleft()
        if self._gap is not None and not subscriptions.is_moving:
            self._unread += [self._gap, *self._held]
            self._gap, self._held = None, []
        return request.is_done

    def _add(self, item: object) -> None:
        size = _size(item)
        if self._unread_bytes and self._unread_bytes + size > MAX_UNREAD_BYTES:
            self._drop_unread()
        self._unread_bytes += size
        is_held = self._gap is not None and is_message(value_of(item))
        (self._held if is_held else self._unread).append(item)

    def _drop_unread(self) -> None:
        kept = [each for each in self._unread if _is_reply(each)][-MAX_KEPT_REPLIES:]
        self._unread = deque(
            [*kept, MessageGap("the application has not read the messages in time")]
        )
        self._unread_bytes, self._held = sum(map(_size, kept)), []


def _size(item: object) -> int:
    """Returns the approximate memory size of a message or reply in bytes; 0 for a gap."""
    if isinstance(item, MessageGap):
        return 0
    parts = value if isinstance(value := value_of(item), list) else [value]
    return _BYTES_PER_ITEM + sum(len(part) for part in parts if isinstance(part, bytes))


def _is_reply(item: object) -> bool:
    return not isinstance(item, MessageGap) and not is_message(value_of(item))
