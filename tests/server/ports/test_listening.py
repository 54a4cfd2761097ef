"""The addresses on which a node listens, and its errors if it cannot."""

import sys

import pytest
from tests.support.eventually import HANG_S

from quorate.cli.up.cluster import QUORATE

pytestmark = [pytest.mark.machines, pytest.mark.fresh_processes]

WAITING_PUT = ("put", f"--timeout={HANG_S / 2}", "k", "v")  # the node is still starting
SILENT_NAME_SERVER = (
    "import signal, socket; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('127.0.0.53', 53));"
    "print(1, flush=True); signal.pause()"
)


@pytest.fixture
def host(new_network):
    return new_network(1).hosts[0]


def refusal(host, address, *options, within=()):
    """Returns the error of `quorate serve` if it cannot listen on a client address."""
    member = f"--member=1={host.peer},{address}"
    known = ("--id=1", f"--data-dir={host.data_dir}", "--insecure", "--initialize=c")
    ended = host.run(*within, *QUORATE, "serve", *known, member, *options)
    assert ended.returncode == 1, ended
    (line,) = ended.stderr.splitlines()
    assert not host.data_dir.exists()
    assert "Stop what uses it" not in line
    return line.removeprefix("quorate: error: ")


@pytest.mark.parametrize("address", ["192.0.2.10:7001", "[2001:db8::1]:7001"])
def test_an_address_of_another_machine(host, address):
    line = refusal(host, address)
    assert line.startswith(f"cannot listen on the client address {address}: Cannot assign")
    assert "start the node when the network is up, or correct the address" in line
    assert "say with --listen-client where to listen" in line


def test_a_name_of_another_machine(host):
    host.hosts_file.write_text("192.0.2.10 m1\n")
    line = refusal(host, "m1:7001")
    assert "client address m1:7001, which is 192.0.2.10:7001 here: Cannot assign" in line


def test_an_unknown_name(host):
    line = refusal(host, "m1.invalid:7001")
    assert "client address m1.invalid:7001: the name m1.invalid cannot be looked up" in line
    assert "Correct the name" in line


def test_a_silent_name_server(host):
    host.resolver_file.write_text("nameserver 127.0.0.53\n")
    server = host.start(sys.executable, "-c", SILENT_NAME_SERVER, stdout=-1)
    server.stdout.readline()
    assert "the name m9 cannot be looked up: no answer in time" in refusal(host, "m9:7001")


def test_a_privileged_port(host):
    without_rights = ("setpriv", "--bounding-set=-all", "--inh-caps=-all")
    line = refusal(host, f"{host.address}:700", within=without_rights)
    assert "Permission denied. Ports below 1024 are privileged: choose a higher one" in line


def test_a_link_local_address_without_interface(host):
    assert "needs its network interface" in refusal(host, "[fe80::1]:7001")


def can_connect(host, address):
    program = "import socket, sys; socket.create_connection((sys.argv[1], 18401), 3)"
    return host.run(sys.executable, "-c", program, address).returncode == 0


def test_all_addresses_of_a_name_are_used(new_network):
    one, two = new_network(2).hosts
    for host in (one, two):
        host.hosts_file.write_text(f"{one.address} m1\n{one.address6} m1\n192.0.2.10 m1\n")
    one.serve("--initialize=c", "--member=1=m1:18501,m1:18401")
    assert two.quorate(*WAITING_PUT, "--servers=m1:18401").returncode == 0
    assert can_connect(two, one.address)
    assert can_connect(two, one.address6)
    assert not can_connect(one, "127.0.0.1")
    assert "m1 also resolves to 192.0.2.10, which is not a local address" in one.log


@pytest.mark.parametrize(
    ("listen", "reached"),
    [
        (["0.0.0.0:18401"], [True, False]),
        (["[::]:18401"], [True, True]),
        (["0.0.0.0:18401", "127.0.0.1:18401", "[::]:18401"], [True, True]),
        (["[fd77::1]:18401", "127.0.0.1:18401"], [False, True]),
    ],
)
def test_listen_options_are_followed(new_network, listen, reached):
    one, two = new_network(2).hosts
    options = [f"--listen-client={address}" for address in listen]
    one.serve("--initialize=c", f"--member=1={one.peer},far.example:18401", *options)
    assert one.quorate(*WAITING_PUT, "--servers=localhost:18401").returncode == 0
    assert [can_connect(two, address) for address in (one.address, one.address6)] == reached
