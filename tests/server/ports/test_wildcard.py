"""`[::]` serves IPv4, IPv6 and dual-stack machines, so that one container image fits all."""

import sys

import pytest

pytestmark = pytest.mark.machines

SCRIPT = """
import asyncio, errno, socket, sys
from quorate.server.ports.listening import listen, shown_address

class WithoutIpv6(socket.socket):
    def __init__(self, family=-1, *arguments, **options):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        super().__init__(family, *arguments, **options)

def serve(port, *hosts):
    (listening,) = asyncio.run(listen([f"[::]:{port}"], kind="client")).sockets
    listening.setblocking(True)
    for host in hosts:
        with socket.create_connection((host, port)):
            print(shown_address(listening.accept()[0].getsockname()))

serve(7001, "127.0.0.1", "::1")
socket.socket = WithoutIpv6
serve(7002, "127.0.0.1")
"""


def test_the_ipv6_wildcard_serves_the_families_that_exist(new_network):
    ended = new_network(1).hosts[0].run(sys.executable, "-c", SCRIPT, timeout_s=60)
    assert ended.stdout.split() == ["127.0.0.1:7001", "[::1]:7001", "127.0.0.1:7002"], ended
