"""Runs the core of `quorate proxy` in the simulator, for the `--proxy` workloads.

There is no latency between a client and the proxy.

A kill strikes between two events, or within a write to a journal, which it tears. A successor then
starts on the same machine. It may also start earlier, while its predecessor still serves, drains or
is frozen. Requests that the network has delayed still arrive after their sender's death.
"""

import operator
import re
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import ClassVar

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.interface import Core, DriverCall
from quorate.client.core.engine.route import KnownCluster
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.links.shared import ProxyDriver, ReplyMeter
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.proxy.core.takes.journal import JournalFile
from quorate.replica.settings import SessionLimits
from quorate.simulator.client_drivers import SimulatedClientLinks, SimulatedDriver, draw_route
from quorate.simulator.cluster import SECOND_US, SimulatedCluster
from quorate.simulator.machines.memory_disk import StoppedError
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.process import ClientProcess, Timers
from quorate.simulator.machines.scheduler import Scheduler, ServerClock
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Script, Workload

_LIVES_US = (10_000, 300_000, 3_000_000)
"""The possible upper limits for a proxy's life, and for its time beside a successor."""
_WRITE_WAIT_US = 1_000_000
"""How long a kill waits for the journal write at which it is aimed."""
_OPEN_TAKE_US = (2, 2, 2_000)
"""The possible upper limits for the time between a take's record and a kill that is aimed at it."""
_USER = b"default"
"""Each record in a journal contains this name."""


class ProxiedWorkload(Workload):
    """A workload whose clients share a proxy. Its `--timeout` is one of `timeouts_us`."""

    max_buffer_bytes: ClassVar[int] = ProxySettings().max_buffer_bytes
    fates: ClassVar[tuple[str, ...]] = ()
    """What a proxy may do beside its successor. If this is empty, the proxy is never killed."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        dial: Dial,
        options: RunOptions,
        timeouts_us: Sequence[int | None],
    ) -> None:
        super().__init__(cluster, dial, options)
        self.route = route = draw_route(KnownCluster(tuple(cluster.addresses)), self.rng)
        self.dial = dial = self.place_client()
        self.links = SimulatedClientLinks(route, dial=dial, timers=self.scheduler, rng=self.rng)
        self.timeout_us = self.rng.choice(timeouts_us)
        self.orphans: list[bytearray] = []
        """The journals that no process has locked."""
        self.processes = [ProxyProcess(self)]
        """All proxies that have been started. The last one accepts the connections."""

    @property
    def proxy(self) -> RedisProxy:
        return self.processes[-1].proxy

    def connect(self, on_event: Callable[[], None]) -> ProcessSocket:
        return ProcessSocket(self.processes[-1], on_event)

    def metric(self, name: str) -> int:
        """Returns a counter's sum over all proxies, living or dead."""
        return self._metric_of(self.processes, name)

    @staticmethod
    def _metric_of(processes: list[ProxyProcess], name: str) -> int:
        text = "".join(each.proxy.describe_metrics() for each in processes)
        return sum(map(int, re.findall(rf"^quorate_proxy_{name} (\d+)", text, re.MULTILINE)))

    @property
    def may_expire_sessions(self) -> bool:
        limits, usual = self.cluster.settings.node.sessions, SessionLimits()
        return limits.ttl_ms < usual.ttl_ms or limits.client_sessions < usual.client_sessions

    @property
    def admitted_losses(self) -> int:
        """How many takes were reported as lost. Only an expired session excuses a recovery."""
        unrecovered = self.metric("unrecovered_takes_total") if self.may_expire_sessions else 0
        return self.metric("lost_elements_total") + unrecovered

    def without_excused(self, elements: list[bytes]) -> Counter[bytes]:
        """Counts elements, less one for each kill between an element's reply and its mark."""
        found = Counter(elements)
        for reply in (each.unmarked_reply for each in self.processes if each.is_dead):
            found.subtract(each for each in found.keys() & reply.split(b"\r\n"))
        return +found

    @property
    def happened(self) -> dict[str, int]:
        if self.fates:
            self.counts["takes recovered"] = self.metric("recovered_takes_total")
            self.counts["takes not recovered"] = self.metric("unrecovered_takes_total")
        return super().happened

    def describe_succession(self) -> str:
        is_over = not self.orphans and all(each.is_dead for each in self.processes if each.fate)
        return "" if is_over else "a dead proxy's journal has not been found"

    def wind_down(self, members: list[SimulatedServer], /) -> Iterator[Callable[[], str]]:
        def make_room(_server: str) -> Script:
            """Removes `maxmemory`, so that the proxy can put undelivered elements back."""
            if (yield ["CONFIG SET maxmemory 0"]) == [b"OK"]:
                room.stop()

        yield self.describe_succession
        self.proxy.stop()
        room = self.scripted(make_room, members)
        if self.proxy.has_doubts:
            room.start()
        yield lambda: "" if self.proxy.is_idle else "the proxy has not finished its work"
        room.stop()
        if count := self._metric_of([self.processes[-1]], "open_takes"):
            raise HistoryError(f"{count} takes of an idle proxy have not ended")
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
        self._do: Callable[[Callable[[], None]], None] = operator.call
        self.client = proxy.accept(self, ("127.0.0.1:1", "127.0.0.1:6379"))

    def write(self, data: bytes) -> None:
        if not self.is_closed:
            self._do(partial(self.client.receive, data))

    def take(self) -> bytes:
        data, self._output = bytes(self._output), bytearray()
        self._do(self.client.advance)
        return data

    def leave(self) -> None:
        """Closes the client's end at once, without reading."""
        self.is_closed, self._on_event = True, lambda: None
        self._do(self.client.disconnected)

    def send(self, data: bytes) -> None:
        self._output += data
        self._scheduler.after(0, self._on_event)

    def send_now(self, parts: list[bytes]) -> bool:
        self.send(b"".join(parts))
        return not self.unsent_bytes()

    def unsent_bytes(self) -> int:
        return len(self._output)

    def set_reading(self, *, reads: bool) -> None:
        self.is_read = reads

    def abort(self) -> None:
        self._scheduler.after(0, self._close)

    finish = abort

    def _close(self) -> None:
        self.is_closed = True
        self._do(self.client.disconnected)
        self._on_event()


