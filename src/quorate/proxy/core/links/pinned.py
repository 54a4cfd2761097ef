"""Pinned links: connections tied to one node, for subscriptions, tracking and `MONITOR`.

A pinned link finds a node like any other link. It never retries a write. Replies and pushes keep
their order.

A frozen or partitioned node is silent, just like a node that has no invalidations to deliver. A
`PING` tells them apart, because a node answers a client-side cache only while it can reach a
majority.

A link ends when its node fails, except for three kinds, which move to another node:

* **A link whose first command is unanswered.** It has nothing to lose.
* **A cache that receives its own invalidations.** It is told to drop everything, as after
  `FLUSHALL`.
* **A subscriber.** Its `Subscriptions` resume without a gap. If no node can resume them, the link
  ends, unless a disconnect would do more harm than the gap (`JobRules.may_miss`). A subscriber to
  only `+switch-master` has nothing to miss: the link drops every message on that channel, because
  the message would lead a Sentinel client past the proxy.

A subscriber also moves to the near node (see `nearest`).
"""

import enum
import random
import re
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from mypy_extensions import mypyc_attr

from quorate.client.core.engine.connections import Unanswered
from quorate.client.core.engine.heartbeats import HEARTBEAT_US
from quorate.client.core.engine.interface import ClerkReady, DriverCall
from quorate.client.core.engine.route import Route
from quorate.client.core.engine.routed import RoutedCore
from quorate.client.core.errors import ClerkError, OutcomeUnknownError, is_busy, is_error
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import LinkRequest, Repeat, Words
from quorate.client.core.pipelines.subscriptions import (
    SUBSCRIBE_COMMANDS,
    SUBSCRIPTION_COMMANDS,
    OwnCommand,
    Subscriptions,
    is_message,
    is_renewal,
    without_position,
)
from quorate.protocol.sentinel import SWITCH_CHANNEL
from quorate.proxy.core.links.shared import ProxyHost, ProxyLinks, ReplyMeter, reply_bytes
from quorate.raft.deadlines import earliest
from quorate.wire.resp_reply import encode_bulk, encode_push

ID_IN_HELLO = re.compile(rb"(?<=\r\nid\r\n:)\d+")
_INVALIDATIONS: Final = b"__redis__:invalidate"
INVALIDATION_HEADS = ([b"invalidate"], [b"message", _INVALIDATIONS])
"""What precedes the keys of an invalidation, in RESP3 and in RESP2."""

USUAL_PING_US = 50_000
"""The time that a node may take for each `PING` without counting as slow."""
_FORGIVEN_PART = 10
"""Each second of further delay is forgiven after this many seconds."""
PING_PATIENCE_US = 1_000_000
"""How long a subscriber's `PING` waits for a move. Then the link answers, because a library whose
health check times out would reconnect, and so miss messages."""

_is_monitor_line = re.compile(rb"\+\d+\.\d{6} \[").match
_OWN_PING = [b"PING"]
_OWN_HELLO = [b"HELLO"]
_NO_REPLY = RawReply(None, b"")


class PushedInvalidation(NamedTuple):
    data: bytes
    keys: list[bytes] | None
    """None stands for all keys."""


_EMPTY_THE_CACHE = PushedInvalidation(encode_push([b"invalidate", None], 3), None)


@mypyc_attr(native_class=False)
class _RepeatedCaching(list[bytes]):
    """The client's `CLIENT CACHING`, after a `PING` has used it up or the link has moved."""


@mypyc_attr(native_class=False)
class _RepeatedTracking(list[bytes]):
    """The client's `CLIENT TRACKING ON`, after the link has moved."""


