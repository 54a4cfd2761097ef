"""The proxy's links to the cluster, and what it needs from the program that runs it.

Clients with one login, database and protocol share a link, which merges their writes into batches.
A link that is dropped from a pool still finishes its requests and puts its pops back.
"""

import random
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, Protocol, TypeVar

from quorate.client.core.engine.interface import Core, CoreDriver
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.replies import RawParser, RawReply
from quorate.client.core.pipelines.requests import LinkRequest
from quorate.client.core.pipelines.waiting import BlockingCalls

MAX_POOLED_LINKS = 128
MAX_BATCHES = 2
"""Of one link at a time. More would make smaller batches, which cost the nodes more."""
LARGE_BYTES = 16 * 1024
SHORT_SLICE_US = 500_000
LONG_SLICE_US = 5_000_000
MAX_SHORT_SLICES = 32
"""On one node at a time."""
_SLICE_CHECK_US = 100_000
_PUT_BACK_CHECK_US = 200_000

CoreT = TypeVar("CoreT", bound=Core)
DrivenLink = CoreDriver[CommandLink]


# ---------------------------------------------------------------------- the size of replies


def reply_bytes(request: LinkRequest) -> int:
    """Returns the size of the replies that a link has collected and not discarded."""
    return sum(len(reply.data) for reply in request.replies if reply) if request.replies else 0


class ReplyMeter:
    """Calls `on_growth` after a link's turn if `step_bytes` more have arrived; always for 0.

    So the replies that are on their way from a node count as buffers.
    """

    def __init__(self, on_growth: Callable[[], None], step_bytes: int) -> None:
        self.partial_bytes = 0
        """Of the incomplete reply on the connection that was read last."""
        self.new_bytes = 0
        self._on_growth = on_growth
        self._step_bytes = step_bytes

    def new_parser(self) -> "MeteredParser":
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


class ProxyHost(Protocol):
    """The clock, the sockets to nodes and the log. No method calls back before it returns."""

    def now(self) -> int: ...

    def call_later(self, delay_us: int, action: Callable[[], None]) -> None: ...

    def drive(self, new_core: Callable[[], CoreT], meter: ReplyMeter) -> CoreDriver[CoreT]:
        """Returns a driver that uses the meter's parsers, and reports each turn's end to it."""

    def warn(self, text: str) -> None: ...


class ProxyLinks:
    def __init__(
        self, host: ProxyHost, route: Route, rng: random.Random, pooled_meter: ReplyMeter
    ) -> None:
        self.route = route
        self.rng = rng
        new_pooled = partial(self.new_link, meter=pooled_meter)
        self.for_data = LinkPool(new_pooled)
        self.for_checks = LinkPool(new_pooled)
        """A node judges `AUTH`, `SELECT` and `CLIENT` there, where their effect does not matter."""
        self.putting_back: set[DrivenLink] = set()
        self._host = host

    def new_link(self, profile: Profile, meter: ReplyMeter) -> DrivenLink:
        route = self.route._replace(profile=profile)
        return self._host.drive(partial(CommandLink, route, self.rng, MAX_BATCHES), meter)

    def follow_put_back(self, link: DrivenLink) -> None:
        """Keeps a link in `putting_back` until it has resolved the pops that lost their client."""

        def check(core: CommandLink, _now: int) -> None:
            if core.is_putting_back:
                check_later()
            else:
                self.putting_back.remove(link)

        check_later = partial(self._host.call_later, _PUT_BACK_CHECK_US, partial(link.post, check))
        if link not in self.putting_back:
            self.putting_back.add(link)
            check_later()


class LinkPool:
    """The links that were used last, by profile."""

    def __init__(self, new_link: Callable[[Profile], DrivenLink]) -> None:
        self._new_link = new_link
        self._links: OrderedDict[Profile, DrivenLink] = OrderedDict()

    def get(self, profile: Profile) -> DrivenLink:
        if (link := self._links.get(profile)) is not None:
            self._links.move_to_end(profile)
            return link
        if len(self._links) >= MAX_POOLED_LINKS:
            self.drop(next(iter(self._links)))
        link = self._links[profile] = self._new_link(profile)
        return link

    def drop(self, profile: Profile) -> None:
        if (link := self._links.pop(profile, None)) is not None:
            link.post(CommandLink.release)

    def close(self) -> None:
        while self._links:
            self._links.popitem()[1].post(CommandLink.close)


# ---------------------------------------------------------------------- blocked clients


class _WaitSlice(NamedTuple):
    request: LinkRequest
    server: str
    began_at: int


class ProxyWaits:
    """Keeps many blocked clients cheap.

    A wait notices a frozen node only at the end of a slice, and each slice costs the node a read.
    So only a few waits on each node have short slices. The others are sent again when any link has
    left their node for its silence. The first slice of a connection is always short.
    """

    def __init__(self, host: ProxyHost, cluster: KnownCluster) -> None:
        self._host = host
        self._cluster = cluster
        self._short: dict[DrivenLink, _WaitSlice] = {}
        self._long: dict[DrivenLink, _WaitSlice] = {}

    def prepare(self, link: DrivenLink, request: LinkRequest, calls: BlockingCalls) -> None:
        """Chooses the length of a slice that is submitted next."""

        def choose(core: CommandLink, now: int) -> None:
            if (server := core.current_server) is None:
                return
            if not self._short and not self._long:
                self._host.call_later(_SLICE_CHECK_US, self._check)
            self._short = _in_progress(self._short)
            if sum(each.server == server for each in self._short.values()) < MAX_SHORT_SLICES:
                self._short[link] = _WaitSlice(request, server, now)
            else:
                self._long[link] = _WaitSlice(request, server, now)
                calls.next_slice_us = LONG_SLICE_US

        link.post(choose)

    def _check(self) -> None:
        self._short, self._long = _in_progress(self._short), _in_progress(self._long)
        server, left_at = self._cluster.last_silent
        for link, wait in list(self._long.items()):
            if wait.began_at <= left_at and wait.server == server:
                del self._long[link]
                link.post(partial(_send_again, wait.request))
        if self._short or self._long:
            self._host.call_later(_SLICE_CHECK_US, self._check)


def _in_progress(slices: dict[DrivenLink, _WaitSlice]) -> dict[DrivenLink, _WaitSlice]:
    return {link: each for link, each in slices.items() if each.request.ticket is not None}


def _send_again(request: LinkRequest, core: CommandLink, now: int) -> None:
    if request.ticket is not None:
        core.disconnected(now)  # it then tries the node that another link has chosen
