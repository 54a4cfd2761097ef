"""The proxy's links to the cluster, and the `ProxyHost` interface that provides their I/O.

Clients with the same *profile* (login, database and protocol) share a link, which merges their
writes into batches. Their reads may pass those writes on a second link (`LinkPair`). A link that is
dropped from a pool still finishes its requests, and puts back popped elements that were not
delivered.
"""

import random
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

from quorate.client.core.engine.cluster_pin import HOW_TO_SWITCH
from quorate.client.core.engine.deadlines import NEVER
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
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.replies import RawParser, RawReply
from quorate.client.core.pipelines.requests import FREELY, LinkRequest
from quorate.protocol.replies import ErrorReply

MAX_POOLED_LINKS = 128
MAX_BATCHES = 2
"""The maximum number of batches in flight from a link's queue of quick writes.

A higher limit would produce smaller batches, which cost the nodes more.
"""
LARGE_BYTES: Final = 16 * 1024
MAX_MOVES: Final = 64
"""How many subscribers may look for a new node at the same time."""
BYPASS_US: Final = 100_000
"""How long reads use the bypass after a read has met a write.

Even on an idle link, a read waits for a write that is sent in the same turn.
"""
RECONNECT_US: Final = 1_000_000
"""How long a bypass may take to connect, and the time between two attempts."""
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


class _WatchingMeter(ReplyMeter):
    """Counts replies on another meter, and calls `on_turn` after each turn."""

    def __init__(self, meter: ReplyMeter, on_turn: Callable[[], None]) -> None:
        super().__init__(on_turn, 0)
        self._meter = meter

    def stop_watching(self) -> None:
        self._on_growth = lambda: None

    def new_parser(self) -> MeteredParser:
        return self._meter.new_parser()

    def end_turn(self) -> None:
        self._meter.end_turn()
        super().end_turn()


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
        self.host = host
        self.shared_meter = shared_meter
        self.for_data = LinkPool(self)
        self.moves = MoveQueue()

    def new_link(
        self, profile: Profile, meter: ReplyMeter | None = None, server: str | None = None
    ) -> DrivenLink:
        """Returns a link. With `server`, it uses that node instead of following the leader."""
        route = self.route._replace(profile=profile)
        if server is not None:
            route = route._replace(first=server, follows_leader=False)
        new_core = partial(CommandLink, route, self.rng, MAX_BATCHES)
        return self.host.drive(new_core, meter or self.shared_meter)

    def send_until_answered(self, request: LinkRequest, then: Callable[[Any], None]) -> None:
        """Sends a request of the proxy's own, and retries a command on sessions in an outage."""

        def ended(result: Any) -> None:  # noqa: ANN401 - replies or an exception
            value = None if isinstance(result, Exception) or request.is_write else result[0].value
            if isinstance(value, ErrorReply) and meaning_of(value.code) in _TRANSIENT:
                self.host.call_later(_RETRY_US, partial(self.send_until_answered, request, then))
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


class LinkPair:
    """A profile's main link, and a *bypass* on which reads need not wait for the disks.

    A node answers a connection's requests in order, so a read behind a write waits for its fsync.
    The first read that meets a write therefore makes the bypass connect. A client's own commands
    keep their order, because it sends one request at a time.

    The bypass gets reads only while both links are connected to the same node. So it never has to
    log in for a read, and serves no login that the main link has lost. The main link chooses the
    node, and the bypass follows. Whichever link finds that node silent, both leave it.
    """

    def __init__(self, links: ProxyLinks, profile: Profile) -> None:
        self._links = links
        self._profile = profile
        self._meter = _WatchingMeter(links.shared_meter, self._keep_together)
        self.main = links.new_link(profile, self._meter)
        self._bypass: DrivenLink | None = None
        self._server = ""  # the main link's node, to which the bypass was last sent
        self._bypass_until = 0
        self._connects_from = 0

    def for_read(self) -> DrivenLink:
        main, bypass, now = self.main.core, self._bypass, self._links.host.now()
        if main.is_writing:
            self._bypass_until = now + BYPASS_US
        server = main.current_server
        if now >= self._bypass_until or server is None or not main.may_be_overtaken:
            return self.main
        if bypass is not None and bypass.core.current_server == server:
            return bypass
        if now >= self._connects_from:
            self._connect_bypass(server, now)
        return self.main

    def end(self, action: Callable[[CommandLink, int], None]) -> None:
        """Releases or closes both links."""
        self._meter.stop_watching()  # breaks a reference cycle
        self.main.post(action)
        if self._bypass is not None:
            self._bypass.post(action)

    def _connect_bypass(self, server: str, now: int) -> None:
        def ended(result: object) -> None:
            if isinstance(result, NoRouteError) and result.refusal is not None:
                self._connects_from = NEVER  # failed logins would delay the other clients' logins

        bypass = self._bypass or self._links.new_link(self._profile, self._meter, server)
        self._send_to(bypass, server)
        self._bypass, self._connects_from = bypass, now + RECONNECT_US
        request = LinkRequest([[b"QUORATE.LEADER"]], FREELY, self._profile)
        bypass.submit(DriverCall(request, self._connects_from, ended))

    def _send_to(self, bypass: DrivenLink, server: str) -> None:
        self._server, self._connects_from = server, 0
        bypass.post(lambda core, now: core.move_to(server, now))

    def _keep_together(self) -> None:
        bypass = self._bypass
        if bypass is None or (server := self.main.core.current_server) is None:
            return
        if server != self._server:
            self._send_to(bypass, server)
        elif bypass.core.current_server not in (None, server):
            silent, found_at = self._links.route.cluster.last_silent
            if silent == server and self._links.host.now() < found_at + RECONNECT_US:
                self.main.post(lambda core, now: core.leave_silent_node(silent, now))


class LinkPool:
    """The most recently used links, by profile."""

    def __init__(self, links: ProxyLinks) -> None:
        self._links = links
        self._pairs: OrderedDict[Profile, LinkPair] = OrderedDict()
        self._last: tuple[Profile, LinkPair] | None = None  # the last item of `_pairs`, if known

    @property
    def server_in_use(self) -> str | None:
        """The node of the link that was used last; None if that link is not connected."""
        pairs = self._pairs
        return next(reversed(pairs.values())).main.core.current_server if pairs else None

    def get(self, profile: Profile) -> DrivenLink:
        return self._pair(profile).main

    def get_for_read(self, profile: Profile) -> DrivenLink:
        return self._pair(profile).for_read()

    def _pair(self, profile: Profile) -> LinkPair:
        if (last := self._last) is not None and last[0] == profile:
            return last[1]
        if (pair := self._pairs.pop(profile, None)) is None:
            if len(self._pairs) >= MAX_POOLED_LINKS:
                self.drop(next(iter(self._pairs)))
            pair = LinkPair(self._links, profile)
        self._pairs[profile], self._last = pair, (profile, pair)
        return pair

    def drop(self, profile: Profile) -> None:
        self._last = None
        if (pair := self._pairs.pop(profile, None)) is not None:
            pair.end(CommandLink.release)

    def drop_logged_in(self, login: Arguments) -> None:
        """Makes all later requests with this login use a link that has yet to log in."""
        for profile, pair in list(self._pairs.items()):
            if profile.login == login and pair.main.core.current_server is not None:
                self.drop(profile)

    def close(self) -> None:
        self._last = None
        while self._pairs:
            self._pairs.popitem()[1].end(CommandLink.close)