class PinnedLink(RoutedCore):
    """The core of a pinned link. It takes one request at a time."""

    def __init__(self, route: Route, rng: random.Random, may_miss: Callable[[bytes], bool]) -> None:
        super().__init__(route._replace(follows_leader=False, may_move=False), rng)
        self._may_miss = may_miss
        self.unread: deque[bytes | PushedInvalidation | LinkRequest] = deque()
        """Pushes, and requests that have all their replies."""
        self.has_ended = False
        self.denial: ClerkError | None = None
        """Set if the link has ended because the nodes reject it."""
        self.id = 0
        """The node's id for the connection; 0 until the node has reported it."""
        self.subscriptions = Subscriptions(self._connections, route.cluster.heartbeats, rng)
        self.has_turn = False
        """Whether the `MoveQueue` lets the subscriptions look for a node."""
        self.is_monitor = False
        self.is_target = False
        """Whether another client has redirected its invalidations here."""
        self.pongs = 0
        """The number of the link's own `PING` commands that have been answered."""
        self._wanted_pongs = 0
        self._awaited_since = 0  # when writes started to wait for the next pong
        self._forgiven_at = 0  # when the earlier delays will have been forgiven
        self.protocol = route.profile.protocol
        self._request: LinkRequest | None = None
        self._submitted_at = 0
        self._opening: list[Words] = [_OWN_HELLO]  # the first commands for the next node
        self._unsent: list[Words] = []
        self._sent: deque[Words] = deque()
        self._between: list[bytes] = []  # pushes that go before the request's next reply
        self._tracking: dict[tuple[bytes, ...], None] = {}  # each `CLIENT TRACKING ON` in effect
        self._caching: Words | None = None  # the client's `CLIENT CACHING`, which `PING` uses up
        self._number: int | None = None
        self._heard_at = 0

    @property
    def is_subscribed(self) -> bool:
        return self.subscriptions.is_subscribed

    @property
    def is_tracking(self) -> bool:
        return bool(self._tracking)

    @property
    def has_purpose(self) -> bool:
        return self.is_target or self.is_tracking or self.is_monitor or self.is_subscribed

    @property
    def has_caching(self) -> bool:
        """Whether a `CLIENT CACHING` applies to the next command on this link."""
        return self._caching is not None

    @property
    def reply_bytes(self) -> int:
        """The number of bytes buffered until the current request is complete."""
        return reply_bytes(self._request) + sum(map(len, self._between)) if self._request else 0

    def submit(self, request: LinkRequest, now: int) -> None:
        self._now, self._submitted_at, self._request = now, now, request
        self._connections.profile = request.profile  # for the next connection, if the link moves
        self._unsent += request.commands
        first = request.commands[0]
        # Caches are pinned to the node of their invalidations, which should get the writes too.
        is_movable = first[0] in SUBSCRIBE_COMMANDS and _INVALIDATIONS not in first
        if is_movable and self._number is None and not self.has_purpose:
            self._connections.spread(self.subscriptions.heartbeat, now)

    def request_ping(self, now: int) -> int:
        """Requests a new `PING`, and returns the value `pongs` will have once it is answered."""
        if self.pongs >= self._wanted_pongs:
            self._awaited_since = now
        self._wanted_pongs = self.pongs + 1 + sum(each is _OWN_PING for each in self._sent)
        return self._wanted_pongs

    def delay_us(self, now: int) -> int:
        """Returns how long this node has kept writes waiting, less `USUAL_PING_US` for each pong.

        So a series of slow answers adds up, while an occasional pause is forgiven over time.
        """
        is_awaited = self.pongs < self._wanted_pongs
        earlier_us = max(0, self._forgiven_at - now) // _FORGIVEN_PART
        return earlier_us + (now - self._awaited_since if is_awaited else 0)

    def use_up_caching(self) -> None:
        """Ends the effect of a `CLIENT CACHING` whose command did not use this link."""
        self._caching = None
        self._unsent.append(_OWN_PING)

    def move_cache(self, server: str, now: int) -> None:
        """Empties the cache and tracks it on another node, if that needs no disconnect."""
        self._now = now
        if self.is_plain_cache and self.current_server not in {None, server}:
            self._lost(self._connections.move_to(server, now))

    def close(self, now: int) -> None:
        self.has_ended, self._request, self._between = True, None, []
        self.subscriptions.close()
        self.disconnected(now)

    def received(self, connection: int, reply: RawReply, now: int) -> None:
        self._now = self._heard_at = now
        if connection != self._number:
            self._connections.received(connection, reply.value, now)
        elif self.has_ended:
            return
        elif self._is_refusal(reply.value):
            self.subscriptions.note_refusal(connection, reply.value, now)
            self._leave_node()
        elif (answer := self._answer_in(reply)) is None:
            self.progressed(connection, now)
        else:
            self._connections.received(connection, reply.value, now)
            command = self._sent.popleft()
            if command is _OWN_HELLO:
                found = ID_IN_HELLO.search(reply.data)
                self.id, self.has_ended = int(found[0]) if found else 0, not found
            elif isinstance(command, OwnCommand):
                self.has_ended = is_error(reply.value) and command[0] in SUBSCRIPTION_COMMANDS
            else:
                self._connections.node_answered(now)  # any node answers the commands above
                self._handle_answer(command, answer)

    def _handle_answer(self, command: Words, answer: RawReply) -> None:
        if isinstance(command, _RepeatedCaching):
            self.has_ended = is_error(answer.value)
        elif isinstance(command, _RepeatedTracking):
            self.has_ended = is_error(answer.value)
            self.unread.append(_EMPTY_THE_CACHE)  # the client may have cached its own writes
        elif command is _OWN_PING:
            self._note_pong(self._now)
        else:
            self._add_reply(command, answer)

    def _note_pong(self, now: int) -> None:
        if self.pongs < self._wanted_pongs:
            excess_us = max(0, now - self._awaited_since - USUAL_PING_US)
            self._forgiven_at = max(self._forgiven_at, now) + excess_us * _FORGIVEN_PART
        self._awaited_since = now
        self.pongs += 1

    def _is_refusal(self, value: object) -> bool:
        """Whether a reply calls for another node. A client's script may return any error code."""
        name = self._sent[0][0] if self._sent else b"PING"
        is_own = bool(self._sent) and (self._sent[0] is _OWN_HELLO or self._awaits_own_command)
        if is_own or name == b"PING" or name in SUBSCRIPTION_COMMANDS:
            return self.subscriptions.is_refusal(value)
        return is_busy(value)

    @property
    def _awaits_own_command(self) -> bool:
        return bool(self._sent) and isinstance(self._sent[0], OwnCommand)

    def _answer_in(self, reply: RawReply) -> RawReply | None:
        """Passes a push on. Returns the reply to the first command, if that is complete."""
        value, is_own = reply.value, self._awaits_own_command
        name, is_push = self._sent[0][0] if self._sent else b"", reply.data.startswith(b">")
        may_be_push = is_push or (self.protocol == 2 and self.is_subscribed) or is_own
        if may_be_push and is_renewal(value):
            self.subscriptions.note_renewal(value)
            return None
        if may_be_push and is_message(value):
            self.subscriptions.note_message(value)
            if value[-2] == SWITCH_CHANNEL:
                return None
        elif name and not (self.is_monitor and _is_monitor_line(reply.data)):
            is_answer = not is_push or value[0] in {name.lower(), b"position"}
            if is_answer:
                return self._confirm(reply) if is_own or name in SUBSCRIPTION_COMMANDS else reply
        is_between = self._request is not None and self._request.replies
        if is_between:
            self._between.append(reply.data)
        if _is_invalidation(reply.value):  # it must not wait for the rest of the request
            self.unread.append(PushedInvalidation(reply.data, reply.value[-1]))
        elif not is_between:
            self.unread.append(reply.data)
        return None

    def _confirm(self, reply: RawReply) -> RawReply | None:
        """Like `_answer_in`, for the commands of `subscriptions`. A confirmation is a push."""
        is_last = self.subscriptions.note_reply(self._sent[0], reply.value, self._now)
        if self.subscriptions.is_up_to_date and self._is_plain_subscriber:
            self._connections.approach_near_node(self._now)
        if is_error(reply.value):
            return reply
        if not self._awaits_own_command:
            self.unread.append(without_position(reply).data)
        return _NO_REPLY if is_last else None

    def _add_reply(self, command: Words, reply: RawReply) -> None:
        request = self._request
        assert request is not None
        if command[0] != b"CLIENT":
            self._caching = None
        if not is_error(reply.value):
            self._note_effect(command)
        if self._between:
            reply, self._between = RawReply(reply.value, b"".join([*self._between, reply.data])), []
        request.replies.append(reply)
        if len(request.replies) == len(request.commands):
            request.generation, self._request = self._pin.generation, None
            self.unread.append(request)

    def _note_effect(self, command: Words) -> None:
        match command:
            case [b"MONITOR"]:
                self.is_monitor = True
            case [b"HELLO", protocol]:
                self.protocol = int(protocol)
            case [b"CLIENT", b"TRACKING", mode, *_] if mode.upper() == b"ON":
                self._tracking.pop(tuple(command), None)  # the last call's options are in effect
                self._tracking[tuple(command)] = None
            case [b"CLIENT", b"TRACKING", *_]:
                self._tracking, self._caching = {}, None
            case [b"CLIENT", b"CACHING", _]:
                self._caching = command

    def deadline(self) -> int | None:
        search_at = self._connections.deadline(has_work=self._is_searching)
        return earliest(earliest(search_at, self._ping_at), self._pong_at)

    def take_ready(self) -> ClerkReady:
        connections = self._connections
        if not self._is_plain_subscriber:
            connections.stay()
            if self.has_purpose:  # it sends its own `PING` commands
                self.subscriptions.heartbeat.stop()
        elif self.subscriptions.heartbeat.has_node_failed:
            connections.leave_silent_node(self._now)
        self._lost(connections.advance(self._now, has_work=self._is_searching))
        if not self.has_ended:
            self.denial = connections.take_denial(self._now)
        if self.has_ended or self.denial is not None:
            self.close(self._now)
        if self._number is None:  # no earlier delay counts against the next node
            self._forgiven_at, self._awaited_since = 0, self._now
        self._number = connections.current_number
        if self._number is not None:
            commands = self._take_commands()
            self._sent += commands
            for command in commands:
                connections.send_alone(command, tuple(command), self._now)
        if (pong_at := self._pong_at) is not None and self._now >= pong_at:
            ping = self._unsent.pop()
            self._add_reply(ping, _pong(ping, self.protocol))
        return connections.take_ready([])

    def _take_commands(self) -> list[Words]:
        subscriptions, commands, self._opening = self.subscriptions, self._opening, []
        if self.is_subscribed or any(each[0] in SUBSCRIPTION_COMMANDS for each in self._unsent):
            commands += subscriptions.take_commands()
        if subscriptions.is_moving:
            return commands
        commands, self._unsent = commands + self._unsent, []
        is_due = not commands and (due := self._ping_at) is not None and self._now >= due
        if is_due and self._is_plain_subscriber:
            return [subscriptions.take_heartbeat(self._now)]
        if is_due or (self.pongs < self._wanted_pongs and not self._sent):
            repeated = [_RepeatedCaching(self._caching)] if self._caching else []
            return [_OWN_PING, *repeated, *commands]
        return commands

    @property
    def _ping_at(self) -> int | None:
        if self._number is None or self._sent:
            return None
        if self._is_plain_subscriber:
            return self.subscriptions.heartbeat.due_at
        awaits_pushes = self.is_tracking or self.is_subscribed or self.is_target
        return self._heard_at + HEARTBEAT_US if awaits_pushes else None

    @property
    def _pong_at(self) -> int | None:
        """When the link answers the client's `PING` itself."""
        is_held = self.is_moving and len(self._unsent) == 1 and self._unsent[0][0] == b"PING"
        return self._submitted_at + PING_PATIENCE_US if is_held else None

    @property
    def is_moving(self) -> bool:
        return self.subscriptions.is_moving and not self.has_ended

    @property
    def _is_searching(self) -> bool:
        return self._number is None and not self.has_ended and (self.has_turn or not self.is_moving)

    def _lost(self, _unanswered: Unanswered) -> None:
        if self._number not in {None, self._connections.current_number}:
            self._leave_node()

    def _leave_node(self) -> None:
        self.subscriptions.leave_node(self._now)
        restoring: list[Words] = []
        if self.is_plain_cache:
            self.unread.append(_EMPTY_THE_CACHE)
            restoring += map(_RepeatedTracking, self._tracking)
            restoring += [_RepeatedCaching(self._caching)] if self._caching else []
        elif self.has_purpose and not self._may_move_subscriptions:
            self.has_ended = True
            return
        self._number, self.id, self._opening, self._unsent = None, 0, [_OWN_HELLO], restoring
        self._sent.clear()
        if self._request is not None:  # restart the request, since no node tracks its earlier reads
            self._request.replies, self._between = [], []
            self._unsent += self._request.commands

    @property
    def is_plain_cache(self) -> bool:
        """Whether the link can change its node, at no other cost than an emptied cache."""
        options = {word.upper() for command in self._tracking for word in command}
        return (
            self.is_tracking
            and b"REDIRECT" not in options
            and self.protocol == self._connections.profile.protocol == 3
            and not (self.is_subscribed or self.is_monitor or self.is_target)
            and (self._request is None or not self._request.is_write)
        )

    @property
    def _is_plain_subscriber(self) -> bool:
        return self.is_subscribed and not (self.is_tracking or self.is_monitor or self.is_target)

    @property
    def _may_move_subscriptions(self) -> bool:
        names = [name for each in self.subscriptions.names.values() for name in each]
        return self._is_plain_subscriber and (
            not self.subscriptions.has_gap
            or all(name == SWITCH_CHANNEL or self._may_miss(name) for name in names)
        )


