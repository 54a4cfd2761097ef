"""Large values and snapshots between nodes on slow lines cause no elections."""

import subprocess

import pytest
from tests.support.eventually import eventually
from tests.support.soak import first_in_ci

from quorate.cli.up.cluster import QUORATE

pytestmark = [pytest.mark.machines, pytest.mark.real_timeouts]

MEGABYTE = 1_000_000


def elections(network):
    return sum(host.log.count("became leader") for host in network.hosts)


def sent_bytes(host):
    return host.traffic()[1]


@pytest.mark.parametrize(("nodes", "mbit_per_s", "repetitions"), first_in_ci((3, 10, 0), (5, 5, 2)))
@pytest.mark.serial
def test_a_large_value_causes_no_election(new_network, nodes, mbit_per_s, repetitions):
    # The machine may stand still and cause one, but not each time.
    eventually(
        lambda: puts_without_election(new_network(nodes), mbit_per_s, repetitions),
        "there is no election",
    )


def puts_without_election(network, mbit_per_s, repetitions):
    """Every three seconds, the Clerk gets an unknown outcome and sends the value again."""
    for host in network.hosts:
        host.limit_line(mbit_per_s)
    network.found()
    # On the leader's host, the Clerk's retries would share the line that limits the replication.
    client = next(host for host in network.hosts if "became leader" not in host.log)
    servers = f"--servers={','.join(host.client for host in network.hosts)}"
    before = sum(map(sent_bytes, network.hosts))
    done = client.quorate("put", servers, "--timeout=30", "k", "-", stdin="x" * MEGABYTE)
    assert (done.returncode, done.stderr) == (0, "")
    if elections(network) > 1:
        return False
    # The leader sends it to each follower once; the Clerk sends the rest.
    sent = sum(map(sent_bytes, network.hosts)) - before
    assert sent < (1.2 * len(network.hosts) + repetitions) * MEGABYTE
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
