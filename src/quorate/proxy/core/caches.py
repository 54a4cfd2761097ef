"""Lets the reply to a write wait until the proxy has passed on the write's invalidations.

The node that answers a write has sent its invalidations before, but on other links, which the proxy
may read later. Another node has sent its own when it answers a `PING` that follows the write.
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
        self, action: Callable[[], None], writer: RoutedCore, _now: int
    ) -> None:
        """Runs an action after the invalidations of the writes that a link has had answered."""
        server = writer.current_server
        awaited = {
            link: link.request_ping() for link in self.drivers if link.current_server != server
        }
        for link in awaited:
            self.drivers[link].post(PinnedLink.wake)
        self._await_pings(awaited, action)

    def _await_pings(self, awaited: dict[PinnedLink, int], action: Callable[[], None]) -> None:
        later = self._host.call_later
        if any(link in self.drivers and link.pongs < count for link, count in awaited.items()):
            later(_CHECK_US, partial(self._await_pings, awaited, action))
        else:  # the event loop reads all sockets between two of its turns
            later(0, partial(later, 0, action))
