"""`quorate proxy` in front of one cluster, and twemproxy in front of several of those."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from benchmarks.harness.systems.load import BUILD
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System, find_program, reply_contains

from quorate.cli.up.cluster import QUORATE
from quorate.runtime.net.local_ports import free_ports
from quorate.wire.resp_client import encode_command

_TWEMPROXY_CONFIG = Path(__file__).parents[3] / "deploy/twemproxy.yml"
_SERVER_NAMES = ("first", "second", "third", "fourth")


class Proxy(System):
    """The proxy of a cluster. Its `cpu_s` leaves out the nodes."""

    name = "quorate proxy"

    def __init__(self, cluster: Quorate, *options: str, program: Sequence[str] = QUORATE) -> None:
        super().__init__(cluster.directory / "proxy")
        self._cluster = cluster
        self._options = options
        self._program = program

    def version(self) -> str:
        return Quorate(self.directory, program=self._program).version()

    def start(self) -> None:
        address = f"127.0.0.1:{free_ports(1)[0]}"
        nodes = ",".join(self._cluster.servers)
        self._servers = [address]
        options = [f"--servers={nodes}", f"--listen={address}", *self._options]
        self._run([*self._program, "proxy", *options], server=address)
        request, reply = b"EXISTS nothing\r\n", b":0"
        if self.access.password is not None:
            request, reply = encode_command(b"AUTH", self.access.password), b"+OK"
        self._wait_until(lambda: reply_contains(address, request, reply))

    def find_leader(self) -> None:
        self._cluster.find_leader()


def find_twemproxy() -> str:
    """Returns the program, or raises `NotInstalledError`."""
    names = [str(BUILD / "nutcracker/usr/sbin/nutcracker"), "nutcracker"]
    return find_program(names, "twemproxy is not installed: apt-get install nutcracker")


class Twemproxy(System):
    """Runs `deploy/twemproxy.yml` with other addresses, for up to four proxies."""

    name = "twemproxy"

    def __init__(self, directory: Path, proxies: Sequence[Proxy]) -> None:
        super().__init__(directory)
        self._proxies = proxies

    def version(self) -> str:
        command = [find_twemproxy(), "--version"]
        output = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)
        return output.splitlines()[0].removeprefix("This is ")

    def start(self) -> None:
        port, stats_port = free_ports(2)
        address = f"127.0.0.1:{port}"
        self._servers = [address]
        text = _TWEMPROXY_CONFIG.read_text().partition("    - ")[0]
        for number, proxy in enumerate(self._proxies):
            text += f"    - {proxy.servers[0]}:1 {_SERVER_NAMES[number]}\n"
        config = self.directory / "twemproxy.yml"
        config.write_text(text.replace("127.0.0.1:6379", address))
        options = [f"--conf-file={config}", "--stats-addr=127.0.0.1", f"--stats-port={stats_port}"]
        options += ["--output=log", "--pid-file=pid"]  # Debian's defaults are system folders
        self._run([find_twemproxy(), *options], server=address)
        self._wait_until(lambda: reply_contains(address, b"*1\r\n$4\r\nPING\r\n", b"PONG"))

    def find_leader(self) -> None:
        for proxy in self._proxies:
            proxy.find_leader()
