"""The systems that store the jobs. The last host of each network belongs to the workers."""

import contextlib
import json
import os
import signal
import subprocess
from abc import ABC, abstractmethod
from pathlib import Path

from benchmarks.harness.jobs.programs import ROOT
from benchmarks.harness.jobs.servers import PROXY, RedisServers, wait_for
from benchmarks.harness.networks.hosts import CLIENT_PORT, Host, Network
from benchmarks.harness.systems.other_systems import redis_program
from benchmarks.harness.systems.system import find_program, process_cpu_s
from benchmarks.harness.versions import program_of

_USER, _PASSWORD = "jobs", "benchmark"
_PERMISSIONS = "~* &* +@all -@dangerous +info +role +sentinel"
_POSTGRES_PORT = 5432
_POSTGRES_HINT = "PostgreSQL: `make bench-jobs` with micromamba, or apt-get install postgresql"
_UNPRIVILEGED = ("unshare", "--map-user=1", "--map-group=1", "setpriv", "--pdeathsig=QUIT")
"""PostgreSQL does not run as root. In its own user namespace, it could outlive the network."""


def start_logged(
    host: Host, name: str, *command: object, **options: object
) -> subprocess.Popen[bytes]:
    """Starts a process that writes its output to `NAME.log` in the host's directory."""
    with (host.directory / f"{name}.log").open("ab") as log:
        return host.start(*command, stdout=log, stderr=log, **options)


def _run(host: Host, *command: object) -> str:
    done = host.run(*command)
    if done.returncode != 0:
        raise RuntimeError(f"{command}: {done.stderr}")
    return done.stdout.strip()


class Backend(ABC):
    """A system that stores jobs."""

    name: str
    host_count = 4
    producer_position = -1
    """Which of the network's hosts runs the producer."""
    version = "."
    """The version of Quorate that the application imports, if it imports any."""

    @abstractmethod
    def start(self, network: Network, *, has_transport: bool) -> dict[str, str]:
        """Starts the system, and returns the environment variables for the application.

        Args:
            network: hosts without data.
            has_transport: whether the application can connect to Quorate without the proxy.
        """

    def stop(self) -> None:  # noqa: B027 - closing the network kills all processes
        """Cleans up before the network is closed."""

    @property
    @abstractmethod
    def servers_cpu_s(self) -> float:
        """The CPU time of all servers so far."""

    @property
    def proxy_cpu_s(self) -> float:
        return 0.0

    def read_commit_index(self) -> int:
        """Returns how many Raft log entries are committed; 0 if the system does not use Raft."""
        return 0


class Quorate(Backend):
    """Three nodes with TLS and a user for the application, as the security guide sets them up.

    The application's list of nodes starts with a follower, as it does in two of three deployments.

    Args:
        version: a commit, or a checkout's directory.
        has_zones: whether the producer and the workers each have a host in a follower's zone.
    """

    def __init__(self, version: str = ".", *, has_zones: bool = False) -> None:
        self.name = "Quorate" if version == "." else version
        self.version = version
        self._nodes: dict[Host, subprocess.Popen[bytes]] = {}
        self._proxies: list[subprocess.Popen[bytes]] = []
        self._has_zones = has_zones
        if has_zones:
            self.host_count, self.producer_position = 5, -2

    def start(self, network: Network, *, has_transport: bool) -> dict[str, str]:
        hosts, applications = network.hosts[:3], network.hosts[3:]
        program, tls = program_of(self.version), hosts[0].directory / "tls"
        members = [f"--member={host.number}={host.peer},{host.client}" for host in hosts]
        _run(hosts[0], *program, "cert", "cluster", "--cluster=c", f"--tls-dir={tls}", *members)
        for host in hosts:
            host.node_program = program
        wait_for(lambda: self._bootstrap(hosts, members, tls), "the cluster")
        leader = wait_for(lambda: next((h for h in hosts if _leads(h, tls)), None), "a leader")
        self._leader, self._tls = leader, tls
        hosts.sort(key=lambda host: host is leader)
        if self._has_zones:
            # The last host is never joined to the first, so `Relay.pinging` still uses the relay.
            for application, follower in zip(applications, hosts[:2], strict=True):
                network.join(application, follower)
        servers, ca = ",".join(host.client for host in hosts), str(tls / "ca.crt")
        login = {"JOBS_LOGIN": f"{_USER}:{_PASSWORD}"}
        if has_transport:
            return login | {"JOBS_CLIENT": "quorate.celery", "JOBS_SERVERS": servers, "JOBS_CA": ca}
        options = (f"--servers={servers}", f"--ca={ca}", f"--listen={PROXY}")
        ping = (redis_program("redis-cli"), "-u", f"redis://{_USER}:{_PASSWORD}@{PROXY}", "PING")
        for host in applications:
            own_journal = ("env", f"RUNTIME_DIRECTORY={host.directory}")  # hosts share /tmp
            command = (*own_journal, *program, "proxy", *options)
            self._proxies.append(start_logged(host, "proxy", *command))
        wait_for(lambda: all("PONG" in host.run(*ping).stdout for host in applications), "proxies")
        return login | {"JOBS_CLIENT": "proxy", "JOBS_SERVERS": PROXY}

    @property
    def servers_cpu_s(self) -> float:
        return sum(process_cpu_s(node.pid) for node in self._nodes.values())

    @property
    def proxy_cpu_s(self) -> float:
        return sum(process_cpu_s(proxy.pid) for proxy in self._proxies)

    def read_commit_index(self) -> int:
        status = json.loads(_ask(self._leader, self._tls, "QUORATE.STATUS"))
        if self._has_zones and status["role"] != "leader":
            raise RuntimeError("the leader has moved into an application's zone; run again")
        return status["commit_index"]

    def _bootstrap(self, hosts: list[Host], members: list[str], tls: Path) -> bool:
        """Starts the nodes that are not running, and returns whether all accept the new user."""
        password = tls / "admin-password"
        options = ("--initialize=c", f"--tls-dir={tls}", f"--admin-password-file={password}")
        for host in hosts:
            # Before 0.5.0, a new node exited if another one was slow to answer its login.
            if host not in self._nodes or self._nodes[host].poll() is not None:
                self._nodes[host] = host.serve(*options, *members, is_secure=True)
        command = f"ACL SETUSER {_USER} on >{_PASSWORD} {_PERMISSIONS}"
        return all(_ask(host, tls, command) == "OK" for host in hosts)


