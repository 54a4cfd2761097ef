"""Nodes under callgrind, which take turns with the load generator."""

import contextlib
import json
import select
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import hiredis
from benchmarks.harness.counting import profiles
from benchmarks.harness.counting.lock_step import Order, Scheduler
from benchmarks.harness.systems.load import Load, LoadError, generator_command
from benchmarks.harness.systems.program_loads import CONNECTIONS, filling
from benchmarks.harness.systems.system import Protocol, find_program

from quorate.cli.up.cluster import LocalCluster
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.local_ports import free_ports

ROLES = ("leader", "follower", "spare")
"""The spare is the follower that a majority does not need. It gets fewer and larger batches."""
PROCESSES = (*ROLES, "proxy")
ROUND_NS = 1_000_000
"""A batch of writes takes two rounds of turns, so the clock runs about as under a real load."""
WARM_UP_S = 0.004
"""Of the virtual clock: the first batches of new connections are not counted."""
PROXY_WARM_UP_S = 0.05
MAX_WAIT_NS = 10 * 10**9
"""Of the virtual clock, for a leader or a reply."""
_TIMER_PERIOD_NS = 250 * ROUND_NS  # longer than between heartbeats, shorter than to an election
_SETTLING_ROUNDS = 5
_ELECTION_ROUNDS = 10
_ELECTION_ROUND_NS = 10 * ROUND_NS

Request = list[list[bytes]]
"""Commands that a connection sends at once."""


def find_valgrind() -> str:
    return find_program(["valgrind"], "apt-get install valgrind")


@contextlib.contextmanager
def counted_cluster(
    directory: Path, program: Sequence[str], *, size: int = len(ROLES), with_proxy: bool = False
) -> Iterator[CountedCluster]:
    """Starts the nodes with this `quorate` command. Only the profiles stay in the directory."""
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.ExitStack() as processes, Scheduler() as scheduler:
        command = ["PYTHONHASHSEED=0", find_valgrind(), *profiles.OPTIONS]
        # The program begins with `env`, so valgrind has to follow an exec.
        command += ["--trace-children=yes", f"--callgrind-out-file={directory}/cluster/%p"]
        command += program
        nodes = LocalCluster.create(
            directory / "cluster", nodes=size, program=[*scheduler.launcher(), *command]
        )
        processes.enter_context(nodes).start()
        cluster = CountedCluster(nodes, scheduler)
        if with_proxy:
            processes.enter_context(cluster.behind_proxy(command))
        yield cluster
    shutil.rmtree(nodes.directory)


