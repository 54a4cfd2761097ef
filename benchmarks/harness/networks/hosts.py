"""Several machines on one computer: hosts in network namespaces, joined by a switch.

Each `Host` has its own addresses, name, `/etc/hosts` and `/etc/resolv.conf`, and a line to the
switch that can be slow, long and lossy, or cut between two hosts. Programs run on a host as they
would on a computer of its own:

    @pytest.mark.machines
    def test_explain_knows_the_leader(new_network):
        network = new_network(3)
        network.found()                                  # a cluster of three nodes, which serves
        operator, other, _ = network.hosts
        network.cut(operator, other)
        assert operator.quorate("explain", "--servers", operator.client).returncode == 0

Everything stands in namespaces that belong to one `Network` alone, so networks of parallel tests
never meet. The test's own process stays outside; a child enters the namespaces and then becomes
the program, so the signals and the exit status are the program's. One more process, the keeper,
reads from a pipe. When that ends, because the test has ended or its process has died, the keeper
kills every process of these namespaces.
"""

import contextlib
import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self

from quorate.cli.up.cluster import QUORATE
from quorate.compilation import COMPILE_VARIABLE

CLIENT_PORT = 18401
PEER_PORT = 18501
_COMMAND_TIMEOUT_S = 120.0
_QUEUE_MS = 400  # how long a packet may wait for a slow line before it is dropped
_BURST_BYTES = 16 * 1024
_SWITCH_MAC = "02:77:00:00:00:fe"
_ENVIRONMENT = {
    **{
        name: value
        for name, value in os.environ.items()
        if name == COMPILE_VARIABLE or not name.startswith("QUORATE_")
    },
    "PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin",  # where `ip` may stand
}
_KEEPER = Path(__file__).with_name("keeper.py")
ENTER = ("nsenter", "--preserve-credentials", "--user", "--net", "--mount", "--uts")
_OUTSIDE = Path("/proc/self/ns/user")


@functools.cache
def why_impossible() -> str | None:
    """Returns why this computer cannot run a `Network`; None if it can."""
    for program in ("ip", "tc", "nsenter", "unshare"):
        if shutil.which(program, path=_ENVIRONMENT["PATH"]) is None:
            return f"{program} is missing (Debian: iproute2, util-linux)"
    attempt = "ip link add name s type bridge; mount --bind /etc/hosts /etc/hosts; hostname m"
    tried = subprocess.run(
        ["unshare", "--map-root-user", "--net", "--mount", "--uts", "sh", "-e", "-c", attempt],
        env=_ENVIRONMENT,
        capture_output=True,
        text=True,
        check=False,
    )
    return f"no namespaces here: {tried.stderr.strip()}" if tried.returncode else None


