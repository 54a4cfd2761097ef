"""The base class of the client cores in `core.pipelines`, and of the proxy's `PinnedLink`.

A *core* is client logic without I/O (see `interface`). The base class passes socket and timer
events from the driver to the core's `ServerConnections`.
"""

import random
from abc import ABC, abstractmethod

from mypy_extensions import mypyc_attr

from quorate.client.core.engine.connections import ServerConnections, Unanswered
from quorate.client.core.engine.interface import Arguments
from quorate.client.core.engine.route import Route


@mypyc_attr(allow_interpreted_subclasses=True)
class RoutedCore(ABC):
    """A core that owns one `ServerConnections`. `interface.Core` describes the methods."""

    def __init__(self, route: Route, rng: random.Random) -> None:
        self._connections = ServerConnections(route, rng, needs_batches=True)
        self._pin = route.pin
        self._now = 0

    @property
    def is_putting_back(self) -> bool:
        return False

    @property
    def is_connecting(self) -> bool:
        return self._connections.is_connecting

    @property
    def current_server(self) -> str | None:
        return self._connections.current_server

    def connected(
        self, connection: int, now: int, login: Arguments = (), distance_us: int = 0
    ) -> None:
        self._now = now
        self._connections.connected(connection, now, login, distance_us)

    def connection_lost(
        self, connection: int, now: int, reason: str = "", *, is_tls_problem: bool = False
    ) -> None:
        self._now = now
        self._lost(self._connections.lost(connection, now, reason, is_tls_problem=is_tls_problem))

    def disconnected(self, now: int) -> None:
        self._now = now
        self._lost(self._connections.reset(now))

    def progressed(self, connection: int, now: int) -> None:
        self._connections.progressed(connection, now)

    def delayed(self, duration_us: int) -> None:
        self._connections.delayed(duration_us)

    def wake(self, now: int) -> None:
        self._now = now
        self._connections.wake(now)

    def _describe_outage(self, timeout_us: int | None) -> str:
        duration = "in time" if timeout_us is None else f"for {timeout_us / 1e6:g} s"
        last = self._connections.last_failure or "no answer yet"
        return f"no node has served {duration}; last: {last}"

    @abstractmethod
    def _lost(self, unanswered: Unanswered, /) -> None:
        """Handles the requests that were still unanswered when their connections closed."""
