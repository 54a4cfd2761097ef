"""The harness for machines: what tests in a network of their own rely on."""

import contextlib
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from tests.support.eventually import eventually
from tests.support.soak import first_in_ci

pytestmark = pytest.mark.machines

_SEND = "import socket, sys; socket.create_connection((sys.argv[1], 9), 2).sendall(bytes(250_000))"
_RECEIVE = """
import socket, time
server = socket.create_server(("::", 9), family=socket.AF_INET6, dualstack_ipv6=True)
print("ready", flush=True)
connection, _ = server.accept()
connection.recv(1)
began = time.perf_counter()
while connection.recv(65536):
    pass
print(time.perf_counter() - began)
"""


def can_reach(host, address):
    """Whether something that listens at this address can be reached from a host."""
    return host.run(sys.executable, "-c", _SEND, address).returncode == 0


def test_hosts_reach_each_other_until_their_line_is_cut(new_network):
    network = new_network(3)
    one, two, three = network.hosts
    script = "import socket; s = socket.create_server(('::', 9), family=10, dualstack_ipv6=True)\n"
    listening = two.start(
        sys.executable, "-c", script + "print(1, flush=True); input()", stdin=-1, stdout=-1
    )
    listening.stdout.readline()
    for address in (two.name, two.address, two.address6):
        assert can_reach(one, address)
    network.cut(one, two)
    for address in (two.address, two.address6):
        assert not can_reach(one, address)
        assert can_reach(three, address)
    network.mend(one, two)
    assert can_reach(one, two.address)


def test_a_limited_line_takes_its_time_in_each_direction(new_network):
    one, two = new_network(2).hosts
    one.limit_line(mbit_per_s=4)
    for sender, receiver in ((one, two), (two, one)):
        receiving = receiver.start(sys.executable, "-c", _RECEIVE, stdout=-1)
        receiving.stdout.readline()
        assert can_reach(sender, receiver.address)
        assert float(receiving.stdout.read()) > 0.4  # 250 kB at 4 Mbit/s take 0.5 s


@pytest.mark.skipif(not Path("/dev/net/tun").exists(), reason="there is no /dev/net/tun")
def test_a_long_line_delays_and_loses_packets(new_network):
    one, two, three = new_network(3).hosts
    one.lengthen_line(delay_ms=50)
    three.lengthen_line(delay_ms=0, loss=1)
    receiving = two.start(sys.executable, "-c", _RECEIVE, stdout=-1)
    receiving.stdout.readline()
    assert not can_reach(three, two.address)
    began = time.perf_counter()
    assert can_reach(one, two.address)
    assert time.perf_counter() - began > 0.1  # a round trip to connect
    assert float(receiving.stdout.read()) > 0.1  # and more until the window has opened


def test_a_host_has_files_and_a_name_of_its_own(new_network):
    one, two = new_network(2).hosts
    one.hosts_file.write_text("127.0.1.1 m1\n")
    assert one.run("getent", "hosts", "m1").stdout.split() == ["127.0.1.1", "m1"]
    assert two.run("getent", "hosts", "m1").stdout.split() == [one.address, "m1"]
    assert two.run("hostname").stdout == "m2\n"


@pytest.mark.parametrize("nodes", first_in_ci(3, 5))
def test_a_cluster_serves(new_network, nodes):
    network = new_network(nodes)
    running = network.found()
    servers = f"--servers={network.hosts[-1].client}"
    assert network.hosts[0].quorate("put", servers, "k", "v").stdout == "OK\n"
    running[0].send_signal(signal.SIGTERM)
    assert running[0].wait(20) == 0


def test_nothing_outlives_the_test(tmp_path):
    """Not even if its process is killed."""
    program = f"""
import sys; sys.path.insert(0, {str(Path(__file__).parents[2])!r})
from pathlib import Path
from benchmarks.harness.networks.hosts import Network
(host,) = Network(1, Path({str(tmp_path / "network")!r})).hosts
print(host.run("sh", "-c", "sleep 1000 >&- 2>&- & readlink /proc/self/ns/user").stdout, flush=True)
input()
"""
    with subprocess.Popen([sys.executable, "-c", program], stdin=-1, stdout=-1, text=True) as test:
        space = test.stdout.readline().strip()
        assert has_processes(space)
        test.kill()
    eventually(lambda: not has_processes(space), "all processes have ended")


def has_processes(user_name_space):
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
            if str((process / "ns/user").readlink()) == user_name_space:
                return True
    return False
