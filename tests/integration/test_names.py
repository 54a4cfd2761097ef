"""Nodes, Clerks and commands find each other by name, even if the name server fails."""

import signal
import sys
import time

import pytest
from benchmarks.harness.networks.hosts import CLIENT_PORT, PEER_PORT
from tests.integration.findings.observer import lines_of
from tests.support.eventually import eventually
from tests.support.name_server import NameServer
from tests.support.soak import first_in_ci

pytestmark = pytest.mark.machines

SILENT = "--servers=n1.test:1,n2.test:1,n3.test:1"
LOOK_UP_S = 60.0
"""The resolver of the machine `alone` times out after two attempts of 30 s each."""


def name_of(host):
    return f"n{host.number}.test"


def at(*hosts):
    """The `--servers` option with the names of these hosts."""
    return f"--servers={','.join(f'{name_of(host)}:{CLIENT_PORT}' for host in hosts)}"


def here(host):
    return f"--servers={host.client}"


def serve(host, *options):
    """Starts a node that listens on the host's name."""
    client, peer = (f"{name_of(host)}:{port}" for port in (CLIENT_PORT, PEER_PORT))
    return host.serve(f"--client={client}", f"--peer={peer}", *options)


class NamedCluster:
    """Nodes that know each other by name, and a name server on another machine.

    Attributes:
        hosts: the machines of the nodes.
        nodes: the processes of the nodes, in the same order.
        names: the name server.
    """

    def __init__(self, network, count):
        *self.hosts, last = network.hosts
        self.names = NameServer(last)
        self.names.serve(*self.hosts)
        self.answers = {name_of(host): f"{host.address} {host.address6}" for host in self.hosts}
        self.names.tell(self.answers)
        self._network = network
        self.nodes = network.found(count, at=name_of)
        for host in self.hosts:
            eventually(lambda host=host: "serves clients" in host.log, f"{host.name} serves")

    def silence_name_server(self):
        self.names.tell(dict.fromkeys(self.answers, "silent"))

    def break_all_links(self, hosts):
        """Cuts the network between these hosts until all their connections have ended."""
        for host in hosts:
            self._network.cut(host, *(other for other in hosts if other is not host))
        lost = hosts[0].quorate("put", here(hosts[0]), "--timeout=7", "k", "lost")  # 5 s and some
        assert lost.returncode != 0
        for number, host in enumerate(hosts):
            self._network.mend(host, *hosts[number + 1 :])

    def move(self, host):
        """Gives a host another address; the old one is unused from then on."""
        old, host.address = host.address, f"10.77.0.{100 + host.number}"
        host.configure(
            f"ip address del {old}/24 dev eth0; ip address add {host.address}/24 dev eth0;"
            f"ip address del {host.address6}/64 dev eth0"
        )
        self.answers[name_of(host)] = host.address


@pytest.fixture
def new_cluster(new_network):
    return lambda count: NamedCluster(new_network(count + 1), count)


@pytest.mark.parametrize("count", first_in_ci(3, 5))
def test_no_name_server_and_moved_machines(new_cluster, count):
    cluster = new_cluster(count)
    minority = count // 2
    cluster.silence_name_server()
    for node in cluster.nodes[:minority]:
        node.kill()
    left = cluster.hosts[minority:]
    cluster.break_all_links(left)
    done = left[0].quorate("put", here(left[0]), "--timeout=20", "k", "v")
    assert done.stdout == "OK\n", done.stderr

    moved = cluster.hosts[:minority]
    for host in moved:
        cluster.move(host)
    cluster.names.tell(cluster.answers)
    for host in moved:
        serve(host)
    for node in cluster.nodes[-minority:]:
        node.kill()
    done = left[0].quorate("get", at(*cluster.hosts), "--timeout=20", "k")
    assert done.stdout == "v", done.stderr
    assert all(node.poll() is None for node in cluster.nodes[minority:-minority])


@pytest.mark.parametrize("count", first_in_ci(3, 5))
def test_a_machine_with_a_new_address(new_cluster, count):
    """It has to listen on the new address too."""
    cluster = new_cluster(count)
    one, moved = cluster.hosts[0], cluster.hosts[1]
    cluster.move(moved)
    cluster.names.tell(cluster.answers)
    eventually(
        lambda: one.quorate("get", at(moved), "--timeout=1", "k").returncode == 1,
        "the node that has moved serves, and no key is there",
    )
    eventually(
        lambda: len(lines_of(one.quorate("explain", here(one)))) == 1,
        "nothing is wrong with the cluster",
    )
    assert all(node.poll() is None for node in cluster.nodes)