class SimulatedProxyHost:
    def __init__(self, links: SimulatedClientLinks, scheduler: Timers) -> None:
        self.warnings: list[str] = []
        self._drive = links.drive
        self._scheduler = scheduler

    def now(self) -> int:
        return self._scheduler.now

    def call_later(self, delay_us: int, action: Callable[[], None]) -> None:
        self._scheduler.after(delay_us, action)

    def drive[CoreT: Core](
        self, new_core: Callable[[], CoreT], meter: ReplyMeter
    ) -> ProxyDriver[CoreT]:
        driver = self._drive(new_core())
        driver.new_parser, driver.on_turn = meter.new_parser, meter.end_turn
        return _DeferredDriver(driver, self._scheduler)

    def warn(self, text: str) -> None:
        self.warnings.append(text)


class _DeferredDriver[CoreT: Core]:
    """A driver that acts only after its caller has returned, as the asyncio driver does."""

    def __init__(self, driver: SimulatedDriver[CoreT], scheduler: Timers) -> None:
        self.awaits_pushes = False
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


class ProxyProcess(SimulatedProxyHost):
    """One proxy from its start to its death, and its `JournalDirectory`."""

    def __init__(self, workload: ProxiedWorkload) -> None:
        self.run = run = workload
        clock = ServerClock(run.scheduler, start=run.now)
        self.process = process = ClientProcess(run.scheduler, clock, run.dial)
        super().__init__(run.links, process)
        self._drive = partial(SimulatedDriver, dial=process.dial, timers=process, client=run.links)
        self.fate = ""
        """What the proxy does until it is killed; empty if no kill is planned."""
        self.is_dead = False
        self.sockets: list[ProcessSocket] = []
        self.journals: list[_MemoryJournal] = []
        self.writes_left = 0
        """The proxy dies in the journal write that reduces this to 0."""
        self.dies_after_record = False
        """Whether it dies soon after its next record. Takes are too brief to be hit by chance."""
        self.unmarked_reply = b""
        """The last reply, until the next journal write is complete."""
        route = run.route._replace(cluster=KnownCluster(run.route.cluster.given), pin=ClusterPin())
        settings = ProxySettings(timeout_us=run.timeout_us, max_buffer_bytes=run.max_buffer_bytes)
        self.proxy = RedisProxy(self, route, run.rng, settings, self)
        if run.fates:
            process.after(self._draw_life_us(), self._plan_kill)

    def create(self) -> JournalFile:
        return _MemoryJournal(self, bytearray())

    def take_orphans(self) -> list[JournalFile]:
        orphans, self.run.orphans = self.run.orphans, []
        return [_MemoryJournal(self, each) for each in orphans]

    def _draw_life_us(self) -> int:
        return self.run.rng.randrange(1, self.run.rng.choice(_LIVES_US))

    def _plan_kill(self) -> None:
        run, delay_us = self.run, 0
        if run.now >= run.options.seconds * SECOND_US:
            return
        self.fate = "dies" if run.rng.random() < 0.7 else run.rng.choice(run.fates)
        run.counts[f"a proxy {self.fate}"] += 1
        if self.fate != "dies":
            run.processes.append(ProxyProcess(run))
            delay_us = self._draw_life_us()
        if self.fate == "drains":
            self.process.after(0, self.proxy.drain)
            self.process.after(run.rng.randrange(delay_us), self.proxy.stop)
        elif self.fate == "freezes":
            self.process.pause(self._draw_life_us())
        run.scheduler.after(delay_us, self._kill_soon)

    def _kill_soon(self) -> None:
        rng = self.run.rng
        self.writes_left, self.dies_after_record = rng.randint(1, 8), rng.random() < 0.6
        is_aimed = self.dies_after_record or rng.random() < 0.7
        self.run.scheduler.after(_WRITE_WAIT_US if is_aimed else 0, self.kill)

    def kill(self, *, in_write: bool = False) -> None:
        if self.is_dead:
            return
        run, self.is_dead = self.run, True
        self.process.kill()
        for socket in self.sockets:
            socket.abort()
        if not in_write:  # a mark must not wait for a later event
            self.unmarked_reply = b""
        run.orphans += [each.data for each in self.journals]
        in_use = [each for each in self.journals if _USER in each.data]
        run.counts["kills with open takes"] += bool(in_use)
        run.counts["kills in a journal write"] += in_write
        run.counts["kills in a partition"] += run.cluster.network.is_partitioned
        run.counts["kills without a leader"] += not run.cluster.leaders
        run.counts["kills in a recovery"] += any(each.is_inherited for each in in_use)
        if self is run.processes[-1]:
            run.processes.append(ProxyProcess(run))


