"""A subscription that moves to another node when its own fails, and then reports a gap.

A node delivers every message for as long as the connection lasts. So messages can be missing only
between two links, or if the program does not read them. `MessageGap` marks both places.

A node that hangs or is cut off sends nothing, like a node without messages. A `PING` tells them
apart, because a node answers a subscriber's `PING` only while it is in touch with a majority.
A long command delays that answer, so a silent node is probed before it is replaced.
"""

from collections import deque
from collections.abc import Generator
from typing import Any, NoReturn

import msgspec

from quorate.client.core.errors import Meaning, NotExecutedError, code_of, is_busy, meaning_of
from quorate.client.core.pipelines.failover import Failover, NoRouteError
from quorate.client.core.pipelines.steps import Listen, Pause, Step, StepResult, Words

PING_INTERVAL_US = 1_000_000
"""After this much silence, the node is asked whether it still serves."""
REPLY_TIMEOUT_US = 5_000_000
"""Longer than the 3 s after which a node itself times a request out."""
REFUSAL_PAUSE_US = 1_000_000
MAX_UNREAD_BYTES = 32 * 1024 * 1024
"""Beyond this, the unread messages and replies are replaced by a gap. A node has the same limit."""
MAX_KEPT_REPLIES = 10_000
"""How many of the latest unread confirmations and errors stay before such a gap."""
MAX_NAMES_PER_REQUEST = 512
_BYTES_PER_ITEM = 200  # of the objects around its strings

_SUBSCRIBE_OF = {
    b"unsubscribe": b"subscribe",
    b"punsubscribe": b"psubscribe",
    b"sunsubscribe": b"ssubscribe",
}
_MESSAGES = (b"message", b"pmessage", b"smessage")
SUBSCRIPTION_COMMANDS = frozenset(name.upper() for pair in _SUBSCRIBE_OF.items() for name in pair)

SubscriberSteps = Generator[Step | Listen, StepResult, NoReturn]


class MessageGap(msgspec.Struct, frozen=True):
    """Messages may be missing at this place. All subscriptions are in effect again.

    Attributes:
        reason: the cause, for people.
    """

    reason: str


class SubscriberRequest(msgspec.Struct, eq=False):
    """One of `SUBSCRIPTION_COMMANDS`, or `PING`.

    Attributes:
        kind: the command's name in lower case, with which each confirmation begins.
        names: the arguments that are not confirmed yet.
        is_own: whether it comes from this module, so that the program sees no reply.
        is_done: whether all replies have arrived, or it has a failure.
        failure: set if no node has served it in time.
        refusal: the node's error, which is also among the unread replies.
    """

    kind: bytes
    names: deque[bytes]
    is_own: bool = False
    is_done: bool = False
    failure: Exception | None = None
    refusal: Exception | None = None

    @property
    def is_subscribe(self) -> bool:
        return self.kind in _SUBSCRIBE_OF.values()