def _pong(ping: Words, protocol: int) -> RawReply:
    text = ping[1] if len(ping) > 1 else b""
    if protocol == 2:
        return RawReply(None, encode_push([b"pong", text], 2))
    return RawReply(None, encode_bulk(text) if len(ping) > 1 else b"+PONG\r\n")


def _is_invalidation(push: object) -> bool:
    if not isinstance(push, list) or not push or isinstance(push[-1], bytes):
        return False  # anyone can publish a string on that channel
    return push[:-1] in INVALIDATION_HEADS


class PinLostError(NoRouteError):
    """A pinned link has ended before it answered a request that changes no data."""

    def __init__(self) -> None:
        super().__init__("the connection to its node has ended")


class Redirect(NamedTuple):
    """The client that receives the invalidations of another."""

    client_id: int
    node_id: int
    """The node's id for that client's pinned link."""


class PinOwner(Protocol):
    def may_miss(self, channel: bytes) -> bool:
        """Whether a subscription may move to another node, although it misses messages."""

    def take_push(self, data: bytes) -> None:
        """Called with each push. Pushes and request results arrive in their original order."""

    def take_invalidation(self, invalidation: PushedInvalidation) -> None:
        """Called instead of `take_push` for an invalidation."""

    def send_pushes(self) -> None:
        """Called after each turn of the link's driver."""

    def note_lost_pin(self, denial: ClerkError | None) -> None:
        """Called once if the link ends, before its request fails."""


