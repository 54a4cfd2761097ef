"""The proxy's links to the cluster, and the `ProxyHost` interface that provides their I/O.

Clients with the same *profile* (login, database and protocol) share a link, which merges their
writes into batches. A link that is dropped from a pool still finishes its requests, and puts back
popped elements that were not delivered.
"""

import random
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

from quorate.client.core.engine.cluster_pin import HOW_TO_SWITCH
from quorate.client.core.engine.interface import Arguments, Core, CoreDriver, DriverCall
from quorate.client.core.engine.route import Profile, Route
from quorate.client.core.errors import (
    AuthenticationError,
    ClerkError,
    Meaning,
    TlsError,
    WrongClusterError,
    meaning_of,
)
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.replies import RawParser, RawReply
from quorate.client.core.pipelines.requests import LinkRequest
from quorate.protocol.replies import ErrorReply

MAX_POOLED_LINKS = 128
MAX_BATCHES = 2
"""The maximum number of batches in flight from a link's queue of quick writes.

A higher limit would produce smaller batches, which cost the nodes more.
"""
LARGE_BYTES: Final = 16 * 1024
MAX_MOVES: Final = 64
"""How many subscribers may look for a new node at the same time."""
_RETRY_US = 250_000
_TRANSIENT = {Meaning.TRY_ELSEWHERE, Meaning.TRY_LATER, Meaning.UNKNOWN}


# ---------------------------------------------------------------------- the size of replies


def reply_bytes(request: LinkRequest) -> int:
    """Returns the size of the replies that a link has collected and not discarded."""
    return sum(len(reply.data) for reply in request.replies if reply) if request.replies else 0


class ReplyMeter:
    """Measures replies that are still arriving, so that they count towards the buffer limit.

    It calls `on_growth` after a link's turn if another `step_bytes` have arrived, or after every
    turn if `step_bytes` is 0.
    """

    def __init__(self, on_growth: Callable[[], None], step_bytes: int) -> None:
        self.partial_bytes = 0
        """The size of the incomplete reply on the connection that was read last."""
        self.new_bytes = 0
        self._on_growth = on_growth
        self._step_bytes = step_bytes

    def new_parser(self) -> MeteredParser:
        return MeteredParser(self)

    def end_turn(self) -> None:
        if self.new_bytes >= self._step_bytes:
            self.new_bytes = 0
            self._on_growth()


class MeteredParser:
    def __init__(self, meter: ReplyMeter) -> None:
        self._meter = meter
        self._parser = RawParser()
        self._partial_bytes = 0

    def receive(self, data: bytes) -> list[RawReply]:
        replies = self._parser.receive(data)
        size = rest = self._partial_bytes + len(data)
        for reply in replies:
            rest -= len(reply.data)
        if replies and size > LARGE_BYTES:  # hiredis would keep a buffer of this size
            self._parser = RawParser()
            self._parser.receive(data[len(data) - rest :])
        self._meter.partial_bytes = self._partial_bytes = rest
        self._meter.new_bytes += len(data)
        return replies


# ---------------------------------------------------------------------- links


def user_of(profile: Profile) -> bytes:
    return profile.login[1] if len(profile.login) == 3 else b"default"


def describe_refusal(refusal: ClerkError) -> str:
    """Says why a link cannot be used, with advice for the proxy's operator.

    A client whose own login is rejected gets the node's reply instead.
    """
    if isinstance(refusal, WrongClusterError):
        advice = "restart the proxy, with only that cluster's addresses in --servers"
        return str(refusal).replace(HOW_TO_SWITCH, advice)
    if isinstance(refusal, AuthenticationError):
        return f"{str(refusal).rstrip('.')}. Check the proxy's --user and --password-file"
    if not isinstance(refusal, TlsError):
        return str(refusal)
    problem = "the proxy cannot connect to the nodes"
    if refusal.reply is not None:
        return f"{problem}, which accept only TLS: start the proxy with --tls-dir"
    return f"{problem}: {refusal}. Check the proxy's --tls-dir and --servers"


class ProxyDriver[CoreT: Core](CoreDriver[CoreT], Protocol):
    awaits_pushes: bool
    """Whether the kernel should notice quickly that an idle connection has failed."""

    @property
    def core(self) -> CoreT:
        """The core, for reading only. It does not yet reflect what was just submitted or posted."""

    def suspend(self) -> None:
        """Lets the driver ignore its current connections. Its calls must then be abandoned."""