class SubscriberState:
    """The subscriptions of one connection as the program sees it, and the unread replies.

    Args:
        failover: chooses the nodes; for this object alone.
    """

    def __init__(self, failover: Failover) -> None:
        self.outages = failover.outages
        self._failover = failover
        self._names: dict[bytes, dict[bytes, None]] = {kind: {} for kind in _SUBSCRIBE_OF.values()}
        self._unsent: deque[SubscriberRequest] = deque()
        self._unsent_own: list[SubscriberRequest] = []
        self._sent: deque[SubscriberRequest] = deque()
        self._gap: MessageGap | None = None  # reported when all names are subscribed again
        self._held: list[Any] = []  # the messages that come after that gap
        self._unread: deque[Any] = deque()
        self._unread_bytes = 0

    def submit(self, words: Words) -> SubscriberRequest:
        """Adds a command of the program, from any thread. The driver then ends its `Listen`."""
        request = SubscriberRequest(words[0].lower(), deque(words[1:]))
        self._unsent.append(request)
        return request

    @property
    def has_unread(self) -> bool:
        return bool(self._unread)

    def take(self) -> Any:  # noqa: ANN401 - a reply
        """Returns the next message, reply, exception or `MessageGap`."""
        item = self._unread.popleft()
        self._unread_bytes -= _size(item)
        return item

    def confirmations(self) -> list[list[Any]]:
        """Returns what a new connection would receive for the subscriptions; for any thread."""
        found: list[list[Any]] = []
        for kinds in ((b"subscribe", b"psubscribe"), (b"ssubscribe",)):
            names = [(kind, name) for kind in kinds for name in tuple(self._names[kind])]
            found += [[kind, name, count] for count, (kind, name) in enumerate(names, 1)]
        return found

    def run(self, now: int) -> SubscriberSteps:
        """Keeps the subscriptions until the driver closes the generator."""
        failover = self._failover
        while True:
            failover.begin(now, is_linked=False)
            try:
                while True:
                    yield from failover.link()
                    cause = yield from self._listen()
                    self._prepare_next_link(cause)
                    yield from failover.move_on(cause)
            except NoRouteError as failure:
                self._report(failure.refusal or NotExecutedError(f"not subscribed ({failure})"))
            now = (yield Pause(REFUSAL_PAUSE_US)).now

    # ------------------------------------------------------------------ one link

    def _listen(self) -> Generator[Listen, StepResult, object]:
        """Sends requests and handles replies; returns why the link can no longer be used."""
        failover = self._failover
        silent_since = failover.now
        while True:
            is_silent = failover.now >= silent_since + PING_INTERVAL_US
            if not self._sent and (is_silent or self._unsent or self._unsent_own):
                silent_since = failover.now
            commands = self._take_commands(is_silent=is_silent)
            if not self._sent and not self._is_subscribed:  # there is nothing for a node to serve
                failover.note_progress()
            left_us = silent_since - failover.now
            left_us += REPLY_TIMEOUT_US if self._sent else PING_INTERVAL_US
            result = yield Listen(commands, max(0, left_us), probes=left_us <= 0)
            failover.now = result.now
            for reply in result.replies:
                if _is_outage(reply):
                    return reply
                self._handle(reply)
            if result.replies or result.busy_at:
                silent_since = result.now
                failover.note_progress()
            elif left_us <= 0:
                return "the node does not answer"
            if result.failure is not None:
                return result.failure

    def _take_commands(self, *, is_silent: bool) -> list[Words]:
        requests, self._unsent_own = self._unsent_own, []
        while self._unsent and self._gap is None:  # an UNSUBSCRIBE must not overtake its SUBSCRIBE
            requests.append(self._unsent.popleft())
        if is_silent and not requests and not self._sent and self._is_subscribed:
            requests.append(SubscriberRequest(b"ping", deque(), is_own=True))
        self._sent += requests
        return [[request.kind.upper(), *request.names] for request in requests]

    @property
    def _is_subscribed(self) -> bool:
        return any(self._names.values())

    def _prepare_next_link(self, cause: object) -> None:
        self._unsent.extendleft(each for each in reversed(self._sent) if not each.is_own)
        self._sent.clear()
        self._unsent_own = []
        for kind, subscribed in self._names.items():
            names = list(subscribed)
            self._unsent_own += [
                SubscriberRequest(kind, deque(names[at : at + MAX_NAMES_PER_REQUEST]), is_own=True)
                for at in range(0, len(names), MAX_NAMES_PER_REQUEST)
            ]
        self._unread_bytes -= sum(map(_size, self._held))
        self._held.clear()
        if self._unsent_own and self._gap is None:
            self._gap = MessageGap(f"the connection to a node was replaced: {cause}")

    def _report(self, error: Exception) -> None:
        """Fails the requests to subscribe; without one, a subscribed reader gets the error."""
        failed = [request for request in tuple(self._unsent) if request.is_subscribe]
        for request in failed:
            request.is_done, request.failure = True, error
            self._unsent.remove(request)
        is_reported = self._unread and isinstance(self._unread[-1], Exception)
        if self._is_subscribed and not failed and not is_reported:
            self._add(error)

    # ------------------------------------------------------------------ replies

    def _handle(self, reply: Any) -> None:  # noqa: ANN401 - a reply
        if _is_message(reply) or not self._sent:
            self._add(reply)
            return
        request = self._sent[0]
        if isinstance(reply, Exception):
            self._refuse(request, reply)
        else:
            request.is_done = request.kind == b"ping" or self._confirm(request, reply[1])
            if not request.is_own:
                self._add(reply)
        if request.is_done:
            self._sent.popleft()
        if self._gap is not None and not self._sent and not self._unsent_own:
            self._unread += [self._gap, *self._held]
            self._gap, self._held = None, []

    def _confirm(self, request: SubscriberRequest, name: bytes) -> bool:
        """Notes one confirmation; returns whether it is the last of its request."""
        names = self._names[_SUBSCRIBE_OF.get(request.kind, request.kind)]
        if request.is_subscribe:
            names[name] = None
        else:
            names.pop(name, None)
        if not request.names:  # it ends all subscriptions of its kind
            return not names
        request.names.popleft()
        return not request.names

    def _refuse(self, request: SubscriberRequest, error: Exception) -> None:
        request.is_done, request.refusal = True, error
        if not request.is_own:
            self._add(error)
        elif len(request.names) > 1:  # the user may have lost the permission for only one
            self._unsent_own += [
                SubscriberRequest(request.kind, deque([name]), is_own=True)
                for name in request.names
            ]
        elif request.names:
            del self._names[request.kind][request.names[0]]
            self._add(error)

    def _add(self, item: object) -> None:
        size = _size(item)
        if self._unread_bytes and self._unread_bytes + size > MAX_UNREAD_BYTES:
            self._drop_unread()
        self._unread_bytes += size
        is_held = self._gap is not None and _is_message(item)
        (self._held if is_held else self._unread).append(item)

    def _drop_unread(self) -> None:
        kept = [each for each in self._unread if _is_reply(each)][-MAX_KEPT_REPLIES:]
        self._unread = deque([*kept, MessageGap("the program has not read them in time")])
        self._unread_bytes, self._held = sum(map(_size, kept)), []


def _size(item: object) -> int:
    """Returns about how many bytes a message or reply occupies; 0 for a gap."""
    if isinstance(item, MessageGap):
        return 0
    parts = item if isinstance(item, list) else [item]
    return _BYTES_PER_ITEM + sum(len(part) for part in parts if isinstance(part, bytes))


def _is_message(item: object) -> bool:
    return isinstance(item, list) and item[0] in _MESSAGES


def _is_reply(item: object) -> bool:
    return not isinstance(item, MessageGap) and not _is_message(item)


def _is_outage(reply: object) -> bool:
    """Whether an error is about the node, so that another node may accept the request."""
    return isinstance(reply, Exception) and (
        is_busy(reply) or meaning_of(code_of(reply)) is not Meaning.INVALID
    )