class ProcessSocket(ProxiedSocket):
    """A connection to a `ProxyProcess`. The kernel accepts all output at once."""

    def __init__(self, host: ProxyProcess, on_event: Callable[[], None]) -> None:
        self.host = host
        host.sockets.append(self)
        super().__init__(host.proxy, host.run.scheduler, on_event)
        self._do = host.process.do

    def send(self, data: bytes) -> None:
        if not self.host.is_dead:
            self.host.unmarked_reply = data
            super().send(data)

    def unsent_bytes(self) -> int:
        return 0


class _MemoryJournal:
    """A `JournalFile` that a `ProxyProcess` has locked."""

    def __init__(self, host: ProxyProcess, data: bytearray) -> None:
        self.data = data
        self.name = f"{zlib.crc32(data):x}"
        self.is_original = self.is_predecessors = True
        self.is_inherited = bool(data)
        self._host = host
        host.journals.append(self)

    def read(self) -> bytes:
        return bytes(self.data)

    def write(self, offset: int, data: bytes) -> None:
        if (host := self._host).is_dead:  # its exception handlers still run
            return
        host.writes_left -= 1
        if host.dies_after_record and _USER in data:
            rng = host.run.rng
            host.run.scheduler.after(rng.randrange(1, rng.choice(_OPEN_TAKE_US)), host.kill)
        elif host.writes_left == 0 and not host.dies_after_record:
            for position, byte in enumerate(data, offset):
                self.data[position] = host.run.rng.choice((byte, self.data[position]))
            host.kill(in_write=True)
            raise StoppedError
        self.data[offset : offset + len(data)] = data
        host.unmarked_reply = b""

    def grow(self, size: int) -> bool:
        self.data += bytes(size - len(self.data))
        return True

    def renew(self) -> bool:
        return True

    def close(self, *, keep: bool) -> None:
        self._host.journals.remove(self)
        self._host.run.orphans += [self.data] * keep
