"""Quorate and Redis on the machines of a private network, and the faults of those machines.

The proxies of `quorate torture` cannot cut off a Redis, because Sentinel hands one address of a
server to replicas and clients alike. So both systems run in network namespaces.
"""

import contextlib
import json
import re
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from benchmarks.harness.networks.hosts import CLIENT_PORT, Host, Network
from benchmarks.harness.systems.other_systems import redis_program
from benchmarks.harness.systems.system import START_TIMEOUT_S, process_cpu_s

from quorate.cli.up.cluster import QUORATE

SENTINEL_PORT = 26379
PROXY = "127.0.0.1:6379"
DURABLE_REDIS_SETTINGS = """\
appendonly yes
appendfsync always
save ""
"""
REDIS_SETTINGS = f"""\
{DURABLE_REDIS_SETTINGS}\
repl-diskless-sync-delay 0
"""
LONE_MASTER_SETTINGS = """\
min-replicas-to-write 1
min-replicas-max-lag 1
"""
"""The safest that Redis offers: a lone master soon rejects writes."""
SENTINEL_SETTINGS = """\
sentinel down-after-milliseconds mymaster 1000
sentinel failover-timeout mymaster 3000
"""
"""About as quick as an election of Quorate; the defaults are 30 s and 3 minutes."""
_POLL_S = 0.1
_SAMPLE_S = 0.3


def wait_for[T](find: Callable[[], T | None], what: str, poll_s: float = _POLL_S) -> T:
    """Returns the first result of `find` that is true."""
    deadline = time.perf_counter() + START_TIMEOUT_S
    while not (found := find()):
        if time.perf_counter() > deadline:
            raise TimeoutError(f"waited {START_TIMEOUT_S:g} s for {what}")
        time.sleep(poll_s)
    return found


class Servers(ABC):
    """A system on the hosts of a network, except the last host, which is for the application."""

    name: str
    sentinel_port: int

    def __init__(self, network: Network) -> None:
        self._network = network
        *self.hosts, self.application_host = network.hosts
        self._processes: dict[Host, list[subprocess.Popen[bytes]]] = {}

    @property
    def sentinels(self) -> list[str]:
        return [f"{host.address}:{self.sentinel_port}" for host in self.hosts]

    @property
    def cpu_s(self) -> float:
        """The CPU time of all servers so far."""
        return sum(process_cpu_s(each.pid) for host in self._processes.values() for each in host)

    @abstractmethod
    def start(self) -> None:
        """Starts the system without data, and waits until it can survive a fault."""

    @abstractmethod
    def leader(self) -> Host:
        """Returns the leader or master, as soon as there is one."""

    @abstractmethod
    def in_use(self) -> Host:
        """Returns the host that gets most of the application's commands."""

    @contextlib.contextmanager
    def killed(self, host: Host) -> Iterator[None]:
        """Kills all processes of a host (SIGKILL), and starts them again afterwards."""
        self._stop(host, signal.SIGKILL)
        yield
        self._restart(host)

    @contextlib.contextmanager
    def all_killed(self) -> Iterator[None]:
        with contextlib.ExitStack() as failures:
            for host in self.hosts:
                failures.enter_context(self.killed(host))
            yield

    def restart_as_planned(self, host: Host) -> None:
        """Restarts a host's processes with SIGTERM, as a step of a rolling restart."""
        self._stop(host, signal.SIGTERM)
        self._restart(host)
        self.wait_until_serving(host.client)

    @contextlib.contextmanager
    def frozen(self, host: Host) -> Iterator[None]:
        """Stops a server (SIGSTOP), but not its Sentinel, which would then not vote for 30 s."""
        server = self._processes[host][0]
        server.send_signal(signal.SIGSTOP)
        yield
        server.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def cut_off(self, host: Host) -> Iterator[None]:
        """Drops all packets between a host and the other two. The application reaches all three."""
        others = [other for other in self.hosts if other is not host]
        self._network.cut(host, *others)
        yield
        self._network.mend(host, *others)

    def _stop(self, host: Host, stop_signal: signal.Signals) -> None:
        for process in self._processes.pop(host):
            process.send_signal(stop_signal)
            process.wait()

    @abstractmethod
    def _restart(self, host: Host) -> None: ...

    def ask(self, host: Host, *command: object, port: int = CLIENT_PORT) -> str:
        """Returns the reply as text, which is empty if the server is down."""
        client = (redis_program("redis-cli"), "-h", host.address, "-p", port)
        return self.application_host.run(*client, *command).stdout.strip()

    def wait_until_serving(self, address: str, host: Host | None = None) -> None:
        """Waits until a host, by default the application's, can read from this address."""
        question = (redis_program("redis-cli"), "-u", f"redis://{address}", "EXISTS", "nothing")
        host = host or self.application_host
        wait_for(lambda: host.run(*question).stdout.strip() == "0", f"an answer from {address}")

    def _info(self, host: Host, section: str) -> dict[str, str]:
        lines = self.ask(host, "INFO", section).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)


