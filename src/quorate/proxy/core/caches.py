"""Lets the reply to a write wait until the proxy has passed on the write's invalidations.

The node that answers a write has sent its invalidations before, but on other links, which the proxy
may read later. Another node has sent its own when it answers a `PING` that follows the write.

A writer that waits too long may write again. So at its deadline the links without an answer are
closed, which empties their caches.
"""

from collections.abc import Callable
from functools import partial

from quorate.client.core.engine.interface import CoreDriver
from quorate.client.core.engine.routed import RoutedCore
from quorate.proxy.core.links import ProxyHost
from quorate.proxy.core.pinned import PinnedLink

_CHECK_US = 1_000


class TrackingLinks:
    def __init__(self, host: ProxyHost) -> None:
        self.drivers: dict[PinnedLink, CoreDriver[PinnedLink]] = {}
        self._host = host

    def after_invalidations(
        self, action: Callable[[], None], deadline: int | None, writer: RoutedCore, _now: int
    ) -> None:
        """Runs an action after the invalidations of the writes that a link has had answered."""
        server = writer.current_server
        awaited = {
            link: link.request_ping() for link in self.drivers if link.current_server != server
        }
        for link in awaited:
            self.drivers[link].post(PinnedLink.wake)
        self._await_pings(awaited, action, deadline)

    def _await_pings(
        self, awaited: dict[PinnedLink, int], action: Callable[[], None], deadline: int | None
    ) -> None:
        later = self._host.call_later
        silent = [
            self.drivers[link]
            for link, count in awaited.items()
            if link in self.drivers and link.pongs < count
        ]
        if silent:
            if deadline is not None and self._host.now() >= deadline:
                for driver in silent:
                    driver.post(PinnedLink.close)
            later(_CHECK_US, partial(self._await_pings, awaited, action, deadline))
        else:  # the event loop reads all sockets between two of its turns
            later(0, partial(later, 0, action))