DrivenLink = ProxyDriver[CommandLink]


class ProxyHost(Protocol):
    """The clock, the sockets to nodes and the log. No method calls back before it returns."""

    def now(self) -> int: ...

    def call_later(self, delay_us: int, action: Callable[[], None]) -> None: ...

    def drive[CoreT: Core](
        self, new_core: Callable[[], CoreT], meter: ReplyMeter
    ) -> ProxyDriver[CoreT]:
        """Returns a driver that uses the meter's parsers, and reports each turn's end to it."""

    def warn(self, text: str) -> None: ...


class ProxyLinks:
    """Creates links, and owns the pool of shared links for data commands."""

    def __init__(
        self, host: ProxyHost, route: Route, rng: random.Random, shared_meter: ReplyMeter
    ) -> None:
        self.route = route
        self.rng = rng
        self.for_data = LinkPool(self.new_link)
        self.moves = MoveQueue()
        self._host = host
        self._shared_meter = shared_meter

    def new_link(self, profile: Profile, meter: ReplyMeter | None = None) -> DrivenLink:
        new_core = partial(CommandLink, self.route._replace(profile=profile), self.rng, MAX_BATCHES)
        return self._host.drive(new_core, meter or self._shared_meter)

    def send_until_answered(self, request: LinkRequest, then: Callable[[Any], None]) -> None:
        """Sends a request of the proxy's own, and retries a command on sessions in an outage."""

        def ended(result: Any) -> None:  # noqa: ANN401 - replies or an exception
            value = None if isinstance(result, Exception) or request.is_write else result[0].value
            if isinstance(value, ErrorReply) and meaning_of(value.code) in _TRANSIENT:
                self._host.call_later(_RETRY_US, partial(self.send_until_answered, request, then))
            else:
                then(result)

        self.for_data.get(request.profile).submit(DriverCall(request, None, ended))


class MoveQueue:
    """Lets subscribers take turns in moving, because thousands at once would stall the proxy."""

    def __init__(self) -> None:
        self._moving: set[Callable[[], None]] = set()
        self._waiting: OrderedDict[Callable[[], None], None] = OrderedDict()

    def update(self, start: Callable[[], None], *, is_moving: bool) -> None:
        """Adds or removes a subscriber. Its `start` is called when it is its turn."""
        if not is_moving:
            self._moving.discard(start)
            self._waiting.pop(start, None)
        elif start not in self._moving:
            self._waiting[start] = None
        while self._waiting and len(self._moving) < MAX_MOVES:
            first = self._waiting.popitem(last=False)[0]
            self._moving.add(first)
            first()


class LinkPool:
    """The most recently used links, by profile."""

    def __init__(self, new_link: Callable[[Profile], DrivenLink]) -> None:
        self._new_link = new_link
        self._links: OrderedDict[Profile, DrivenLink] = OrderedDict()
        self._last: tuple[Profile, DrivenLink] | None = None  # the last item of `_links`, if known

    @property
    def server_in_use(self) -> str | None:
        """The node of the link that was used last; None if that link is not connected."""
        return next(reversed(self._links.values())).core.current_server if self._links else None

    def get(self, profile: Profile) -> DrivenLink:
        if (last := self._last) is not None and last[0] == profile:
            return last[1]
        if (link := self._links.pop(profile, None)) is None:
            if len(self._links) >= MAX_POOLED_LINKS:
                self.drop(next(iter(self._links)))
            link = self._new_link(profile)
        self._links[profile], self._last = link, (profile, link)
        return link

    def drop(self, profile: Profile) -> None:
        self._last = None
        if (link := self._links.pop(profile, None)) is not None:
            link.post(CommandLink.release)

    def drop_logged_in(self, login: Arguments) -> None:
        """Makes all later requests with this login use a link that has yet to log in."""
        for profile, link in list(self._links.items()):
            if profile.login == login and link.core.current_server is not None:
                self.drop(profile)

    def close(self) -> None:
        self._last = None
        while self._links:
            self._links.popitem()[1].post(CommandLink.close)
