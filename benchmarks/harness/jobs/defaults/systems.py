"""What each fault means for Quorate, and for the single Redis that serves as the reference."""

import contextlib
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple

from benchmarks.harness.jobs.servers import PROXY, QuorateServers, Servers, SingleRedis
from benchmarks.harness.networks.hosts import Host, Network

from quorate.cli.up.cluster import QUORATE

_STOP_TIMEOUT_S = 40.0
"""A process that still runs this long after SIGTERM is killed. Sidekiq needs up to 30 s."""
_LEADER_DOWN_S = 6.0
"""A killed leader stays down for this long, so that another node has to take over."""

Log = Callable[[str], None]


class Outage(StrEnum):
    """How the servers fail in an outage."""

    KILLED = "killed"
    MAJORITY = "majority"
    FROZEN = "frozen"


class Options(NamedTuple):
    """The choices that apply to all trials of a run."""

    outage: Outage = Outage.KILLED
    has_successor: bool = False
    """Whether a restart starts the new proxy without waiting for the old proxy's exit."""
    is_idle: bool = False
    late_s: float = 60.0
    """A trial stops waiting for its remaining jobs when no job has run for this long."""
    proxy: Sequence[str] = QUORATE
    nodes: Sequence[str] = QUORATE


def wait_for_exit(processes: dict[str, subprocess.Popen[bytes]], log: Log) -> None:
    """Waits for processes that have just received SIGTERM, and logs their exit statuses."""
    deadline = time.perf_counter() + _STOP_TIMEOUT_S
    for name, process in processes.items():
        try:
            status = process.wait(max(0.0, deadline - time.perf_counter()))
            log(f"{name} has stopped with status {status}")
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            log(f"{name} was killed, because it still ran {_STOP_TIMEOUT_S:g} s after SIGTERM")


class System(ABC):
    """A running system, with the faults that a trial can inject.

    Attributes:
        host_count: the size of its network, including the application's host.
        client: how the application connects; see `Program.client`.
        address: where the application connects.
    """

    name: str
    host_count: int
    client: str
    servers: Servers
    address: str

    def __init__(self, options: Options, log: Log) -> None:
        self._options = options
        self._log = log

    @abstractmethod
    def start(self, network: Network) -> None: ...

    @abstractmethod
    def kill_leader(self, leader: Host) -> None: ...

    @abstractmethod
    def restart_proxy(self) -> None: ...

    @abstractmethod
    def proxy_terminated(self) -> contextlib.AbstractContextManager[dict[str, subprocess.Popen]]:
        """Sends SIGTERM to the proxy, if there is one, and starts a new proxy afterwards.

        The caller gets the old process by its name, and must wait for it to exit.
        """

    def cause_outage(self, leader: Host, seconds: float) -> None:
        servers, outage = self.servers, self._options.outage
        followers = [host for host in servers.hosts if host is not leader]
        hosts = followers if outage is Outage.MAJORITY and followers else [leader, *followers]
        fail = servers.frozen if outage is Outage.FROZEN else servers.killed
        with contextlib.ExitStack() as failures:
            for host in hosts:
                failures.enter_context(fail(host))
            time.sleep(seconds)


class Quorate(System):
    """Three nodes, and `quorate proxy` with default options on the application's host."""

    name = "Quorate"
    host_count = 4
    client = "proxy"
    address = PROXY

    def start(self, network: Network) -> None:
        self.servers = QuorateServers(network)
        for host in self.servers.hosts:
            host.node_program = self._options.nodes
        self.servers.start()
        self._start_proxy()

    def kill_leader(self, leader: Host) -> None:
        with self.servers.killed(leader):
            time.sleep(_LEADER_DOWN_S)

    def restart_proxy(self) -> None:
        old = self._terminate_proxy()
        if self._options.has_successor:
            self._start_proxy()
            wait_for_exit(old, self._log)
        else:
            wait_for_exit(old, self._log)
            self._start_proxy()

    @contextlib.contextmanager
    def proxy_terminated(self) -> Iterator[dict[str, subprocess.Popen[bytes]]]:
        yield self._terminate_proxy()
        self._start_proxy()

    def _terminate_proxy(self) -> dict[str, subprocess.Popen[bytes]]:
        self._proxy.terminate()
        return {"the proxy": self._proxy}

    def _start_proxy(self) -> None:
        self._proxy = self.servers.start_proxy(program=self._options.proxy)


class Redis(System):
    """One Redis server, which stands in for both the leader and the proxy."""

    name = "Redis"
    host_count = 2
    client = "redis://"

    def start(self, network: Network) -> None:
        self.servers = SingleRedis(network)
        self.address = self.servers.leader().client
        self.servers.start()

    def kill_leader(self, leader: Host) -> None:
        with self.servers.killed(leader):
            pass

    def restart_proxy(self) -> None:
        self.servers.restart_as_planned(self.servers.leader())

    def proxy_terminated(self) -> contextlib.AbstractContextManager[dict[str, subprocess.Popen]]:
        return contextlib.nullcontext({})