def test_failed_lookups_are_reported(new_cluster):
    cluster = new_cluster(3)
    one, *others = cluster.hosts
    cluster.names.tell(dict.fromkeys(cluster.answers, "broken"))
    cluster.nodes[2].kill()
    cause = "the name n3.test cannot be looked up: Temporary failure in name resolution"
    eventually(
        lambda: cause in one.quorate("explain", f"{here(one)},{others[0].client}").stdout,
        "the leader tells why it does not reach node 3",
    )
    failed = one.quorate("put", at(cluster.hosts[2]), "--timeout=1", "k", "v")
    assert cause in failed.stderr


def test_start_without_a_name_server(new_cluster):
    cluster = new_cluster(3)
    one, _, three = cluster.hosts
    cluster.silence_name_server()
    for node in cluster.nodes[:2]:
        node.send_signal(signal.SIGKILL)
        node.wait()
    one.hosts_file.write_text(f"127.0.0.1 localhost\n{one.address} {name_of(one)}\n")
    node = serve(one)
    done = three.quorate("put", here(three), "--timeout=20", "k", "v")
    assert done.stdout == "OK\n", done.stderr
    node.send_signal(signal.SIGTERM)
    assert node.wait(LOOK_UP_S) == 0


def test_a_name_with_a_dead_address(new_cluster):
    cluster = new_cluster(3)
    one, *others = cluster.hosts
    lost = "fd77::99"
    one.configure(f"ip neigh replace {lost} lladdr 02:77:00:00:00:fe dev eth0 nud permanent")
    for host in others:
        cluster.answers[name_of(host)] = f"{lost} {host.address}"
    cluster.names.tell(cluster.answers)
    done = one.quorate("put", at(*others), "--timeout=5", "k", "v")
    assert done.stdout == "OK\n", done.stderr
    status = one.quorate("status", at(*others), "--timeout=1")
    assert status.returncode == 0, status.stderr


@pytest.fixture
def alone(new_network):
    """A machine whose name server does not answer."""
    host, last = new_network(2).hosts
    names = NameServer(last)
    names.serve(host)
    with host.resolver_file.open("a") as file:
        file.write("options timeout:30 attempts:2\n")
    names.tell(dict.fromkeys(("n1.test", "n2.test", "n3.test"), "silent"))
    return host


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("status", SILENT, "--timeout=1"), "n1.test:1"),
        (("explain", SILENT, "--timeout=1"), "none of these nodes answers"),
        (("member", "list", SILENT, "--timeout=1"), "n1.test:1"),
        (("snapshot", SILENT, "--timeout=1"), "n1.test:1"),
        (("put", SILENT, "--timeout=1", "k", "v"), "not executed"),
        (("get", SILENT, "--timeout=1", "k"), "the deadline has come"),
    ],
    ids=lambda value: value[0] if isinstance(value, tuple) else "",
)
def test_commands_keep_their_timeout(alone, arguments, message):
    began = time.perf_counter()
    ended = alone.quorate(*arguments)
    assert time.perf_counter() - began < LOOK_UP_S / 2
    assert ended.returncode != 0
    assert message in ended.stdout + ended.stderr


def test_a_joining_node_stops_at_once(alone):
    alone.hosts_file.write_text(f"{alone.address} {name_of(alone)}\n")
    node = serve(alone, "--join=n2.test:1,n3.test:1")
    eventually(lambda: "n2.test" in alone.log, "it asks")
    began = time.perf_counter()
    node.send_signal(signal.SIGTERM)
    node.wait(20)
    assert time.perf_counter() - began < LOOK_UP_S / 2


CLERK = """
import asyncio, sys, time
from quorate.client.core.errors import UnavailableError
from quorate.client.clerk.asynchronous import AsyncClerk

async def main():
    async with AsyncClerk(sys.argv[1]) as clerk:
        for _ in range(2):
            try:
                await clerk.get("k", timeout=0.5)
            except UnavailableError as error:
                print(error)

asyncio.run(main())
"""


def test_async_clerk_keeps_its_timeout(alone):
    began = time.perf_counter()
    ended = alone.run(sys.executable, "-c", CLERK, "n1.test:1,n2.test:1")
    assert time.perf_counter() - began < LOOK_UP_S / 2
    assert ended.returncode == 0, ended.stderr
    assert len(ended.stdout.splitlines()) == 2