def _ask(host: Host, tls: Path, command: str) -> str:
    """Sends a command to a node as the administrator, and returns the reply as text."""
    client = (redis_program("redis-cli"), "--tls", "--cacert", tls / "ca.crt")
    login = f"AUTH {(tls / 'admin-password').read_text().strip()}"
    done = host.run(*client, "-h", host.address, "-p", CLIENT_PORT, stdin=f"{login}\n{command}\n")
    return done.stdout.removeprefix("OK\n").strip()


def _leads(host: Host, tls: Path) -> bool:
    status = _ask(host, tls, "QUORATE.STATUS")
    return status.startswith("{") and json.loads(status)["role"] == "leader"


class Redis(Backend):
    """A master, two replicas and three sentinels. The master does not wait for its replicas."""

    name = "Redis"

    def start(self, network: Network, **_: bool) -> dict[str, str]:
        self._servers = RedisServers(network)
        self._servers.start(expects_faults=False)
        return {"JOBS_CLIENT": "Sentinel", "JOBS_SERVERS": ",".join(self._servers.sentinels)}

    @property
    def servers_cpu_s(self) -> float:
        return self._servers.cpu_s


def postgres_program(name: str) -> str:
    directories = [ROOT / "build/postgres/bin", *Path("/usr/lib/postgresql").glob("*/bin")]
    return find_program([*(str(each / name) for each in directories), name], _POSTGRES_HINT)


class Postgres(Backend):
    """A primary that commits only when its standby has fsynced the transaction too."""

    name = "PostgreSQL"
    host_count = 3

    def __init__(self) -> None:
        self._servers: list[subprocess.Popen[bytes]] = []

    def start(self, network: Network, **_: bool) -> dict[str, str]:
        primary, standby, application = network.hosts
        initdb = (*_UNPRIVILEGED, postgres_program("initdb"), "--encoding=UTF8", "--no-locale")
        _run(primary, *initdb, "--username=postgres", "--no-sync", primary.data_dir)
        rules = "host all all samenet trust\nhost replication all samenet trust\n"
        (primary.data_dir / "pg_hba.conf").write_text(rules)
        self._serve(primary, "--synchronous_standby_names=*")
        login = (f"--host={primary.address}", f"--port={_POSTGRES_PORT}", "--username=postgres")
        is_ready = (postgres_program("pg_isready"), *login)
        wait_for(lambda: application.run(*is_ready).returncode == 0, "the primary")
        copy = (postgres_program("pg_basebackup"), *login, "--checkpoint=fast")
        _run(standby, *copy, "--write-recovery-conf", f"--pgdata={standby.data_dir}")
        self._serve(standby)
        query = (postgres_program("psql"), *login, "-XAtc")
        query += ("SELECT sync_state FROM pg_stat_replication",)
        wait_for(lambda: _run(application, *query) == "sync", "the standby")
        return {"JOBS_CLIENT": "PostgreSQL", "JOBS_SERVERS": f"{primary.address}:{_POSTGRES_PORT}"}

    def stop(self) -> None:
        for server in self._servers:
            server.send_signal(signal.SIGQUIT)  # SIGKILL would leave its shared memory behind
            server.wait()

    @property
    def servers_cpu_s(self) -> float:
        return sum(_family_cpu_s(server.pid) for server in self._servers)

    def _serve(self, host: Host, *settings: str) -> None:
        server = (*_UNPRIVILEGED, postgres_program("postgres"), "-D", host.data_dir)
        address = (f"--listen_addresses={host.address}", f"--port={_POSTGRES_PORT}")
        command = (*server, *address, "--unix_socket_directories=", *settings)
        self._servers.append(start_logged(host, "postgres", *command))


def _family_cpu_s(pid: int) -> float:
    """Returns the CPU time of a process and of its children, including those that have exited."""
    seconds = process_cpu_s(pid)
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has just exited
            _, parent, *fields = (process / "stat").read_text().rpartition(") ")[2].split()
            if int(parent) == pid:
                seconds += process_cpu_s(int(process.name))
            elif int(process.name) == pid:  # cutime and cstime
                seconds += (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return seconds