class CountedCluster:
    """Counts the instructions of each node."""

    def __init__(self, nodes: LocalCluster, scheduler: Scheduler) -> None:
        self._directory = nodes.directory
        self._scheduler = scheduler
        self._proxies: list[int] = []
        self._nodes = nodes.servers
        self._subscribers: list[socket.socket] = []
        pids = {member.client: nodes.pid(member.id) for member in nodes.members}
        self._pids = list(pids.values())
        for pid in self._pids:
            scheduler.admit(pid)
        self._server = self._wait_for_leader(nodes.servers)
        self._pids.sort(key=lambda pid: pid != pids[self._server])
        # An election takes a random time. The checks that nodes make each second would otherwise
        # fall into a count by chance, and they cost a follower as much as 250 writes.
        next_second_ns = (scheduler.now_ns // 10**9 + 1) * 10**9
        while scheduler.now_ns < next_second_ns:
            self._run_round(_ELECTION_ROUND_NS)

    @contextlib.contextmanager
    def behind_proxy(self, command: Sequence[str]) -> Iterator[None]:
        """Starts a proxy with this `quorate` command. All later requests go through it."""
        address = f"127.0.0.1:{free_ports(1)[0]}"
        options = ("proxy", f"--servers={self._server}", f"--listen={address}")
        with subprocess.Popen(
            [*self._scheduler.launcher(), *command, *options], stderr=subprocess.DEVNULL
        ) as proxy:
            try:
                self._scheduler.admit(proxy.pid)
                self._proxies = [proxy.pid]
                self._server = self._wait_for_leader([address])
                yield
            finally:
                proxy.kill()

    @contextlib.contextmanager
    def subscribed(self, channel: str) -> Iterator[None]:
        """Keeps a subscriber on each node, or as many on the proxy. They discard their messages."""
        servers = [self._server] * len(self._nodes) if self._proxies else self._nodes
        with contextlib.ExitStack() as stack:
            stack.callback(self._subscribers.clear)
            for server in servers:
                link = stack.enter_context(socket.create_connection(parse_address(server)))
                link.sendall(hiredis.pack_command(("SUBSCRIBE", channel)))
                self._receive(link, hiredis.Reader())
                self._subscribers.append(link)
            yield

    def count(self, name: str, load: Load, operations: int) -> list[Path]:
        """Applies a load to its own data, and returns the profiles of the `ROLES` and any proxy.

        Raises:
            LoadError: a request has failed.
        """
        for command in (("FLUSHALL",), *load.setup):
            if isinstance(reply := self._ask(self._server, *command), hiredis.ReplyError):
                raise LoadError(f"{command[0]}: {reply}")
        self._generate(filling(load)._replace(connections=CONNECTIONS), f"--operations={load.keys}")
        leader, *followers = self._pids

        def begin() -> None:
            self._restart_timers()
            for pid in self._proxies + self._pids:
                self._scheduler.give_turn(pid, Order.BEGIN_COUNT)

        options = (
            f"--operations={operations}",
            f"--warm-up={PROXY_WARM_UP_S if self._proxies else WARM_UP_S}",
        )
        self._generate(load, *options, on_measurement=begin)
        for pid in (leader, *self._proxies):
            self._scheduler.give_turn(pid, Order.END_COUNT)
        self._restart_timers()  # a follower postpones its last entries until the next heartbeat
        for follower in followers:
            self._scheduler.give_turn(follower, Order.END_COUNT)
        first, *others = (next(self._directory.glob(f"{pid}.*")) for pid in self._pids)
        others.sort(key=lambda path: profiles.read_profile(path).own.total(), reverse=True)
        others += [next(self._directory.glob(f"{pid}.*")) for pid in self._proxies]
        return [
            path.replace(self._directory.parent / f"{name}.{role}")
            for role, path in zip(PROCESSES, (first, *others), strict=False)
        ]

    @contextlib.contextmanager
    def connections(self, count: int) -> Iterator[list[socket.socket]]:
        """Opens connections to the leader, for `exchange`."""
        with contextlib.ExitStack() as stack:
            address = parse_address(self._server)
            yield [stack.enter_context(socket.create_connection(address)) for _ in range(count)]

    def exchange(self, links: Sequence[socket.socket], requests: Iterator[Request]) -> None:
        """Sends the next request on each connection, and waits for all replies.

        Raises:
            LoadError: a command has failed.
        """
        batch = list(zip(links, requests, strict=False))
        for link, commands in batch:
            link.sendall(b"".join(hiredis.pack_command(tuple(words)) for words in commands))
        for link, commands in batch:
            reader = hiredis.Reader()
            for words in commands:
                if isinstance(reply := self._receive(link, reader), hiredis.ReplyError):
                    raise LoadError(f"{words[0].decode()}: {reply}")

    def count_exchange(self, links: Sequence[socket.socket], requests: Iterator[Request]) -> int:
        """Returns the instructions that the leader executes for an `exchange`."""
        leader = self._pids[0]
        self._scheduler.give_turn(leader, Order.BEGIN_COUNT)
        self.exchange(links, requests)
        self._scheduler.give_turn(leader, Order.WRITE_COUNT)
        (path,) = self._directory.glob(f"{leader}.*")
        total = profiles.read_total(path)
        path.unlink()
        return total

    def _generate(
        self, load: Load, *options: str, on_measurement: Callable[[], None] | None = None
    ) -> None:
        """Runs the load generator. No node has a turn after the generator's end."""
        command = generator_command(Protocol.RESP, [self._server], load)
        with subprocess.Popen(
            [*self._scheduler.launcher(), *command, *options],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as generator:
            try:
                self._scheduler.admit(generator.pid)
                while self._scheduler.give_turn(generator.pid):
                    if on_measurement is not None and _is_readable(generator.stdout):
                        on_measurement()
                        on_measurement = None
                    self._run_round()
            except BaseException:
                generator.kill()
                raise
            _, errors = generator.communicate()
        if generator.returncode != 0:
            raise LoadError(errors.strip())

    def _restart_timers(self) -> None:
        """Lets the frequent timers fire now. Else a count would include them or not, by chance."""
        self._run_round(_TIMER_PERIOD_NS)
        for _ in range(_SETTLING_ROUNDS):
            self._run_round()

    def _run_round(self, duration_ns: int = ROUND_NS) -> None:
        for pid in self._proxies + self._pids:
            if not self._scheduler.give_turn(pid):
                raise RuntimeError(f"a node has ended; its log is in {self._directory}")
        for link in filter(_is_readable, self._subscribers):
            if not link.recv(1 << 20):
                raise LoadError("a subscriber was disconnected")
        self._scheduler.now_ns += duration_ns

    def _wait_for_leader(self, servers: Sequence[str]) -> str:
        while self._scheduler.now_ns < MAX_WAIT_NS:
            for _ in range(_ELECTION_ROUNDS):
                self._run_round(_ELECTION_ROUND_NS)
            for server in servers:
                with contextlib.suppress(ConnectionRefusedError):
                    status = self._ask(server, "QUORATE.STATUS")
                    if isinstance(status, bytes) and json.loads(status)["role"] == "leader":
                        return server
        raise TimeoutError(f"no node leads; the logs are in {self._directory}")

    def _ask(self, server: str, *command: str) -> object:
        with socket.create_connection(parse_address(server)) as link:
            link.sendall(hiredis.pack_command(command))
            return self._receive(link, hiredis.Reader())

    def _receive(self, link: socket.socket, reader: hiredis.Reader) -> object:
        deadline_ns = self._scheduler.now_ns + MAX_WAIT_NS
        while (reply := reader.gets()) is False:
            if self._scheduler.now_ns > deadline_ns:
                raise TimeoutError(f"a node does not answer; the logs are in {self._directory}")
            if _is_readable(link) and (received := link.recv(65536)):
                reader.feed(received)
            else:
                self._run_round()
        return reply


def _is_readable(file: object) -> bool:
    return bool(select.select([file], [], [], 0)[0])
