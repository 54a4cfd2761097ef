"""Nodes whose addresses for others differ from where they listen, or lead nowhere."""

import sys

import pytest
from tests.integration.findings.observer import Observer, lines_of
from tests.support.eventually import eventually
from tests.support.soak import first_in_ci

pytestmark = pytest.mark.machines

PUBLISH = """
import asyncio, sys

async def copy(reader, writer):
    try:
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    except ConnectionError:
        pass
    finally:
        writer.close()

async def publish(port, host, inner_port):
    async def connected(reader, writer):
        try:
            inner_reader, inner_writer = await asyncio.open_connection(host, inner_port)
        except OSError:
            writer.close()
        else:
            await asyncio.gather(copy(reader, inner_writer), copy(inner_reader, writer))
    await asyncio.start_server(connected, None, port)

async def main():
    for mapping in sys.argv[1:]:
        port, host, inner_port = mapping.split(":")
        await publish(int(port), host, int(inner_port))
    print("published", flush=True)
    await asyncio.Event().wait()

asyncio.run(main())
"""


@pytest.mark.parametrize("nodes", first_in_ci(3, 5))
def test_published_container_ports(new_network, nodes):
    """Containers can be reached only through the ports that one machine publishes."""
    network = new_network(nodes + 2)
    *containers, publisher, operator = network.hosts
    for container in containers:
        network.cut(container, operator, *(one for one in containers if one != container))
    ports = {host: (7000 + host.number, 8000 + host.number) for host in containers}
    mappings = [
        f"{published}:{host.address}:{inner}"
        for host, (client, peer) in ports.items()
        for published, inner in ((client, 18401), (peer, 18501))
    ]
    publishing = publisher.start(sys.executable, "-c", PUBLISH, *mappings, stdout=-1)
    publishing.stdout.readline()
    at = publisher.address
    members = [
        f"--member={host.number}={at}:{peer},{at}:{client}"
        for host, (client, peer) in ports.items()
    ]
    listen = ("--listen-client=0.0.0.0:18401", "--listen-peer=[::]:18501")
    running = [host.serve("--initialize=c", *members, *listen) for host in containers]
    servers = f"--servers={at}:{ports[containers[0]][0]}"
    assert operator.quorate("put", servers, "--timeout=100", "k", "v").stdout == "OK\n"
    explained = operator.quorate("explain", servers)
    assert (explained.returncode, explained.stderr) == (0, "")
    moved = operator.quorate("member", "transfer", "2", servers)
    assert moved.stdout.startswith("node 2 leads term ")
    running[0].kill()  # the Clerk has learned the other addresses
    servers = f"--servers={at}:{ports[containers[1]][0]}"
    assert operator.quorate("get", servers, "k").stdout == "v"


def test_ipv6_addresses(new_network):
    network = new_network(4)
    one, *_, operator = network.hosts
    network.found(3, at=lambda host: f"[{host.address6}]")
    servers = f"--servers=[{one.address6}]:18401"
    assert operator.quorate("put", servers, "k", "v").stdout == "OK\n"
    assert operator.quorate("member", "transfer", "2", servers).stdout.startswith("node 2 leads")
    explained = operator.quorate("explain", servers)
    assert (explained.returncode, len(lines_of(explained))) == (0, 1), explained


def test_a_name_that_means_loopback(new_network):
    one, two = new_network(2).hosts
    one.hosts_file.write_text(f"127.0.1.1 m1\n{two.address} m2\n")
    members = ("--member=1=m1:18501,m1:18401", "--member=2=m2:18501,m2:18401")
    node = one.serve("--initialize=c", *members)
    observer = Observer("m1:18401", lambda: one.log)
    observer.run = lambda *words, text="": one.quorate(*words, "--servers=m1:18401", stdin=text)
    assert (
        "no other machine reaches node 1 at m1:18501 and m1:18401: it listens only on "
        "127.0.1.1:18501 and 127.0.1.1:18401, inside its machine: if /etc/hosts on its machine "
        "maps the name to loopback, fix that, or set the listen addresses with --listen-peer and "
        "--listen-client"
    ) in observer.sees("address-unreachable")
    assert one.log.count("no other machine") == 1
    node.terminate()
    node.wait()
    one.hosts_file.write_text(f"{one.address} m1\n{two.address} m2\n")
    one.serve(*members)
    eventually(lambda: one.log.count(" serves clients on ") == 2, "the node has started again")
    observer.sees_end("address-unreachable")
