"""Runs the core of `quorate proxy` in the simulator, for the `--proxy` workloads.

There is no latency between a client and the proxy.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import ClassVar, Generic

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import KnownCluster
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.links import CoreT, ProxyDriver, ReplyMeter
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.simulator.client_drivers import SimulatedClientLinks, SimulatedDriver, draw_route
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.verification.swarm.workloads.base import Script, Workload


class ProxiedWorkload(Workload):
    """A workload whose clients share a proxy. Its `--timeout` is one of `timeouts_us`."""

    max_buffer_bytes: ClassVar[int] = ProxySettings().max_buffer_bytes

    def __init__(
        self,
        cluster: SimulatedCluster,
        dial: Dial,
        options: RunOptions,
        timeouts_us: Sequence[int | None],
    ) -> None:
        super().__init__(cluster, dial, options)
        route = draw_route(KnownCluster(tuple(cluster.addresses)), self.rng)
        self.links = SimulatedClientLinks(route, dial=dial, timers=self.scheduler, rng=self.rng)
        self.timeout_us = self.rng.choice(timeouts_us)
        host = SimulatedProxyHost(self.links, self.scheduler)
        settings = ProxySettings(timeout_us=self.timeout_us, max_buffer_bytes=self.max_buffer_bytes)
        self.proxy = RedisProxy(host, route, self.rng, settings)
        self.outages = route.cluster.outages

    def wind_down(self, members: list[SimulatedServer], /) -> Iterator[Callable[[], str]]:
        def make_room(_server: str) -> Script:
            """Removes `maxmemory`, so that the proxy can put undelivered elements back."""
            if (yield ["CONFIG SET maxmemory 0"]) == [b"OK"]:
                room.stop()

        self.proxy.stop()
        room = self.scripted(make_room, members)
        if self.proxy.has_doubts:
            room.start()
        yield lambda: "" if self.proxy.is_idle else "the proxy has not finished its work"
        room.stop()
        self.proxy.close()
        closed_at = self.scheduler.now
        yield lambda: "" if room.is_idle else "maxmemory is being removed"
        # Wait until the nodes notice, or the memory check would count the proxy's connections.
        yield lambda: "" if self.scheduler.now > closed_at else "the proxy's links are closing"


def is_rejection(reply: object) -> bool:
    """Whether a reply promises that its command was not executed."""
    return isinstance(reply, ErrorReply) and reply.code != "UNKNOWN"


class ProxiedSocket:
    """A connection to a proxy: the client's end, and the proxy's `ClientSocket`."""

    def __init__(
        self, proxy: RedisProxy, scheduler: Scheduler, on_event: Callable[[], None] = lambda: None
    ) -> None:
        self.is_closed = False
        self.is_read = True
        """Whether the proxy wants more input."""
        self._scheduler = scheduler
        self._on_event = on_event
        self._output = bytearray()
        self.client = proxy.accept(self, ("127.0.0.1:1", "127.0.0.1:6379"))

    def write(self, data: bytes) -> None:
        if not self.is_closed:
            self.client.receive(data)

    def take(self) -> bytes:
        data, self._output = bytes(self._output), bytearray()
        self.client.advance()
        return data

    def leave(self) -> None:
        """Closes the client's end at once, without reading."""
        self.is_closed, self._on_event = True, lambda: None
        self.client.disconnected()

    def send(self, data: bytes) -> None:
        self._output += data
        self._scheduler.after(0, self._on_event)

    def send_now(self, data: bytes) -> None:
        self.send(data)

    def unsent_bytes(self) -> int:
        return len(self._output)

    def set_reading(self, *, reads: bool) -> None:
        self.is_read = reads

    def abort(self) -> None:
        self._scheduler.after(0, self._close)

    finish = abort

    def _close(self) -> None:
        self.is_closed = True
        self.client.disconnected()
        self._on_event()


class SimulatedProxyHost:
    def __init__(self, links: SimulatedClientLinks, scheduler: Scheduler) -> None:
        self.warnings: list[str] = []
        self._links = links
        self._scheduler = scheduler

    def now(self) -> int:
        return self._scheduler.now

    def call_later(self, delay_us: int, action: Callable[[], None]) -> None:
        self._scheduler.after(delay_us, action)

    def drive(self, new_core: Callable[[], CoreT], meter: ReplyMeter) -> ProxyDriver[CoreT]:
        driver = self._links.drive(new_core())
        driver.new_parser, driver.on_turn = meter.new_parser, meter.end_turn
        return _DeferredDriver(driver, self._scheduler)

    def warn(self, text: str) -> None:
        self.warnings.append(text)


class _DeferredDriver(Generic[CoreT]):
    """A driver that acts only after its caller has returned, as the asyncio driver does."""

    def __init__(self, driver: SimulatedDriver[CoreT], scheduler: Scheduler) -> None:
        self._driver = driver
        self._soon = partial(scheduler.after, 0)

    @property
    def core(self) -> CoreT:
        return self._driver.core

    def suspend(self) -> None:
        """Does nothing: simulated events take no time, so ignoring them would save nothing."""

    def submit(self, call: DriverCall) -> None:
        self._soon(partial(self._driver.submit, call))

    def abandon(self, call: DriverCall) -> None:
        call.on_result = None
        self._soon(partial(self._driver.abandon, call))

    def post(self, action: Callable[[CoreT, int], object]) -> None:
        self._soon(partial(self._driver.post, action))
