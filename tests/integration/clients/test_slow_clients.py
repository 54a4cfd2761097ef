"""Clients on slow lines: a call does not time out while its data moves, and is sent once."""

import json
import sys

import pytest
from tests.support.eventually import eventually
from tests.support.soak import first_in_ci

pytestmark = pytest.mark.machines

BLOCKING = """
from quorate import Clerk
clerk = Clerk(servers)
append, get = clerk.append, clerk.get
"""
ASYNCIO = """
import asyncio
from quorate import AsyncClerk
clerk, run = AsyncClerk(servers), asyncio.Runner().run
append = lambda *a, **o: run(clerk.append(*a, **o))
get = lambda *a, **o: run(clerk.get(*a, **o))
"""
REDIS = """
import redis
host, port = servers.split(",")[0].split(":")
client = redis.Redis(host, int(port), socket_timeout=60, retry=None)
append, get = client.append, client.get
"""
TIMED = """
import json, sys, time
servers = sys.argv[1]
def timed(call, *arguments, **options):
    began = time.perf_counter()
    result = call(*arguments, **options)
    return (len(result) if isinstance(result, bytes) else result), time.perf_counter() - began
"""
SERVERS = ",".join(f"10.77.0.{number}:18401" for number in (1, 2, 3))


def run(host, *program):
    """Runs Python on a host; returns what it prints as JSON."""
    done = host.run(sys.executable, "-c", "\n".join((TIMED, *program)), SERVERS)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def check_sent_once(host):
    """Allows for headers and lost packets, but not for a second megabyte in either direction."""
    assert max(host.traffic()) < 2_000_000


@pytest.fixture
def client(new_network):
    """A machine with a line of 1 Mbit/s to a cluster of three."""
    network = new_network(4)
    network.found(3)
    network.hosts[3].limit_line(mbit_per_s=1)
    return network.hosts[3]


@pytest.mark.parametrize("kind", [BLOCKING, ASYNCIO, REDIS], ids=["Clerk", "AsyncClerk", "redis"])
def test_large_values_over_a_slow_line(client, kind):
    """1 MB takes 8.3 s, longer than the timeouts for a command and for a silent server."""
    steps = "[timed(append, 'k', b'x' * 1_000_000), timed(get, 'k')]"
    for length, seconds in run(client, kind, f"print(json.dumps({steps}))"):
        assert length == 1_000_000
        assert seconds > 8
    check_sent_once(client)


def test_small_calls_behind_a_large_value(client):
    program = """
async def test():
    large = clerk.append("large", b"x" * 1_000_000)
    return await asyncio.gather(large, clerk.append("small", "x"), clerk.get_or_none("none"))
print(json.dumps(timed(run, test())))
"""
    results, seconds = run(client, ASYNCIO, program)
    assert results == [1_000_000, 1, None]
    assert seconds > 8
    check_sent_once(client)


def forget_connections(host):
    """Drops the packets of the host's connections, as a firewall that was restarted does."""
    shown = host.run("ss", "-Htn", "state", "established").stdout
    ports = {line.split()[2].rpartition(":")[2] for line in shown.splitlines()}
    assert ports
    for port in ports:
        host.configure(f"ip rule add ipproto tcp sport {port} blackhole")


@pytest.mark.parametrize("kind", [BLOCKING, ASYNCIO], ids=["Clerk", "AsyncClerk"])
@pytest.mark.serial
def test_a_connection_lost_in_a_firewall(new_network, kind):
    network = new_network(4)
    network.found(3)
    host = network.hosts[3]
    program = """
append("k", "x")
print("idle", flush=True)
input()
time.sleep(1)
print(json.dumps(timed(append, "k", "x")))
"""
    client = host.start(
        *(sys.executable, "-c", f"{TIMED}{kind}{program}", SERVERS),
        stdin=-1,
        stdout=-1,
        text=True,
    )
    client.stdout.readline()
    forget_connections(host)
    client.stdin.write("\n")
    client.stdin.flush()
    length, seconds = json.loads(client.stdout.readline())
    assert length == 2
    assert 1 <= seconds < 3


@pytest.mark.parametrize("nodes", first_in_ci(3, 5))
def test_one_unreachable_node(new_network, nodes):
    """Even the leader, or the first server in the list."""
    network = new_network(nodes + 1)
    network.found(nodes)
    *hosts, client = network.hosts
    servers = ",".join(host.client for host in hosts)
    program = """
from quorate import Clerk
def once():
    with Clerk(servers) as clerk:
        clerk.put("k", "v")
        return clerk.get("k")
print(json.dumps(timed(once)))
"""

    def is_quick():  # on a busy machine perhaps not at once
        done = client.run(sys.executable, "-c", TIMED + program, servers)
        length, seconds = json.loads(done.stdout)
        assert length == 1
        return seconds < 1

    for host in hosts:
        network.cut(client, host)
        eventually(is_quick, f"{host.name} costs less than a second")
        network.mend(client, host)