class PinState(enum.Enum):
    LIVE = enum.auto()
    LOST = enum.auto()
    """The link has ended. Each further request fails."""
    RELEASED = enum.auto()
    """The client no longer needs the link, and receives no more events from it."""


class Pin:
    """A client's `PinnedLink`, with the interface of other links."""

    def __init__(self, host: ProxyHost, route: Route, links: ProxyLinks, owner: PinOwner) -> None:
        self.core = core = PinnedLink(route, links.rng, owner.may_miss)
        self.state = PinState.LIVE
        self.tracking_options: frozenset[bytes] = frozenset()
        """The option names from the client's `CLIENT TRACKING ON`, in upper case."""
        self.redirect: Redirect | None = None
        self._host = host
        self._links = links
        self._profile = route.profile
        self._owner = owner
        self._call: DriverCall | None = None
        self._timer_at: int | None = None  # one timer serves the deadlines of many requests
        self._meter = ReplyMeter(self._end_turn, 0)
        self._driver = host.drive(lambda: core, self._meter)
        self._driver.awaits_pushes = True
        self._has_said_farewell = False
        self._is_queued = False  # whether the `MoveQueue` knows it
        core.subscriptions.heartbeat.wake = self._queue

    @property
    def is_tracking(self) -> bool:
        return self.core.is_tracking and self.state is PinState.LIVE

    @property
    def has_purpose(self) -> bool:
        return self.core.has_purpose

    @property
    def buffered_bytes(self) -> int:
        return self.core.reply_bytes + self._meter.partial_bytes

    def submit(self, call: DriverCall) -> None:
        """Sends a request. It cannot be withdrawn, so the link ends if the deadline passes."""
        self._call = call
        self._driver.post(lambda core, now: core.submit(call.request, now))
        self._watch_deadline()

    def abandon(self, _call: DriverCall) -> None:
        self._call = None
        self.end()

    def wake(self) -> None:
        self._driver.post(PinnedLink.wake)

    def end(self) -> None:
        """Ends the link, as a failure of its node would."""
        self._driver.post(PinnedLink.close)

    def move_cache(self, server: str) -> None:
        self._driver.post(lambda core, now: core.move_cache(server, now))

    def release(self) -> None:
        self.state = PinState.RELEASED
        self.end()

    def use_up_caching(self) -> None:
        """Keeps a pending `CLIENT CACHING`, if there is one, from affecting a later command."""
        if self.core.has_caching:
            self.core.use_up_caching()
            self.wake()

    def become_target(self) -> None:
        """Notes that another client redirects its invalidations to this link."""
        self.core.is_target = True
        self.wake()

    def note_tracking(self, options: frozenset[bytes], redirect: Redirect | None) -> None:
        self.tracking_options, self.redirect = options, redirect

    def with_own_ids(self, data: bytes) -> bytes:
        """Translates the redirect target's id in a reply from the node's id to the proxy's."""
        if (redirect := self.redirect) is None:
            return data
        return data.replace(b":%d\r\n" % redirect.node_id, b":%d\r\n" % redirect.client_id)

    def _watch_deadline(self) -> None:
        deadline = None if self._call is None else self._call.deadline
        if deadline is not None and (self._timer_at is None or deadline < self._timer_at):
            self._timer_at, delay_us = deadline, max(0, deadline - self._host.now())
            self._host.call_later(delay_us, partial(self._time_out, deadline))

    def _time_out(self, timer_at: int) -> None:
        if timer_at != self._timer_at:
            return
        self._timer_at = None
        if self._call is not None and self._call.deadline == timer_at:
            self.end()
        else:
            self._watch_deadline()

    def _queue(self) -> None:
        self._is_queued = True
        self._links.moves.update(self._start_move, is_moving=True)

    def _start_move(self) -> None:
        self.core.has_turn = True
        self.wake()

    def _follow_moves(self) -> None:
        if self.core.is_moving:
            self._queue()
        elif self._is_queued:
            self._is_queued = self.core.has_turn = False
            self._links.moves.update(self._start_move, is_moving=False)
        if self.core.has_ended and not self._has_said_farewell:
            self._has_said_farewell = True
            if farewell := self.core.subscriptions.farewell:  # its own node may have failed
                request = LinkRequest([farewell], Repeat.FREELY, self._profile)
                self._links.send_until_answered(request, lambda _: None)

    def _end_turn(self) -> None:
        self._follow_moves()
        while self.core.unread and self.state is PinState.LIVE:
            if isinstance(item := self.core.unread.popleft(), LinkRequest):
                self._answer(item.replies)
            elif isinstance(item, PushedInvalidation):
                self._owner.take_invalidation(item)
            else:
                self._owner.take_push(item)
        if self.state is PinState.LIVE and self.core.has_ended:
            self.state = PinState.LOST
            self._owner.note_lost_pin(self.core.denial)
        elif self.state is PinState.LIVE:
            self._owner.send_pushes()
        if self.state is PinState.LOST and self._call is not None:
            if self._call.request.is_write:
                self._answer(OutcomeUnknownError("its node has failed"))
            elif (denial := self.core.denial) is not None:
                self._answer(NoRouteError(str(denial), denial))
            else:
                self._answer(PinLostError())

    def _answer(self, result: object) -> None:
        call, self._call = self._call, None
        if call is not None and call.on_result is not None:
            call.on_result(result)
