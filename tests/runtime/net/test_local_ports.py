"""Free ports are found without disturbing the servers that use them."""

import socket
import subprocess
import sys

import pytest

from quorate.runtime.net import local_ports
from quorate.runtime.net.local_ports import LOOPBACK, free_ports, is_free


def test_a_port_with_a_listener_is_in_use():
    (port,) = free_ports(1)
    assert is_free(port)
    with socket.create_server((LOOPBACK, port)):
        assert not is_free(port)
    assert is_free(port)


@pytest.mark.long
def test_a_check_does_not_block_the_port():
    # Two test suites looked for free ports at the same time. A check by one suite made a server of
    # the other one fail with "address already in use".
    (port,) = free_ports(1)
    program = (
        "from quorate.runtime.net.local_ports import is_free\n"
        f"print(is_free({port}), flush=True)\nwhile True: is_free({port})"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as looking:
        assert looking.stdout is not None
        try:
            looking.stdout.readline()
            for _ in range(2000):
                socket.create_server((LOOPBACK, port)).close()
        finally:
            looking.kill()


def test_drawn_ports_are_reserved(monkeypatch):
    """Otherwise tests that run at the same time would use the same ports."""
    choice = free_ports(10)
    monkeypatch.setattr(local_ports, "_CHOICE", choice)
    with pytest.raises(AssertionError):
        free_ports(1)