class Space:
    """The namespaces of a process, in which others can be started.

    Args:
        pid: of the process.
    """

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._processes: list[subprocess.Popen[Any]] = []

    def start(self, *command: object, **options: Any) -> subprocess.Popen[Any]:
        """Starts a program, which ends with the network at the latest.

        Args:
            command: the program and its arguments.
            options: for `subprocess.Popen`, but no working directory: that is `/`.
        """
        options = {"env": _ENVIRONMENT, "process_group": 0, **options}
        entering = (*ENTER, f"--target={self.pid}", "--")
        process = subprocess.Popen([*entering, *map(str, command)], **options)
        self._processes.append(process)
        return process

    def run(
        self, *command: object, timeout_s: float = _COMMAND_TIMEOUT_S, stdin: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program to its end."""
        pipe = subprocess.PIPE
        with self.start(*command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
            try:
                stdout, stderr = process.communicate(stdin, timeout_s)
            except subprocess.TimeoutExpired:
                process.kill()
                raise
        return subprocess.CompletedProcess(process.args, process.returncode, stdout, stderr)

    def configure(self, command: str) -> None:
        """Runs a shell command that has to succeed, such as `ip` and `tc`."""
        done = self.run("sh", "-e", "-c", command)
        assert done.returncode == 0, f"{command}: {done.stderr}"

    def end_processes(self) -> None:
        """Ends what was started here."""
        for process in self._processes:
            process.kill()  # if the keeper came before it had entered the namespaces
            process.wait()
            for pipe in (process.stdin, process.stdout, process.stderr):
                if pipe is not None:
                    with contextlib.suppress(BrokenPipeError):  # unread input of a killed process
                        pipe.close()


class Host(Space):
    """One machine.

    Attributes:
        number: 1, 2, ...; also the id of its node, if it has one.
        name: of the machine, as it knows itself and as the others look it up.
        address: its IPv4 address.
        address6: its IPv6 address.
        directory: for its files; exists.
        hosts_file: its `/etc/hosts`, with the IPv4 addresses of all hosts at first. Write to this
            file, don't replace it.
        resolver_file: its `/etc/resolv.conf`, at first with a name server that does not exist.
        data_dir: of its node.
        node_program: the `quorate` command that runs its node.
    """

    def __init__(self, number: int, directory: Path, switch: Space) -> None:
        self.number = number
        self.name = f"m{number}"
        self.address = f"10.77.0.{number}"
        self.address6 = f"fd77::{number}"
        self.directory = directory
        self.hosts_file = directory / "hosts"
        self.resolver_file = directory / "resolv.conf"
        self.data_dir = directory / "data"
        self.node_program: tuple[str, ...] = QUORATE
        self._switch = switch
        super().__init__(self._switch_on())

    def _switch_on(self) -> int:
        """Makes the machine's namespaces and its line; returns the process that holds them."""
        self.directory.mkdir(parents=True)
        self.hosts_file.write_text("127.0.0.1 localhost\n::1 localhost\n")
        self.resolver_file.write_text("nameserver 127.0.0.1\n")
        script = (
            f"hostname {self.name}; mount --bind '{self.hosts_file}' /etc/hosts;"
            f"mount --bind '{self.resolver_file}' /etc/resolv.conf; echo done; exec sleep infinity"
        )
        holder = self._switch.start(
            *("unshare", "--net", "--mount", "--uts", "sh", "-e", "-c", script),
            stdout=subprocess.PIPE,
        )
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"done\n"
        self._switch.configure(
            f"ip link add name {self.name} type veth peer name eth0 netns {holder.pid};"
            f"ip link set {self.name} master switch up"
        )
        return holder.pid

    @property
    def client(self) -> str:
        """Where its node serves clients."""
        return f"{self.address}:{CLIENT_PORT}"

    @property
    def peer(self) -> str:
        """Where its node listens for other nodes."""
        return f"{self.address}:{PEER_PORT}"

    @property
    def log(self) -> str:
        """What its node has logged."""
        path = self.directory / "log"
        return path.read_text() if path.exists() else ""

    def quorate(self, *arguments: object, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs `quorate ARGUMENTS...` to its end."""
        return self.run(*QUORATE, *arguments, **options)

    def serve(
        self, *options: object, is_secure: bool = False, **popen_options: Any
    ) -> subprocess.Popen[Any]:
        """Starts `quorate serve` with the host's number as id; returns before it serves."""
        allowance = () if is_secure else ("--insecure",)
        known = ("serve", *allowance, f"--id={self.number}", f"--data-dir={self.data_dir}")
        with (self.directory / "log").open("ab") as log:
            pipes = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **popen_options}
            return self.start(*self.node_program, *known, *options, **pipes)

    def traffic(self) -> tuple[int, int]:
        """Returns how many bytes this host has received, and how many it has sent."""
        counters = self.run("cat", "/proc/net/dev").stdout.partition("eth0:")[2].split()
        return int(counters[0]), int(counters[8])

    def limit_line(self, mbit_per_s: float) -> None:
        """Limits the speed of the line between this host and the switch, in each direction."""
        limit = f"tbf rate {mbit_per_s * 1000:.0f}kbit burst {_BURST_BYTES} latency {_QUEUE_MS}ms"
        self.configure(f"tc qdisc replace dev eth0 root {limit}")
        self._switch.configure(f"tc qdisc replace dev {self.name} root {limit}")

    def lengthen_line(self, *, delay_ms: float, loss: float = 0.0) -> None:
        """Delays each packet between this host and the switch, in each direction, or loses it.

        Once for each host, before anything is connected. It may have a limited speed besides.

        Args:
            delay_ms: a round trip takes twice as long.
            loss: the share of packets that is lost.
        """
        program = (sys.executable, "-P", Path(__file__).with_name("long_line.py"))
        done = self.run(*program, "eth0")
        assert done.returncode == 0, done.stderr
        line = self._switch.start(*program, self.name, delay_ms, loss, stdout=subprocess.PIPE)
        assert line.stdout is not None
        assert line.stdout.readline() == b"ready\n"


class Network:
    """Hosts, and the switch between them. Leaving the context ends all that runs there.

    Args:
        count: how many hosts.
        directory: for the hosts' files; is made.

    Attributes:
        switch: has the bridge `switch`, and a port for each host with the host's name.
    """

    def __init__(self, count: int, directory: Path) -> None:
        self._keeper = subprocess.Popen(
            [
                *("unshare", "--map-root-user", "--net", "--mount", "--uts"),
                *(sys.executable, "-P", _KEEPER, str(_OUTSIDE.readlink())),
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=_ENVIRONMENT,
            process_group=0,
        )
        assert self._keeper.stdout is not None
        assert self._keeper.stdout.readline() == b"ready\n"
        self.switch = Space(self._keeper.pid)
        self.hosts: list[Host] = []
        try:
            self.switch.configure(
                f"ip link add name switch address {_SWITCH_MAC} type bridge; ip link set switch up"
            )
            for number in range(1, count + 1):
                self.hosts.append(Host(number, directory / f"m{number}", self.switch))
            names = "".join(f"{host.address} {host.name}\n" for host in self.hosts)
            for host in self.hosts:
                host.configure(
                    f"ip link set lo up; ip address add {host.address}/24 dev eth0;"
                    f"ip address add {host.address6}/64 dev eth0 nodad; ip link set eth0 up"
                )
                with host.hosts_file.open("a") as file:
                    file.write(names)
        except BaseException:
            self.close()
            raise

    def found(
        self,
        count: int | None = None,
        *options: object,
        at: Callable[[Host], str] = lambda host: host.address,
    ) -> list[subprocess.Popen[Any]]:
        """Starts a new cluster on the first hosts, and returns the nodes' processes once it serves.

        Args:
            count: how many nodes; all hosts by default.
            options: further options of `quorate serve`.
            at: where the others find a host: an IPv6 address has its brackets, a name is fine.
        """
        hosts = self.hosts[:count]
        members = [
            f"--member={host.number}={at(host)}:{PEER_PORT},{at(host)}:{CLIENT_PORT}"
            for host in hosts
        ]
        nodes = [host.serve("--initialize=c", *members, *options) for host in hosts]
        servers = ",".join(f"{at(host)}:{CLIENT_PORT}" for host in hosts)
        done = hosts[0].quorate("delete", f"--servers={servers}", "--timeout=100", "no-such-key")
        assert done.returncode == 0, done.stderr
        return nodes

    def capture(self, path: Path) -> None:
        """Writes the packets that pass the switch to a file, from now on."""
        program = Path(__file__).with_name("capture.py")
        capture = self.switch.start(sys.executable, "-P", program, path, stdout=subprocess.PIPE)
        assert capture.stdout is not None
        assert capture.stdout.readline() == b"ready\n"

    def join(self, host: Host, other: Host) -> None:
        """Gives two hosts a direct line for IPv4, which avoids the switch and its delay."""
        host.configure(
            f"ip link add name {other.name} type veth peer name {host.name} netns {other.pid}"
        )
        for here, there in _both_ways(host, (other,)):
            here.configure(
                f"ip link set {there.name} up;"
                f"ip route add {there.address} dev {there.name} src {here.address}"
            )

    def cut(self, host: Host, *others: Host) -> None:
        """Drops all packets between `host` and each of the others, without an error."""
        for here, there in _both_ways(host, others):
            # The switch takes what is sent to its own address, and drops it.
            for address in (there.address, there.address6):
                here.configure(
                    f"ip neigh replace {address} lladdr {_SWITCH_MAC} dev eth0 nud permanent"
                )

    def mend(self, host: Host, *others: Host) -> None:
        """Undoes `cut`."""
        for here, there in _both_ways(host, others):
            for address in (there.address, there.address6):
                here.configure(f"ip neigh del {address} dev eth0")

    def close(self) -> None:
        """Ends all that runs on the hosts."""
        assert self._keeper.stdin is not None
        assert self._keeper.stdout is not None
        self._keeper.stdin.close()
        self._keeper.wait()
        self._keeper.stdout.close()
        for space in (*self.hosts, self.switch):
            space.end_processes()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
        for host in self.hosts:  # shown if the test has failed
            if host.log:
                print(f"--- log of node {host.number}", host.log[-20_000:], sep="\n")


def _both_ways(host: Host, others: tuple[Host, ...]) -> Iterator[tuple[Host, Host]]:
    for other in others:
        yield host, other
        yield other, host
