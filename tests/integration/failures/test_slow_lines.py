"""Large values and snapshots between nodes on slow lines cause no elections."""

import subprocess
import sys

import pytest
from tests.support.eventually import eventually
from tests.support.soak import first_in_ci

from quorate.cli.up.cluster import QUORATE

pytestmark = [pytest.mark.machines, pytest.mark.real_timeouts]

MEGABYTE = 1_000_000
PUT = """
import quorate
with quorate.Clerk({servers}, settings=quorate.ClerkSettings(**{settings})) as clerk:
    clerk.put("k", "x" * {size}, timeout=30)
"""


def elections(network):
    return sum(host.log.count("became leader") for host in network.hosts)


def sent_bytes(host):
    return host.traffic()[1]


# In the second case, replication takes 7 s, which exceeds the default reply timeout.
@pytest.mark.parametrize(
    ("nodes", "mbit_per_s", "settings"),
    first_in_ci((3, 10, {}), (5, 5, {"reply_timeout_us": 30_000_000})),
)
@pytest.mark.serial
def test_a_large_value_causes_no_election(new_network, nodes, mbit_per_s, settings):
    # The machine may stand still and cause one, but not each time.
    eventually(
        lambda: puts_without_election(new_network(nodes), mbit_per_s, settings),
        "there is no election",
    )


def puts_without_election(network, mbit_per_s, settings):
    for host in network.hosts:
        host.limit_line(mbit_per_s)
    network.found()
    # On the leader's host, the Clerk would use no line.
    client = next(host for host in network.hosts if "became leader" not in host.log)
    servers = [host.client for host in network.hosts]
    before = sum(map(sent_bytes, network.hosts))
    program = PUT.format(servers=servers, settings=settings, size=MEGABYTE)
    done = client.run(sys.executable, "-c", program)
    assert (done.returncode, done.stderr) == (0, "")
    if elections(network) > 1:
        return False
    # The Clerk sends it once, and the leader sends it to each follower once.
    sent = sum(map(sent_bytes, network.hosts)) - before
    assert sent < 1.2 * len(network.hosts) * MEGABYTE
    return True


@pytest.mark.serial
def test_small_commands_beside_large_ones(new_network):
    eventually(lambda: serves_beside_large_ones(new_network(3)), "there is no election")


def serves_beside_large_ones(network):
    """Returns whether there was no election."""
    for host in network.hosts:
        host.limit_line(2)
    network.found()
    client = network.hosts[0]
    servers = f"--servers={','.join(host.client for host in network.hosts)}"
    client.quorate("put", servers, "small", "v")
    options = ("put", servers, "--timeout=30", "large", "-")
    writing = client.start(*QUORATE, *options, stdin=subprocess.PIPE)
    writing.stdin.write(bytes(MEGABYTE))
    writing.stdin.close()
    reads = 0
    while writing.poll() is None:
        assert client.quorate("get", servers, "--timeout=5", "small").stdout == "v"
        reads += 1
    assert reads > 1
    assert writing.returncode == 0
    return elections(network) == 1


def test_a_snapshot_over_a_slow_line(new_network):
    network = new_network(2)
    first, far = network.hosts
    network.found(1, "--max-raft-state=1MiB")
    for number in range(4):
        value = f"{number}" * 750_000
        first.quorate("put", f"--servers={first.client}", f"k{number}", "-", stdin=value)
    assert first.quorate("snapshot", f"--servers={first.client}").returncode == 0
    far.limit_line(2)
    far.serve(f"--client={far.client}", f"--peer={far.peer}", f"--join={first.client}")
    eventually(lambda: "not a member" in far.log, "it waits to be added")
    added = first.quorate("member", "add", far.client, f"--servers={first.client}", "--timeout=40")
    assert added.stdout == "node 2 is a voter\n"
    assert sent_bytes(first) < 1.3 * 3 * MEGABYTE
