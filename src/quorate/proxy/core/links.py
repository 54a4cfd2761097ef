"""The proxy's links to the cluster, and what it needs from the program that runs it.

Clients with one login, database and protocol share a link, which merges their writes into batches.
A link that is dropped from a pool still finishes its requests and puts its pops back.
"""

import random
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Protocol, TypeVar

from quorate.client.core.engine.interface import Core, CoreDriver
from quorate.client.core.engine.route import Profile, Route
from quorate.client.core.pipelines.link import CommandLink
from quorate.proxy.core.meter import ReplyMeter

MAX_POOLED_LINKS = 128
MAX_BATCHES = 2
"""Of one link at a time. More would make smaller batches, which cost the nodes more."""
_PUT_BACK_CHECK_US = 200_000

CoreT = TypeVar("CoreT", bound=Core)
DrivenLink = CoreDriver[CommandLink]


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