class QuorateServers(Servers):
    """Three nodes with default settings."""

    name = "Quorate"
    sentinel_port = CLIENT_PORT

    def set_max_memory(self, size: int) -> None:
        wait_for(lambda: self.ask(self.hosts[0], "CONFIG", "SET", "maxmemory", size) == "OK", "OK")

    def data_bytes(self) -> int:
        return int(self._info(self.hosts[0], "memory")["used_memory_dataset"])

    def start(self) -> None:
        nodes = self._network.found(len(self.hosts))
        self._processes = {host: [node] for host, node in zip(self.hosts, nodes, strict=True)}

    def start_proxy(
        self,
        *options: str,
        program: Sequence[str] = QUORATE,
        address: str = PROXY,
        host: Host | None = None,
    ) -> subprocess.Popen[bytes]:
        """Starts `quorate proxy`, by default on the application's host, and waits for it."""
        host = host or self.application_host
        servers = ",".join(each.client for each in self.hosts)
        command = (*program, "proxy", f"--servers={servers}", f"--listen={address}", *options)
        command = ("env", f"RUNTIME_DIRECTORY={host.directory}", *command)  # hosts share /tmp
        with (host.directory / "proxy.log").open("ab") as log:
            proxy = host.start(*command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_until_serving(address, host)
        return proxy

    def proxy_counters(self, http_address: str) -> Counter[str]:
        """Returns a proxy's counters that have no labels, by their names."""
        request = ("curl", "--silent", "--noproxy", "*", f"http://{http_address}/metrics")
        text = self.application_host.run(*request).stdout
        counters = re.findall(r"^quorate_proxy_(\w+)_total (\d+)$", text, re.MULTILINE)
        assert counters, text
        return Counter({name: int(count) for name, count in counters})

    def leader(self) -> Host:
        return wait_for(lambda: next(filter(self._leads, self.hosts), None), "a leader")

    def in_use(self) -> Host:
        before = {host: self._commands(host) for host in self.hosts}
        time.sleep(_SAMPLE_S)
        return max(self.hosts, key=lambda host: self._commands(host) - before[host])

    def restart_as_planned(self, host: Host) -> None:
        servers = ",".join(each.client for each in self.hosts)
        check = ("upgrade", "--check", f"--node={host.number}", "--wait=60", f"--servers={servers}")
        self.application_host.run(*host.node_program, *check).check_returncode()
        super().restart_as_planned(host)

    def _restart(self, host: Host) -> None:
        members = (f"--member={each.number}={each.peer},{each.client}" for each in self.hosts)
        self._processes[host] = [host.serve(*members)]

    def _leads(self, host: Host) -> bool:
        status = self.ask(host, "QUORATE.STATUS")
        return status.startswith("{") and json.loads(status)["role"] == "leader"

    def _commands(self, host: Host) -> int:
        return int(self._info(host, "stats").get("total_commands_processed", 0))


class RedisServers(Servers):
    """A master and two replicas, with a Sentinel beside each.

    A former master is made a replica as soon as its fault ends. Sentinel would do that some ten
    seconds later, and the next fault would then meet a system with only two servers.
    """

    name = "Redis"
    sentinel_port = SENTINEL_PORT

    def start(self, *, expects_faults: bool = True) -> None:
        """Starts the system. Only if it `expects_faults`, it reacts to a second of silence.

        Replicas report once a second, so on a busy machine those settings can cause `NOREPLICAS`
        errors or a failover without any fault.
        """
        master = self.hosts[0]
        monitor = f"sentinel monitor mymaster {master.address} {CLIENT_PORT} 2\n"
        for host in self.hosts:
            common = _host_settings(host)
            redis = f"{common}port {CLIENT_PORT}\n{REDIS_SETTINGS}"
            sentinel = f"{common}port {SENTINEL_PORT}\n{monitor}"
            if expects_faults:
                redis += LONE_MASTER_SETTINGS
                sentinel += SENTINEL_SETTINGS
            (host.directory / "redis.conf").write_text(redis)
            (host.directory / "sentinel.conf").write_text(sentinel)
            self._processes[host] = [self._start_redis(host, master)]
        # A Sentinel asks for the replicas at its start, and then only every ten seconds.
        wait_for(lambda: self.ask(master, "INFO").count("state=online") == 2, "the replicas")
        for host in self.hosts:
            self._processes[host].append(self._start_sentinel(host))
        wait_for(lambda: all(map(self._knows_all, self.hosts)), "the sentinels")

    def leader(self) -> Host:
        return wait_for(self._master, "a master")

    def in_use(self) -> Host:
        return self.leader()

    @contextlib.contextmanager
    def cut_off(self, host: Host) -> Iterator[None]:
        with super().cut_off(host):
            yield
        self._demote(host)

    @contextlib.contextmanager
    def frozen(self, host: Host) -> Iterator[None]:
        with super().frozen(host):
            yield
        self._demote(host)

    @contextlib.contextmanager
    def all_killed(self) -> Iterator[None]:
        master = self.leader()  # no Sentinel can be asked afterwards
        for host in self.hosts:
            self._stop(host, signal.SIGKILL)
        yield
        for host in self.hosts:
            self._processes[host] = [self._start_redis(host, master), self._start_sentinel(host)]

    def restart_as_planned(self, host: Host) -> None:
        if self.leader() is host:
            other = next(each for each in self.hosts if each is not host)
            failover = ("SENTINEL", "FAILOVER", "mymaster")
            wait_for(lambda: self.ask(other, *failover, port=SENTINEL_PORT) == "OK", "a failover")
            # A client that asked too early would return to this host, and publish on a replica.
            wait_for(lambda: not self._is_monitored(host), "the end of the failover")
        super().restart_as_planned(host)
        wait_for(lambda: "master_link_status:up" in self.ask(host, "INFO"), "the replica")

    def _demote(self, host: Host) -> None:
        master = self.leader()
        if master is not host:  # these are the commands that Sentinel sends
            self.ask(host, "REPLICAOF", master.address, CLIENT_PORT)
            self.ask(host, "CLIENT", "KILL", "TYPE", "normal")
            self.ask(host, "CLIENT", "KILL", "TYPE", "pubsub")

    def _restart(self, host: Host) -> None:
        self._processes[host] = [self._start_redis(host, self.leader()), self._start_sentinel(host)]

    def _master(self) -> Host | None:
        """Returns the master that two sentinels name."""
        question = ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        named = [self.ask(host, *question, port=SENTINEL_PORT) for host in self.hosts]
        agreed = (host for host in self.hosts if named.count(f"{host.address}\n{CLIENT_PORT}") > 1)
        return next(agreed, None)

    def _is_monitored(self, master: Host) -> bool:
        """Whether any Sentinel still lists this host as the master."""
        sections = (self.ask(host, "INFO", port=SENTINEL_PORT) for host in self.hosts)
        return any(f"address={master.client}" in section for section in sections)

    def _knows_all(self, host: Host) -> bool:
        return "slaves=2,sentinels=3" in self.ask(host, "INFO", port=SENTINEL_PORT)

    def _start_redis(self, host: Host, master: Host) -> subprocess.Popen[bytes]:
        role = ("no", "one") if host is master else (master.address, CLIENT_PORT)
        return _start_redis_server(host, host.directory / "redis.conf", "--replicaof", *role)

    def _start_sentinel(self, host: Host) -> subprocess.Popen[bytes]:
        return _start_redis_server(host, host.directory / "sentinel.conf", "--sentinel")


class SingleRedis(Servers):
    """One Redis server that fsyncs every write, without replicas or Sentinel."""

    name = "Redis"
    sentinel_port = CLIENT_PORT

    def start(self) -> None:
        (host,) = self.hosts
        settings = f"{_host_settings(host)}port {CLIENT_PORT}\n{DURABLE_REDIS_SETTINGS}"
        (host.directory / "redis.conf").write_text(settings)
        self._restart(host)
        self.wait_until_serving(host.client)

    def leader(self) -> Host:
        return self.hosts[0]

    def in_use(self) -> Host:
        return self.hosts[0]

    def _restart(self, host: Host) -> None:
        self._processes[host] = [_start_redis_server(host, host.directory / "redis.conf")]


def _host_settings(host: Host) -> str:
    return f'bind {host.address}\nprotected-mode no\ndir "{host.directory}"\n'


def _start_redis_server(host: Host, settings: Path, *options: object) -> subprocess.Popen[bytes]:
    with settings.with_suffix(".log").open("ab") as log:
        return host.start(redis_program("redis-server"), settings, *options, stdout=log, stderr=log)
